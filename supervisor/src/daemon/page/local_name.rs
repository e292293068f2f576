//! Answers for `HOME.local` and for the sites below `.local` by multicast DNS (RFC 6762). mdns-sd can't do that: it
//! renames a host whose name another one has, and its answers stay valid for two minutes.

use hickory_proto::op::{Message, MessageType, OpCode, Query};
use hickory_proto::rr::rdata::NULL;
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use hickory_proto::serialize::binary::BinEncodable;
use socket2::{Domain, Protocol, Socket, Type};
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;
use thermidor_model::{NodeId, State};
use thermidor_raft::Node;
use thermidor_worker::{Stopped, Worker};
use tokio::net::UdpSocket;
use tokio::sync::watch;
use tracing::debug;

const GROUP: (Ipv4Addr, u16) = (Ipv4Addr::new(224, 0, 0, 251), 5353);

/// How long a response is valid. A device then queries again, and finds a radiator that is alive.
const TTL_S: u32 = 10;

/// The class IN with the cache-flush bit: no other record of that name and type is to be expected (section 10.2).
const UNIQUE_IN: DNSClass = DNSClass::Unknown(0x8001);

const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Responds to queries for the home's `.local` names. It serves between its rounds, which only report a failure.
pub(super) struct LocalNameResponder {
    node: Node,
    /// Each value that arrives restarts the responder at once.
    has_page: watch::Receiver<bool>,
    /// How the last attempt to serve has ended, or `None` if the next one may begin without a delay.
    last_attempt: Option<io::Result<()>>,
    has_warned: bool,
}

impl LocalNameResponder {
    pub fn new(node: Node, has_page: watch::Receiver<bool>) -> Self {
        Self { node, has_page, last_attempt: None, has_warned: false }
    }
}

impl Worker for LocalNameResponder {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "local-names"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        if let Some(Err(error)) = &self.last_attempt
            && !self.has_warned
        {
            self.has_warned = true;
            anyhow::bail!("can't answer for the home's .local names; its addresses work: {error}");
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        let has_page = *self.has_page.borrow();
        let attempt = async {
            if self.last_attempt.is_some() {
                tokio::time::sleep(RETRY_DELAY).await;
            }
            self.node.state().wait_for(|state| !names(state, self.node.id(), has_page).is_empty()).await?;
            Ok::<_, Stopped>(serve_until_moved(&self.node, has_page).await)
        };

        tokio::select! {
            ended = attempt => self.last_attempt = Some(ended?),
            changed = self.has_page.changed() => {
                changed?;
                self.last_attempt = None;
                self.has_warned = false;
            }
        }
        Ok(())
    }
}

/// Responds to queries until this member's address changes.
async fn serve_until_moved(node: &Node, has_page: bool) -> io::Result<()> {
    let own = node.address().ip();
    let mut states = node.state();
    tokio::select! {
        Err(error) = serve_queries(node, own, has_page) => Err(error),
        _ = states.wait_for(|_| node.address().ip() != own) => Ok(()),
    }
}

/// Returns the names to respond for. A machine's name is left to that machine, and a witness leads to no site.
fn names(state: &State, me: NodeId, has_page: bool) -> Vec<String> {
    let mut names = Vec::new();
    if state.is_radiator(me)
        && let Some(home) = state.spec()
    {
        let is_ours = |name: &String| name.ends_with(".local") && state.machine_names().all(|it| it != *name);
        names.extend(home.web_names().into_iter().map(|(_, name)| name).filter(is_ours));
    }
    if has_page {
        names.push(state.local_name());
    }
    names
}

/// The floating address moves faster than a response expires, so its holder responds with it. If nobody holds a
/// floating address, every radiator responds with its own.
fn address_to_advertise(state: &State, me: NodeId, own: IpAddr, has_leader: bool) -> Option<IpAddr> {
    let holder = if has_leader { state.address.holder } else { None };
    match (state.spec().and_then(|spec| spec.address), holder) {
        (Some(floating), Some(holder)) => (holder == me).then_some(floating.ip),
        _ => Some(own),
    }
}

