//! Asks a resolver: by UDP, and by TCP if the answer is long. It has no cache and adds no search domain.

use crate::error::with_timeout;
use crate::values::{of_answer, of_name};
use crate::{DnsError, Kind};
use hickory_proto::op::{Message, MessageType, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};

pub(crate) const DNS_PORT: u16 = 53;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
const RESEND_INTERVAL: Duration = Duration::from_secs(1);

const ALIASES_MAX: usize = 8;
/// The most servers that are taken from resolv.conf, or tried in search of one name server of a zone.
const SERVERS_MAX: usize = 3;
/// The most name servers of a zone that `at_each_source` tries.
const SOURCES_MAX: usize = 8;

#[derive(Debug, Clone)]
pub struct Resolver {
    /// The servers in the order in which they are tried.
    servers: Vec<SocketAddr>,
    /// Whether a person has chosen this resolver. If so, no other server is asked for a record.
    is_chosen: bool,
}

impl Resolver {
    /// `chosen` is `HOST` or `HOST:PORT`, or `None` for this machine's resolver.
    pub async fn new(chosen: Option<&str>) -> Result<Self, DnsError> {
        let Some(chosen) = chosen else { return Self::of_machine() };
        let server = match parse_server(chosen) {
            Some(server) => server,
            None => Self::of_machine()?.server(chosen).await?,
        };
        Ok(Self::at(server))
    }

    pub(crate) fn at(server: SocketAddr) -> Self {
        Self { servers: vec![server], is_chosen: true }
    }

    fn of_machine() -> Result<Self, DnsError> {
        let path = "/etc/resolv.conf";
        let servers = listed_servers(&std::fs::read_to_string(path).map_err(|e| DnsError::at(path, &e))?);
        if servers.is_empty() {
            return Err(DnsError::new(format!("{path} names no resolver: set `resolver` under `dns:`")));
        }
        Ok(Self { servers, is_chosen: false })
    }

    /// The address of a name server that is given as `HOST` or `HOST:PORT`.
    pub(crate) async fn server(&self, given: &str) -> Result<SocketAddr, DnsError> {
        if let Some(server) = parse_server(given) {
            return Ok(server);
        }

        let (host, port) = match given.rsplit_once(':') {
            Some((host, port)) => {
                (host, port.parse().map_err(|_| DnsError::new(format!("`{given}` has no valid port")))?)
            }
            None => (given, DNS_PORT),
        };
        Ok(SocketAddr::new(self.address(host).await?, port))
    }

    /// Returns a resolver that first asks a name server of this name's zone, the name's *source*. That server shows a
    /// record as soon as it is written, and as the internet sees it, whatever the home's router answers. Returns a
    /// copy of `self` if no such server can be reached, or if a person has chosen this resolver.
    pub async fn at_source(&self, name: &str) -> Self {
        let mut direct = self.clone();
        if !self.is_chosen {
            direct.servers.splice(0..0, self.source(name, DNS_PORT).await);
        }
        direct
    }

    pub(crate) async fn source(&self, name: &str, port: u16) -> Option<SocketAddr> {
        let zone = self.zone_of(name).await.ok()?;
        for host in self.values(&zone, Kind::NS).await.ok()?.iter().take(SERVERS_MAX) {
            if let Some(server) = self.name_server(&zone, host, port).await {
                return Some(server);
            }
        }
        None
    }

    /// Returns one resolver for each name server of a zone that can be reached, since they may get a change at
    /// different times. Returns only a copy of `self` if there is none, or if a person has chosen this resolver.
    pub async fn at_each_source(&self, zone: &str) -> Result<Vec<Self>, DnsError> {
        let hosts = if self.is_chosen { Vec::new() } else { self.values(zone, Kind::NS).await? };
        let mut all = Vec::new();
        for host in hosts.iter().take(SOURCES_MAX) {
            all.extend(self.name_server(zone, host, DNS_PORT).await.map(Self::at));
        }
        Ok(if all.is_empty() { vec![self.clone()] } else { all })
    }

    /// The address of a host, if it answers for the zone.
    async fn name_server(&self, zone: &str, host: &str, port: u16) -> Option<SocketAddr> {
        let server = SocketAddr::new(self.address(host).await.ok()?, port);
        let response = Self::at(server).query(zone, RecordType::SOA).await.ok()?;
        response.metadata.authoritative.then_some(server)
    }

