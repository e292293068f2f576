//! Asks block lists (RFC 5782) about an address or a domain.

use crate::{DnsError, Kind, Resolver};
use std::net::Ipv4Addr;

const SPAMHAUS: &str = "zen.spamhaus.org";
const SPAMCOP: &str = "bl.spamcop.net";

pub const ADDRESS_LISTS: [&str; 2] = [SPAMHAUS, SPAMCOP];
pub const DOMAIN_LIST: &str = "dbl.spamhaus.org";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Listing {
    Clean,
    /// The address is listed only as that of a home line, which should send through its provider.
    HomeLine,
    Listed,
}

pub async fn of_address(resolver: &Resolver, list: &str, address: Ipv4Addr) -> Result<Listing, DnsError> {
    let [a, b, c, d] = address.octets();
    query(resolver, list, &format!("{d}.{c}.{b}.{a}"), "2.0.0.127").await
}

pub async fn of_domain(resolver: &Resolver, domain: &str) -> Result<Listing, DnsError> {
    query(resolver, DOMAIN_LIST, domain, "dbltest.com").await
}

/// Looks `entry` up in a list. A list that refuses a resolver, and a router that drops answers in 127.0.0.0/8, make
/// everything look clean. So the test entry `always_listed` is looked up first.
async fn query(
    resolver: &Resolver,
    list: &str,
    entry: &str,
    always_listed: &str,
) -> Result<Listing, DnsError> {
    let refused = || DnsError::new(format!("{list} does not answer through this resolver"));
    let codes = async |entry: &str| {
        let values = resolver.values(&format!("{entry}.{list}"), Kind::A).await?;
        let code = |value: &String| match value.parse::<Ipv4Addr>().ok()?.octets() {
            [127, 0, _, code] if code < 255 => Some(code),
            _ => None,
        };
        values.iter().map(code).collect::<Option<Vec<u8>>>().ok_or_else(refused)
    };

    if codes(always_listed).await?.is_empty() {
        return Err(refused());
    }

    Ok(match codes(entry).await?.as_slice() {
        [] => Listing::Clean,
        codes if list == SPAMHAUS && codes.iter().all(|code| matches!(code, 10 | 11)) => Listing::HomeLine,
        _ => Listing::Listed,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::Knot;

    #[tokio::test]
    async fn a_list_that_refuses_the_resolver_says_neither_clean_nor_listed() {
        let zone = "2.0.0.127.zen A 127.0.0.2\n2.2.0.192.zen A 127.0.0.11\n3.2.0.192.zen A 127.0.0.11\n\
                    3.2.0.192.zen A 127.0.0.4\n*.dbl A 127.255.255.254";
        let knot = Knot::start(&[("spamhaus.org", zone), ("spamcop.net", "")]).await;
        let resolver = knot.resolver();

        let listings =
            [("192.0.2.1", Listing::Clean), ("192.0.2.2", Listing::HomeLine), ("192.0.2.3", Listing::Listed)];
        for (address, listing) in listings {
            assert_eq!(
                of_address(&resolver, SPAMHAUS, address.parse().unwrap()).await,
                Ok(listing),
                "{address}"
            );
        }

        for refused in [
            of_domain(&resolver, "example.org").await,
            of_address(&resolver, SPAMCOP, [192, 0, 2, 1].into()).await,
        ] {
            assert!(refused.unwrap_err().to_string().ends_with("does not answer through this resolver"));
        }
    }
}
