//! Where a provider, or the library's client for it, does not do as it is told.

use crate::Kind;

/// The lowest TTL that a provider accepts.
pub(crate) fn ttl_min_s(provider: &str) -> u32 {
    if matches!(provider, "godaddy" | "porkbun") { 600 } else { 0 }
}

/// Whether the library replaces a set and its TTL without a moment in which the name has no value. Elsewhere it
/// deletes first, or changes only values. At netcup the TTL belongs to the whole zone.
pub(crate) fn can_change_ttl(provider: &str) -> bool {
    matches!(provider, "desec" | "gandi" | "godaddy" | "hetzner" | "hostinger" | "powerdns")
}

/// Whether the library may find no records at the zone's own name. It looks for `""` at Infomaniak, which lists `"."`,
/// and for `"@"` at Scaleway, which lists `""`.
pub(crate) fn may_miss_apex(provider: &str) -> bool {
    matches!(provider, "infomaniak" | "scaleway")
}

/// Whether a listing includes what a wildcard gives. The library lists a name server's records by an ordinary query.
pub(crate) fn follows_wildcards(provider: &str) -> bool {
    provider == "rfc2136"
}

/// A name server signs nothing if it does not know the key (RFC 8945, section 5.3.2). The library takes that for a
/// signature that is too short, and has only its text to tell.
pub(crate) fn is_refused_key(error: &dns_update::Error) -> bool {
    matches!(error, dns_update::Error::Client(text) if text.contains("truncated HMACs"))
}

/// netcup lists the four fields of an SRV record in one text. The library expects three, so it takes each for the next
/// one, and drops the host.
pub(crate) fn shifts_fields(provider: &str, kind: Kind) -> bool {
    provider == "netcup" && kind == Kind::SRV
}

/// The priority, weight and port of an SRV value as it is written.
pub(crate) fn numbers_of_written(value: &str) -> Vec<&str> {
    value.split(' ').take(3).collect()
}

/// The priority, weight and port of a value whose fields are shifted. Its port has become the first label of a host.
pub(crate) fn numbers_of_shifted(value: &str) -> Vec<&str> {
    value.split([' ', '.']).skip(1).take(3).collect()
}
