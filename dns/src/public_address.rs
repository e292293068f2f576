//! The address from which the internet sees this machine's connections come.

use crate::resolver::DNS_PORT;
use crate::{DnsError, Kind, Resolver, web_client};
use std::net::{IpAddr, SocketAddr};

const PAGE_V4: &str = "https://api.ipify.org/";
const PAGE_V6: &str = "https://api6.ipify.org/";
/// The name server that answers a query for [`MIRROR_NAME`] with the client's address. Only this server answers that
/// name, so an internet provider that diverts port 53 can't give its own address instead.
const MIRROR_SERVER: &str = "resolver1.opendns.com";

const MIRROR_NAME: &str = "myip.opendns.com";

pub async fn ipv4(resolver: &Resolver) -> Result<IpAddr, DnsError> {
    find(resolver, Kind::A, PAGE_V4, DNS_PORT).await
}

pub async fn ipv6(resolver: &Resolver) -> Result<IpAddr, DnsError> {
    find(resolver, Kind::AAAA, PAGE_V6, DNS_PORT).await
}

/// Whether the internet can't reach an address: one of a home's network, or of a provider's (RFC 6598).
pub fn is_private(address: IpAddr) -> bool {
    if address.is_loopback() || address.is_unspecified() {
        return true;
    }
    match address {
        IpAddr::V4(v4) => {
            v4.is_private()
                || v4.is_link_local()
                || matches!(v4.octets(), [100, 64..128, ..] | [192, 0, 0, _])
        }
        IpAddr::V6(v6) => v6.is_unique_local() || v6.is_unicast_link_local(),
    }
}

/// Asks the web page first, because its response can't be forged, and then the mirror in the DNS.
async fn find(resolver: &Resolver, kind: Kind, page: &str, port: u16) -> Result<IpAddr, DnsError> {
    let parse_address = |text: Option<&String>, from: &str| {
        let address = text.and_then(|text| text.trim().parse::<IpAddr>().ok());
        let address = address.filter(|address| address.is_ipv4() == (kind == Kind::A));
        address.ok_or_else(|| DnsError::new(format!("{from} gives no address")))
    };
    let ensure_public = |address: IpAddr| {
        if is_private(address) {
            Err(DnsError::new(format!("{address} is not an address of the internet")))
        } else {
            Ok(address)
        }
    };

    let by_page = async {
        let body = web_client::body(web_client::client(resolver, kind)?.get(page)).await?;
        ensure_public(parse_address(body.as_ref(), page)?)
    };
    let by_mirror = async {
        let server = parse_address(resolver.values(MIRROR_SERVER, kind).await?.first(), MIRROR_SERVER)?;
        let values = Resolver::at(SocketAddr::new(server, port)).values(MIRROR_NAME, kind).await?;
        ensure_public(parse_address(values.first(), MIRROR_NAME)?)
    };

    match by_page.await {
        Ok(address) => Ok(address),
        Err(first) => by_mirror.await.map_err(|second| DnsError::new(format!("{first}; {second}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{Knot, web_server};

    #[tokio::test]
    async fn the_mirror_is_asked_if_the_page_gives_no_public_address() {
        let knot = Knot::start(&[("opendns.com", "resolver1 A 127.0.0.1\nmyip A 192.0.2.2")]).await;
        let port = web_server(|path, _| Some(path[1..].to_owned())).await;
        for (body, found) in [("192.0.2.1", "192.0.2.1"), ("10.0.0.1", "192.0.2.2"), ("sign-in", "192.0.2.2")]
        {
            let page = format!("http://ns.opendns.com:{port}/{body}");
            let address = find(&knot.resolver(), Kind::A, &page, knot.server.port()).await;
            assert_eq!(address.unwrap().to_string(), found);
        }

        let page = format!("http://none.opendns.com:{port}/");
        let failure = find(&knot.resolver(), Kind::AAAA, &page, knot.server.port()).await.unwrap_err();
        assert_eq!(
            failure.to_string(),
            "none.opendns.com: it has no address; resolver1.opendns.com gives no address"
        );
    }

    #[test]
    fn a_providers_shared_addresses_are_private() {
        for (address, private) in [
            ("100.63.255.255", false),
            ("100.64.0.1", true),
            ("100.127.0.1", true),
            ("100.128.0.1", false),
            ("fd00::1", true),
        ] {
            assert_eq!(is_private(address.parse().unwrap()), private, "{address}");
        }
    }
}