    /// The values at a name, or at the name for which it is an alias; none if the name does not exist.
    pub async fn values(&self, name: &str, kind: Kind) -> Result<Vec<String>, DnsError> {
        self.follow(name, kind.into()).await
    }

    /// The TTL of the records at exactly this name; `None` if it has none.
    pub async fn ttl_s(&self, name: &str, kind: Kind) -> Result<Option<u32>, DnsError> {
        let kind = RecordType::from(kind);
        let answers = self.query(name, kind).await?.answers;
        let here = answers.iter().filter(|r| r.record_type() == kind && of_name(&r.name) == name);
        Ok(here.map(|r| r.ttl).max())
    }

    pub async fn reverse_names(&self, address: IpAddr) -> Result<Vec<String>, DnsError> {
        self.follow(&of_name(&Name::from(address)), RecordType::PTR).await
    }

    /// An IPv4 address of a host, or else one of IPv6.
    pub async fn address(&self, host: &str) -> Result<IpAddr, DnsError> {
        for kind in [Kind::A, Kind::AAAA] {
            if let Some(address) = self.values(host, kind).await?.iter().find_map(|v| v.parse().ok()) {
                return Ok(address);
            }
        }
        Err(DnsError::new(format!("{host} has no address")))
    }

    /// The zone that a name is in. It is never a top-level domain.
    pub async fn zone_of(&self, name: &str) -> Result<String, DnsError> {
        let mut zone = name;
        while let Some((_, parent)) = zone.split_once('.') {
            let answers = self.query(zone, RecordType::SOA).await?.answers;
            if answers.iter().any(|r| r.record_type() == RecordType::SOA && of_name(&r.name) == zone) {
                return Ok(zone.to_owned());
            }
            zone = parent;
        }
        Err(DnsError::new(format!(
            "{name} is in no zone: is the domain registered, and has it name servers?"
        )))
    }

    async fn follow(&self, name: &str, kind: RecordType) -> Result<Vec<String>, DnsError> {
        let mut owner = name.to_ascii_lowercase();
        for _ in 0..ALIASES_MAX {
            let answers = self.query(&owner, kind).await?.answers;
            let here: Vec<&RData> =
                answers.iter().filter(|r| of_name(&r.name) == owner).map(|r| &r.data).collect();
            let of =
                |kind| here.iter().filter(move |data| data.record_type() == kind).map(|data| of_answer(data));

            if let Some(target) = of(RecordType::CNAME).next()
                && kind != RecordType::CNAME
            {
                owner = target;
                continue;
            }

            let mut values: Vec<String> = of(kind).collect();
            values.sort();
            return Ok(values);
        }
        Err(DnsError::new(format!("the aliases of {name} do not end")))
    }

    async fn query(&self, name: &str, kind: RecordType) -> Result<Message, DnsError> {
        let absolute_name = Name::from_ascii(format!("{name}.")).map_err(|e| DnsError::at(name, &e))?;
        let mut request = Message::query();
        request.metadata.recursion_desired = true;
        request.add_query(Query::query(absolute_name, kind));

        let mut failure = DnsError::new("there is no resolver");
        for &server in &self.servers {
            let response = with_timeout(
                RESPONSE_TIMEOUT,
                format!("the name server {server}"),
                exchange(server, &request),
            );
            failure = match response.await {
                Ok(response) => match rejection_reason(&response) {
                    None => return Ok(response),
                    Some(reason) => {
                        DnsError::new(format!("the name server {server} answers for {name}: {reason}"))
                    }
                },
                Err(e) => e,
            };
        }
        Err(failure)
    }
}

/// Returns why a response is useless, or `None` if it can be used. A failure must never look like a name without
/// records.
fn rejection_reason(response: &Message) -> Option<String> {
    let head = &response.metadata;
    match head.response_code {
        ResponseCode::NoError
            if response.answers.is_empty() && !head.authoritative && !head.recursion_available =>
        {
            Some("ask another server".into())
        }
        ResponseCode::NoError | ResponseCode::NXDomain => None,
        code => Some(code.to_string()),
    }
}

fn parse_server(server: &str) -> Option<SocketAddr> {
    server.parse().ok().or_else(|| Some(SocketAddr::new(server.parse().ok()?, DNS_PORT)))
}

