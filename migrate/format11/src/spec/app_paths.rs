//! Paths as Compose resolves them: by their text, without asking the disk.

/// Whether it begins at `/` or `~`.
pub fn is_rooted(path: &str) -> bool {
    path.starts_with(['/', '~'])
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
