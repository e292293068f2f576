//! Asks the home's router for its outer address, by NAT-PMP (RFC 6886) or UPnP. It changes nothing there.

use crate::error::within;
use crate::resolver::udp_to;
use crate::{DnsError, web_client};
use reqwest::Url;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::net::UdpSocket;

const NAT_PMP_PORT: u16 = 5351;
const SSDP: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(239, 255, 255, 250)), 1900);
const ANSWER_MAX: Duration = Duration::from_secs(2);

pub async fn outer_address() -> Result<IpAddr, DnsError> {
    let path = "/proc/net/route";
    let routes = std::fs::read_to_string(path).map_err(|e| DnsError::at(path, &e))?;
    let router = gateway(&routes).ok_or_else(|| DnsError::new("this machine has no router for IPv4"))?;
    ask(SocketAddr::new(router, NAT_PMP_PORT), SSDP).await
}

async fn ask(router: SocketAddr, ssdp: SocketAddr) -> Result<IpAddr, DnsError> {
    let address = match by_nat_pmp(router).await {
        Some(address) => Some(address),
        None => by_upnp(router.ip(), ssdp).await,
    };
    address
        .filter(|address| !address.is_unspecified())
        .ok_or_else(|| DnsError::new("the router does not tell its outer address"))
}

fn gateway(routes: &str) -> Option<IpAddr> {
    routes.lines().find_map(|line| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [_, "00000000", gateway, ..] if gateway != "00000000" => {
            Some(u32::from_str_radix(gateway, 16).ok()?.to_ne_bytes().into())
        }
        _ => None,
    })
}

async fn by_nat_pmp(router: SocketAddr) -> Option<IpAddr> {
    let mut answer = [0; 12];
    let talk = async {
        let socket = udp_to(router).await?;
        socket.send(&[0, 0]).await?;
        socket.recv(&mut answer).await
    };
    match (within(ANSWER_MAX, router, talk).await.ok()?, answer) {
        (12, [0, 128, 0, 0, .., a, b, c, d]) => Some([a, b, c, d].into()),
        _ => None,
    }
}

/// Only the router is believed, and only its own pages are fetched.
async fn by_upnp(router: IpAddr, ssdp: SocketAddr) -> Option<IpAddr> {
    let is_routers = |url: &Url| url.host_str() == Some(&router.to_string());
    let search = format!(
        "M-SEARCH * HTTP/1.1\r\nHOST: {ssdp}\r\nMAN: \"ssdp:discover\"\r\nMX: 1\r\n\
         ST: urn:schemas-upnp-org:device:InternetGatewayDevice:1\r\n\r\n"
    );
    let talk = async {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await?;
        socket.send_to(search.as_bytes(), ssdp).await?;
        let mut answer = vec![0; 2048];
        loop {
            let (count, from) = socket.recv_from(&mut answer).await?;
            if from.ip() == router {
                return Ok(String::from_utf8_lossy(&answer[..count]).into_owned());
            }
        }
    };
    let answer = within(ANSWER_MAX, router, talk).await.ok()?;
    let mut headers = answer.lines().filter_map(|line| line.split_once(':'));
    let (_, location) = headers.find(|(name, _)| name.eq_ignore_ascii_case("location"))?;
    let location = Url::parse(location.trim()).ok().filter(is_routers)?;
    let client = web_client::builder().redirect(reqwest::redirect::Policy::none()).build().ok()?;
    let description = web_client::body(client.get(location.clone())).await.ok()??;
    let (kind, path) = description.split("<service>").find_map(|service| {
        let kind = element(service, "serviceType")?;
        let is_line = kind.contains(":WANIPConnection:") || kind.contains(":WANPPPConnection:");
        is_line.then_some((kind, element(service, "controlURL")?))
    })?;
    let envelope = format!(
        "<?xml version=\"1.0\"?><s:Envelope xmlns:s=\"http://schemas.xmlsoap.org/soap/envelope/\" \
         s:encodingStyle=\"http://schemas.xmlsoap.org/soap/encoding/\"><s:Body>\
         <u:GetExternalIPAddress xmlns:u=\"{kind}\"/></s:Body></s:Envelope>"
    );
    let request = client
        .post(location.join(path).ok().filter(is_routers)?)
        .header("content-type", "text/xml; charset=\"utf-8\"")
        .header("soapaction", format!("\"{kind}#GetExternalIPAddress\""));
    element(&web_client::body(request.body(envelope)).await.ok()??, "NewExternalIPAddress")?.parse().ok()
}

fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    Some(xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0.trim())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::web_server;

    async fn answering(bytes: Vec<u8>) -> SocketAddr {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        tokio::spawn(async move {
            loop {
                let (_, from) = socket.recv_from(&mut [0; 512]).await.unwrap();
                socket.send_to(&bytes, from).await.unwrap();
            }
        });
        address
    }

    #[tokio::test]
    async fn the_router_is_asked_in_both_ways() {
        let port = web_server(|path, body| match path {
            "/igd.xml" => Some(
                "<service><serviceType>urn:x:service:Layer3Forwarding:1</serviceType><controlURL>/no</controlURL>\
                 <service><serviceType>urn:x:service:WANIPConnection:1</serviceType><controlURL>/line</controlURL>"
                    .into(),
            ),
            "/line" if body.contains("GetExternalIPAddress") => Some("<NewExternalIPAddress>100.64.0.2</NewExternalIPAddress>".into()),
            _ => None,
        })
        .await;
        let upnp =
            answering(format!("HTTP/1.1 200 OK\r\nLOCATION: http://127.0.0.1:{port}/igd.xml\r\n").into())
                .await;
        let willing = answering(vec![0, 128, 0, 0, 0, 0, 0, 9, 100, 64, 0, 1]).await;
        let unwilling = answering(vec![0, 128, 0, 2, 0, 0, 0, 9, 0, 0, 0, 0]).await;
        assert_eq!(ask(willing, upnp).await, Ok([100, 64, 0, 1].into()));
        assert_eq!(ask(unwilling, upnp).await, Ok([100, 64, 0, 2].into()));
        assert!(ask(unwilling, unwilling).await.is_err());
    }

    #[test]
    fn the_router_is_the_gateway_of_the_default_route() {
        let routes =
            "Iface\tDestination\tGateway\nlan\t0001A8C0\t00000000\t0001\nlan\t00000000\tFE01A8C0\t0003\n";
        assert_eq!(gateway(routes), Some([192, 168, 1, 254].into()));
    }
}