fn listed_servers(resolv_conf: &str) -> Vec<SocketAddr> {
    let listed =
        resolv_conf.lines().filter_map(|line| line.strip_prefix("nameserver")?.split_whitespace().next());
    listed.filter_map(parse_server).take(SERVERS_MAX).collect()
}

/// Opens a socket that receives only from this peer.
async fn udp_to(peer: SocketAddr) -> io::Result<UdpSocket> {
    let any: IpAddr =
        if peer.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(peer).await?;
    Ok(socket)
}

async fn exchange(server: SocketAddr, request: &Message) -> io::Result<Message> {
    let bytes = request.to_vec().map_err(io::Error::other)?;
    let parse_response = |bytes: &[u8]| {
        let is_reply = |m: &Message| {
            m.metadata.message_type == MessageType::Response && m.metadata.id == request.metadata.id
        };
        Message::from_vec(bytes).ok().filter(|m| is_reply(m) && m.queries == request.queries)
    };

    let socket = udp_to(server).await?;
    let mut buffer = vec![0; 4096];
    let count = loop {
        socket.send(&bytes).await?;
        if let Ok(count) = tokio::time::timeout(RESEND_INTERVAL, socket.recv(&mut buffer)).await {
            break count?;
        }
    };
    // Some routers cut a long answer anywhere, so that it can't be read.
    if let Some(response) = parse_response(&buffer[..count]).filter(|response| !response.metadata.truncation)
    {
        return Ok(response);
    }

    // The response was cut, so the query is repeated by TCP.
    let mut stream = TcpStream::connect(server).await?;
    stream.write_all(&[&(bytes.len() as u16).to_be_bytes()[..], &bytes].concat()).await?;
    buffer.resize(stream.read_u16().await?.into(), 0);
    stream.read_exact(&mut buffer).await?;
    parse_response(&buffer).ok_or_else(|| io::Error::other("its answer does not fit the question"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::Knot;

    #[test]
    fn the_machines_resolvers_are_read_from_its_file() {
        let text =
            "# nameserver 192.0.2.9\nsearch lan\nnameserver 192.0.2.1 # box\nnameserver\t2001:db8::1\n";
        let servers: Vec<String> = listed_servers(text).iter().map(ToString::to_string).collect();
        assert_eq!(servers, ["192.0.2.1:53", "[2001:db8::1]:53"]);
    }

    #[tokio::test]
    async fn aliases_and_long_answers_are_followed_and_a_refusal_is_no_empty_answer() {
        let long = format!("\"{}\" ", "k".repeat(250)).repeat(4);
        let zone = format!("@ MX 10 Mail\nmail CNAME box.example.net.\nlong TXT {long}\nloop CNAME loop\n");
        let zones = [
            ("example.org", &*zone),
            ("example.net", "box A 192.0.2.7"),
            ("2.0.192.in-addr.arpa", "7 PTR mail.example.org."),
        ];
        let knot = Knot::start(&zones).await;
        let resolver = Resolver::new(Some(&knot.server.to_string())).await.unwrap();

        assert_eq!(resolver.values("example.org", Kind::MX).await.unwrap(), ["10 mail.example.org"]);
        assert_eq!(resolver.values("mail.example.org", Kind::A).await.unwrap(), ["192.0.2.7"]);
        assert_eq!(resolver.values("mail.example.org", Kind::CNAME).await.unwrap(), ["box.example.net"]);
        assert_eq!(resolver.values("long.example.org", Kind::TXT).await.unwrap(), ["k".repeat(1000)]);
        assert!(resolver.values("_none._tcp.example.org", Kind::SRV).await.unwrap().is_empty());
        assert_eq!(resolver.reverse_names([192, 0, 2, 7].into()).await.unwrap(), ["mail.example.org"]);
        assert_eq!(resolver.zone_of("a.mail.example.org").await.unwrap(), "example.org");
        assert_eq!(resolver.source("example.org", knot.server.port()).await, Some(knot.server));

        let failure = async |name| resolver.values(name, Kind::A).await.unwrap_err().to_string();
        assert!(failure("example.com").await.contains("Refused"));
        assert!(failure("loop.example.org").await.contains("do not end"));
    }
}
