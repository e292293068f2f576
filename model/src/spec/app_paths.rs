//! Paths as Compose resolves them: by their text, without asking the disk.

/// Whether it begins at `/` or `~`.
pub fn is_rooted(path: &str) -> bool {
    path.starts_with(['/', '~'])
}

/// Without empty parts and `.`, and with `..` only at the beginning of a relative path.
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
    match (is_absolute, parts.is_empty()) {
        (true, _) => format!("/{}", parts.join("/")),
        (false, true) => ".".to_string(),
        (false, false) => parts.join("/"),
    }
}

/// Where `path` leads from `folder`.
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

/// The rest of `inner`, if it is `outer` or lies below it. Both are clean.
pub fn below<'p>(outer: &str, inner: &'p str) -> Option<&'p str> {
    let rest = match outer {
        _ if outer == inner => "",
        "/" => inner.strip_prefix('/')?,
        "." if !is_rooted(inner) => inner,
        _ => inner.strip_prefix(outer)?.strip_prefix('/')?,
    };
    (rest.split('/').next() != Some("..")).then_some(rest)
}

/// Whether one of them is the other, or contains it.
pub fn overlap(a: &str, b: &str) -> bool {
    below(a, b).is_some() || below(b, a).is_some()
}

/// The place in the app's volume of a path that was written relative to the project. It stays the same when the project
/// moves to another folder.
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

pub fn place_of_rooted(path: &str) -> String {
    let parts: Vec<&str> = path.split('/').map(|part| if part == ".." { "%2E%2E" } else { part }).collect();
    clean(&format!("paths/{}", parts.join("/")))
}

/// Whether Compose allows it as the name of a service, a volume, a network, a config or a secret.
pub fn is_compose_name(name: &str) -> bool {
    !matches!(name, "" | "." | "..")
        && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-'))
}