fn join_group(own: IpAddr) -> io::Result<UdpSocket> {
    let interface = if let IpAddr::V4(own) = own { own } else { Ipv4Addr::UNSPECIFIED };
    let socket = Socket::new(Domain::IPV4, Type::DGRAM, Some(Protocol::UDP))?;
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;

    // A socket that is bound to the group gets no packet sent to this machine alone. Those are for Avahi, or from afar.
    socket.bind(&SocketAddr::from(GROUP).into())?;
    socket.join_multicast_v4(&GROUP.0, &interface)?;
    socket.set_multicast_if_v4(&interface)?;
    socket.set_multicast_ttl_v4(255)?;
    UdpSocket::from_std(socket.into())
}

async fn serve_queries(node: &Node, own: IpAddr, has_page: bool) -> io::Result<Infallible> {
    let socket = join_group(own)?;
    let mut packet = vec![0; 1500];
    loop {
        let (length, from) = socket.recv_from(&mut packet).await?;
        let state = node.state().borrow();
        let has_leader = node.leadership().borrow().leader.is_some();
        let ip = address_to_advertise(&state, node.id(), own, has_leader);

        // A simple resolver queries from another port, and waits there.
        let is_simple = from.port() != GROUP.1;
        let names = names(&state, node.id(), has_page);
        let Some(response) = ip.and_then(|ip| response(&packet[..length], &names, ip, is_simple)) else {
            continue;
        };
        if let Err(error) = socket.send_to(&response, if is_simple { from } else { GROUP.into() }).await {
            debug!("can't answer {from} for a .local name: {error}");
        }
    }
}

fn response(packet: &[u8], names: &[String], ip: IpAddr, is_simple: bool) -> Option<Vec<u8>> {
    let query = Message::from_vec(packet).ok().filter(|it| it.metadata.message_type == MessageType::Query)?;
    let data = RData::from(ip);
    let is_for_address =
        |question: &&Query| [data.record_type(), RecordType::ANY].contains(&question.query_type());

    let mut response = Message::response(if is_simple { query.metadata.id } else { 0 }, OpCode::Query);
    response.metadata.authoritative = true;

    for name in names {
        let is_for_name = |it: &&Query| it.name().to_ascii().trim_end_matches('.').eq_ignore_ascii_case(name);
        let questions = Vec::from_iter(query.queries.iter().filter(is_for_name));
        let Some(name) = questions.first().map(|question| question.name()) else { continue };

        if is_simple {
            response.queries.extend(questions.iter().copied().cloned());
        }
        if questions.iter().any(is_for_address) {
            response.answers.push(Record::from_rdata(name.clone(), TTL_S, data.clone()));
        }

        let denial = denial_of_other_types(name, ip, is_simple)?;
        if !questions.iter().all(is_for_address) {
            response.answers.push(denial);
        } else if !is_simple {
            // The denial saves the next query (section 6.2). A simple resolver has no cache for it.
            response.additionals.push(denial);
        }
    }
    if response.answers.is_empty() { None } else { response.to_vec().ok() }
}

