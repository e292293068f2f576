//! Paths as Compose resolves them: by their text, without asking the disk.

/// Whether a path begins at `/` or `~`.
pub fn is_rooted(path: &str) -> bool {
    path.starts_with(['/', '~'])
}

/// Returns the path without empty parts and `.`, and with `..` only at the beginning of a relative path.
pub fn clean(path: &str) -> String {
    let is_absolute = path.starts_with('/');
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/').filter(|part| !matches!(*part, "" | ".")) {
        let is_at_top = matches!(parts[..], [] | ["~"] | [.., ".."]);
        if part == ".." && (is_absolute || !is_at_top) {
            parts.pop();
        } else {
            parts.push(part);
        }
    }

    if is_absolute {
        format!("/{}", parts.join("/"))
    } else if parts.is_empty() {
        ".".to_string()
    } else {
        parts.join("/")
    }
}

/// Returns where `path` leads from `folder`.
pub fn resolve(folder: &str, path: &str) -> String {
    match path.strip_prefix('~') {
        Some(rest) => clean(&format!("~/{rest}")),
        None if path.starts_with('/') => clean(path),
        None => clean(&format!("{folder}/{path}")),
    }
}

pub fn parent(path: &str) -> String {
    resolve(path, "..")
}

/// Returns the rest of `inner`, if it is `outer` or lies below it. Both paths must be [`clean`].
pub fn below<'p>(outer: &str, inner: &'p str) -> Option<&'p str> {
    let rest = match outer {
        _ if outer == inner => "",
        "/" => inner.strip_prefix('/')?,
        "." if !is_rooted(inner) => inner,
        _ => inner.strip_prefix(outer)?.strip_prefix('/')?,
    };
    (rest.split('/').next() != Some("..")).then_some(rest)
}

/// Whether one of the paths is the other, or contains it.
pub fn overlap(a: &str, b: &str) -> bool {
    below(a, b).is_some() || below(b, a).is_some()
}

/// Returns the place in the app's volume of a path that was written relative to the project. The place stays the same
/// when the project moves to another folder.
pub fn place_of_relative(folder: &str, path: &str) -> String {
    if let Some(rest) = below(folder, path) {
        return clean(&format!("folder/{rest}"));
    }

    let outer_folders = std::iter::successors(Some(parent(folder)), |outer| Some(parent(outer)));
    let outside = outer_folders.zip(1..=64).find_map(|(outer, steps)| {
        let rest = below(&outer, path)?;
        Some(clean(&format!("outside/{steps}/{rest}")))
    });
    outside.unwrap_or_else(|| place_of_rooted(path))
}

/// Returns the place in the app's volume of a path that begins at `/` or `~`.
pub fn place_of_rooted(path: &str) -> String {
    let parts: Vec<&str> = path.split('/').map(|part| if part == ".." { "%2E%2E" } else { part }).collect();
    clean(&format!("paths/{}", parts.join("/")))
}

/// Whether Compose allows `name` for a service, a volume, a network, a config or a secret.
pub fn is_compose_name(name: &str) -> bool {
    !matches!(name, "" | "." | "..")
        && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-'))
}
