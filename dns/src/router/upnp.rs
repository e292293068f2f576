//! The requests of UPnP's Internet Gateway Device. Only the router is believed, and only its own pages are fetched.

use super::{Forward, NO_ROOM, NOT_ALLOWED, RESPONSE_TIMEOUT, RouterContact, TAKEN};
use crate::error::with_timeout;
use crate::{DnsError, web_client};
use reqwest::{Client, Url};
use std::net::{IpAddr, Ipv4Addr};
use tokio::net::UdpSocket;

/// Error codes of UPnP.
const NO_SUCH_FORWARD: u16 = 714;
const ONLY_PERMANENT_LEASES: u16 = 725;

/// How many of the lines that a router lists are checked.
const LINES_MAX: usize = 4;

/// The router's service for its line.
pub(super) struct Upnp {
    client: Client,
    from: Ipv4Addr,
    kind: String,
    control: Url,
}

impl Upnp {
    pub async fn find(contact: RouterContact) -> Result<Self, DnsError> {
        let router = contact.router().to_string();
        let ensure_at_router = |url: Option<Url>| {
            url.filter(|url| url.host_str() == Some(&router))
                .ok_or_else(|| DnsError::new("its answer names no page of its own"))
        };

        let response = search(contact).await?;
        let mut headers = response.lines().filter_map(|line| line.split_once(':'));
        let location = headers.find(|(name, _)| name.eq_ignore_ascii_case("location"));
        let location = ensure_at_router(location.and_then(|(_, url)| Url::parse(url.trim()).ok()))?;

        // Routers speak plain HTTP, which must work on a machine without root certificates too.
        let client = web_client::builder().tls_certs_only([]).redirect(reqwest::redirect::Policy::none());
        let client = client.local_address(IpAddr::V4(contact.from)).pool_max_idle_per_host(0);
        let client = client.build().map_err(|e| DnsError::at("HTTP", &e))?;

        let description = web_client::body(client.get(location.clone())).await?.unwrap_or_default();
        let lines = description.split("<service>").filter_map(|service| {
            let kind = element(service, "serviceType")?;
            let is_line = kind.contains(":WANIPConnection:") || kind.contains(":WANPPPConnection:");
            is_line.then_some((kind, element(service, "controlURL")?))
        });
        let service = |(kind, path): (&str, &str)| {
            let control = ensure_at_router(location.join(path).ok())?;
            Ok(Self { client: client.clone(), from: contact.from, kind: kind.to_owned(), control })
        };
        let mut all = lines.take(LINES_MAX).map(service).collect::<Result<Vec<Self>, DnsError>>()?;

        // A router may also list a kind of line that it does not use.
        while all.len() > 1 && !matches!(all[0].outer_address().await, Ok(Some(_))) {
            all.remove(0);
        }
        all.into_iter().next().ok_or_else(|| DnsError::new("it offers no service for its line"))
    }

    /// Returns `None` if the router has no outer address. miniupnpd also says so of a private one.
    pub async fn outer_address(&self) -> Result<Option<IpAddr>, DnsError> {
        let response = self.call("GetExternalIPAddress", "").await?.map_err(refusal)?;
        let address = element(&response, "NewExternalIPAddress").and_then(|text| text.parse::<IpAddr>().ok());
        Ok(address.filter(|address| !address.is_unspecified()))
    }

    /// Makes or renews a forward. An old router that knows no leases keeps it until it is removed.
    pub async fn add(&self, forward: Forward, lease_s: u32) -> Result<(), DnsError> {
        let arguments = |lease_s: u32| {
            format!(
                "{}<NewInternalPort>{}</NewInternalPort><NewInternalClient>{}</NewInternalClient>\
                 <NewEnabled>1</NewEnabled><NewPortMappingDescription>Thermidor</NewPortMappingDescription>\
                 <NewLeaseDuration>{lease_s}</NewLeaseDuration>",
                key(forward),
                forward.inner,
                self.from
            )
        };

        let response = match self.call("AddPortMapping", &arguments(lease_s)).await? {
            Err(ONLY_PERMANENT_LEASES) => self.call("AddPortMapping", &arguments(0)).await?,
            response => response,
        };
        response.map(drop).map_err(refusal)
    }