/// Returns the NSEC record which says that a name has only this type of address (section 6.1). Multicast DNS has no
/// other way to say no, and without it Apple's devices wait five seconds for the other type.
fn denial_of_other_types(name: &Name, ip: IpAddr, is_simple: bool) -> Option<Record> {
    // The bitmap is the block's number, its length, and a bit for each type: A is 1, and AAAA is 28.
    let types: &[u8] = if ip.is_ipv4() { &[0, 1, 0x40] } else { &[0, 4, 0, 0, 0, 0x08] };
    let rdata = NULL::with([&name.to_bytes().ok()?, types].concat());

    let mut record =
        Record::from_rdata(name.clone(), TTL_S, RData::Unknown { code: RecordType::NSEC, rdata });
    if !is_simple {
        record.dns_class = UNIQUE_IN;
    }
    Some(record)
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::spec::{AddressSpec, WebSite};
    use thermidor_model::testing::{home_of, mail, serving_home};

    #[test]
    fn the_holder_answers_and_without_a_leader_everybody() {
        let floating = IpAddr::from([10, 0, 0, 50]);
        let own = IpAddr::from([10, 0, 0, 1]);
        let mut state = home_of(3);
        assert_eq!(address_to_advertise(&state, 1, own, true), Some(own));
        state.declared.as_mut().unwrap().spec.address = Some(AddressSpec { ip: floating, prefix: 24 });
        state.address.holder = Some(2);
        assert_eq!([1, 2].map(|me| address_to_advertise(&state, me, own, true)), [None, Some(floating)]);
        assert_eq!([1, 2].map(|me| address_to_advertise(&state, me, own, false)), [Some(own); 2]);
    }

    #[test]
    fn a_question_that_asks_for_a_unicast_answer_is_answered_too() {
        let question =
            |name: &[u8]| [b"\0\0\0\0\0\x01\0\0\0\0\0\0", name, b"\x05local\0\0\x01\x80\x01"].concat();
        let answered =
            |name| response(&question(name), &["maison.local".into()], [10, 0, 0, 1].into(), false);
        let answers = Message::from_vec(&answered(b"\x06Maison").unwrap()).unwrap().answers;
        assert_eq!(Vec::from_iter(answers.iter().map(|it| it.data.ip_addr())), [Some([10, 0, 0, 1].into())]);
        assert_eq!(answered(b"\x05alpes"), None);
    }

    fn answer_to(types: &[RecordType], ip: &str, is_simple: bool) -> Vec<u8> {
        let mut asked = Message::query();
        let name = Name::from_ascii("maison.local.").unwrap();
        asked.add_queries(types.iter().map(|kind| Query::query(name.clone(), *kind)));
        response(&asked.to_vec().unwrap(), &["maison.local".into()], ip.parse().unwrap(), is_simple).unwrap()
    }

    #[test]
    fn each_type_that_a_name_lacks_is_denied() {
        use RecordType::{A, AAAA, ANY, HTTPS, NSEC};
        let types = |records: &[Record]| Vec::from_iter(records.iter().map(Record::record_type));
        for (asked, ip, is_simple, answers, additionals) in [
            (vec![A], "10.0.0.1", false, vec![A], vec![NSEC]),
            (vec![ANY], "10.0.0.1", false, vec![A], vec![NSEC]),
            (vec![AAAA], "10.0.0.1", false, vec![NSEC], vec![]),
            (vec![HTTPS, AAAA, A], "10.0.0.1", false, vec![A, NSEC], vec![]),
            (vec![A], "fd00::1", false, vec![NSEC], vec![]),
            (vec![A], "10.0.0.1", true, vec![A], vec![]),
            (vec![AAAA], "10.0.0.1", true, vec![NSEC], vec![]),
        ] {
            let answer = Message::from_vec(&answer_to(&asked, ip, is_simple)).unwrap();
            assert_eq!(types(&answer.answers), answers, "{asked:?}");
            assert_eq!(types(&answer.additionals), additionals, "{asked:?}");
        }
    }

    #[test]
    fn a_denial_lists_the_one_type_that_the_name_has() {
        let of_ipv4 = b"\0\x2f\x80\x01\0\0\0\x0a\0\x11\x06maison\x05local\0\0\x01\x40";
        assert!(answer_to(&[RecordType::AAAA], "10.0.0.1", false).ends_with(of_ipv4));
        let of_ipv6 = b"\0\x2f\0\x01\0\0\0\x0a\0\x14\x06maison\x05local\0\0\x04\0\0\0\x08";
        assert!(answer_to(&[RecordType::A], "fd00::1", true).ends_with(of_ipv6));
    }

    #[test]
    fn sites_below_local_are_answered_for_also_while_the_page_is_closed() {
        let mut state = serving_home(3, 1);
        assert!(names(&state, 1, false).is_empty());
        let site = |name: &str| WebSite { name: name.into(), ..WebSite::default() };
        state.declared.as_mut().unwrap().spec.services.get_mut(&mail()).unwrap().web =
            ["notes.local", "notes.lan", "salon.local"].map(site).into();
        assert_eq!(names(&state, 1, false), ["notes.local"]);
        assert_eq!(names(&state, 1, true), ["notes.local".to_owned(), state.local_name()]);
    }
}
