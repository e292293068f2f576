//! The parts of a URL.

/// The host with its login and its port.
pub(crate) fn authority_of(url: &str) -> Option<&str> {
    url.split_once("://")?.1.split(['/', '?', '#']).next()
}

pub(crate) fn host_of(url: &str) -> Option<&str> {
    let address = authority_of(url)?.rsplit('@').next()?;
    match address.strip_prefix('[') {
        Some(ipv6) => ipv6.split(']').next(),
        None => address.split(':').next(),
    }
}