    /// Whether the port still leads here.
    pub async fn has(&self, forward: Forward) -> Result<bool, DnsError> {
        match self.call("GetSpecificPortMappingEntry", &key(forward)).await? {
            Ok(entry) => Ok(element(&entry, "NewInternalClient") == Some(&self.from.to_string())),
            Err(NO_SUCH_FORWARD) => Ok(false),
            Err(code) => Err(refusal(code)),
        }
    }

    /// Leaves the port alone if another machine has got it meanwhile.
    pub async fn remove(&self, forward: Forward) -> Result<(), DnsError> {
        if self.has(forward).await == Ok(false) {
            return Ok(());
        }
        match self.call("DeletePortMapping", &key(forward)).await? {
            Ok(_) | Err(NO_SUCH_FORWARD) => Ok(()),
            Err(code) => Err(refusal(code)),
        }
    }

    /// Returns the router's response, or the number of its error.
    async fn call(&self, action: &str, arguments: &str) -> Result<Result<String, u16>, DnsError> {
        let kind = &self.kind;
        let envelope = format!(
            "<?xml version=\"1.0\"?><s:Envelope xmlns:s=\"http://schemas.xmlsoap.org/soap/envelope/\" \
             s:encodingStyle=\"http://schemas.xmlsoap.org/soap/encoding/\"><s:Body>\
             <u:{action} xmlns:u=\"{kind}\">{arguments}</u:{action}></s:Body></s:Envelope>"
        );
        let request = self
            .client
            .post(self.control.clone())
            .header("content-type", "text/xml; charset=\"utf-8\"")
            .header("soapaction", format!("\"{kind}#{action}\""));

        let (status, body) = web_client::status_and_body(request.body(envelope)).await?;
        match element(&body, "errorCode").and_then(|code| code.parse().ok()) {
            Some(code) => Ok(Err(code)),
            None if status.is_success() && body.contains(&format!("{action}Response")) => Ok(Ok(body)),
            None => Err(DnsError::new(format!("its answer ({status}) is not valid UPnP"))),
        }
    }
}

async fn search(contact: RouterContact) -> Result<String, DnsError> {
    let search = format!(
        "M-SEARCH * HTTP/1.1\r\nHOST: {}\r\nMAN: \"ssdp:discover\"\r\nMX: 1\r\n\
         ST: urn:schemas-upnp-org:device:InternetGatewayDevice:1\r\n\r\n",
        contact.ssdp
    );

    let round_trip = async {
        let socket = UdpSocket::bind((contact.from, 0)).await?;
        // Twice, because nobody repeats a lost datagram.
        for _ in 0..2 {
            socket.send_to(search.as_bytes(), contact.ssdp).await?;
        }

        let mut response = vec![0; 2048];
        loop {
            let (count, from) = socket.recv_from(&mut response).await?;
            if from.ip() == contact.router() {
                return Ok(String::from_utf8_lossy(&response[..count]).into_owned());
            }
        }
    };
    with_timeout(RESPONSE_TIMEOUT, contact.router(), round_trip).await
}

/// The arguments that name a forward.
fn key(forward: Forward) -> String {
    format!(
        "<NewRemoteHost></NewRemoteHost><NewExternalPort>{}</NewExternalPort><NewProtocol>{}</NewProtocol>",
        forward.outer,
        if forward.udp { "UDP" } else { "TCP" }
    )
}

fn refusal(code: u16) -> DnsError {
    match code {
        606 => DnsError::new(NOT_ALLOWED),
        718 | 729 => DnsError::new(TAKEN),
        728 => DnsError::new(NO_ROOM),
        _ => DnsError::new(format!("it answers with UPnP's error {code}")),
    }
}

fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    Some(xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0.trim())
}
