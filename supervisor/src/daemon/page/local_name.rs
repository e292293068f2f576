//! Answers for `HOME.local` and for the sites below `.local` by multicast DNS (RFC 6762). mdns-sd can't do that: it
//! renames a host whose name another one has, and its answers stay valid for two minutes.

use hickory_proto::op::{Message, MessageType, OpCode};
use hickory_proto::rr::{RData, Record, RecordType};
use socket2::{Domain, Protocol, Socket, Type};
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;
use thermidor_model::{NodeId, State};
use thermidor_raft::Node;
use tokio::net::UdpSocket;
use tracing::{debug, warn};

const GROUP: (Ipv4Addr, u16) = (Ipv4Addr::new(224, 0, 0, 251), 5353);

/// A device asks again after so long, s, and then finds a radiator that lives.
const VALID_S: u32 = 10;

const AGAIN: Duration = Duration::from_secs(10);

pub(super) async fn run(node: &Node, has_page: bool) {
    let mut has_warned = false;
    loop {
        let mut applied = node.state();
        if applied.wait_for(|state| !names(state, node.id(), has_page).is_empty()).await.is_err() {
            return;
        }
        let own = node.address().ip();
        let has_moved = applied.wait_for(|_| node.address().ip() != own);
        tokio::select! {
            Err(why) = answer_questions(node, own, has_page) => if !std::mem::replace(&mut has_warned, true) {
                warn!("can't answer for the home's .local names; its addresses work: {why}");
            },
            _ = has_moved => {}
        }
        tokio::time::sleep(AGAIN).await;
    }
}

/// A machine's name is left to that machine, and a witness leads to no site.
fn names(state: &State, me: NodeId, has_page: bool) -> Vec<String> {
    let is_radiator = state.is_radiator(me);
    let sites = state.spec().filter(|_| is_radiator).into_iter().flat_map(|home| home.web_names());
    let is_ours = |name: &String| name.ends_with(".local") && state.machine_names().all(|it| it != *name);
    sites.map(|(_, name)| name).filter(is_ours).chain(has_page.then(|| state.local_name())).collect()
}

/// The floating address moves faster than an answer expires, so its holder answers with that. Where none is held, every
/// radiator answers with its own.
fn address_to_tell(state: &State, me: NodeId, own: IpAddr, has_leader: bool) -> Option<IpAddr> {
    match (state.spec().and_then(|spec| spec.address), state.address.holder.filter(|_| has_leader)) {
        (Some(floating), Some(holder)) => (holder == me).then_some(floating.ip),
        _ => Some(own),
    }
}

async fn answer_questions(node: &Node, own: IpAddr, has_page: bool) -> io::Result<Infallible> {
    let interface = if let IpAddr::V4(own) = own { own } else { Ipv4Addr::UNSPECIFIED };
    let socket = Socket::new(Domain::IPV4, Type::DGRAM, Some(Protocol::UDP))?;
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    // Bound to the group, it takes no packet that was sent to this machine alone: those are for Avahi, or from afar.
    socket.bind(&SocketAddr::from(GROUP).into())?;
    socket.join_multicast_v4(&GROUP.0, &interface)?;
    socket.set_multicast_if_v4(&interface)?;
    socket.set_multicast_ttl_v4(255)?;
    let (socket, mut packet) = (UdpSocket::from_std(socket.into())?, vec![0; 1500]);
    loop {
        let (length, from) = socket.recv_from(&mut packet).await?;
        let (state, has_leader) = (node.state().borrow(), node.leadership().borrow().leader.is_some());
        let ip = address_to_tell(&state, node.id(), own, has_leader);
        // A simple resolver asks from another port, and waits there.
        let is_simple = from.port() != GROUP.1;
        let names = names(&state, node.id(), has_page);
        let Some(answer) = ip.and_then(|ip| answer(&packet[..length], &names, ip, is_simple)) else {
            continue;
        };
        if let Err(why) = socket.send_to(&answer, if is_simple { from } else { GROUP.into() }).await {
            debug!("can't answer {from} for a .local name: {why}");
        }
    }
}

fn answer(packet: &[u8], names: &[String], ip: IpAddr, is_simple: bool) -> Option<Vec<u8>> {
    let asked = Message::from_vec(packet).ok().filter(|it| it.metadata.message_type == MessageType::Query)?;
    let data = RData::from(ip);
    let mut answer = Message::response(if is_simple { asked.metadata.id } else { 0 }, OpCode::Query);
    answer.metadata.authoritative = true;
    for name in names {
        let question = asked.queries.iter().find(|question| {
            [data.record_type(), RecordType::ANY].contains(&question.query_type())
                && question.name().to_ascii().trim_end_matches('.').eq_ignore_ascii_case(name)
        });
        answer.queries.extend(question.filter(|_| is_simple).cloned());
        answer
            .answers
            .extend(question.map(|it| Record::from_rdata(it.name().clone(), VALID_S, data.clone())));
    }
    if answer.answers.is_empty() { None } else { answer.to_vec().ok() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::spec::{AddressSpec, WebSite};
    use thermidor_model::testing::{home_of, mail, serving_home};

    #[test]
    fn the_holder_answers_and_without_a_leader_everybody() {
        let [floating, own] = [[10, 0, 0, 50], [10, 0, 0, 1]].map(IpAddr::from);
        let mut state = home_of(3);
        assert_eq!(address_to_tell(&state, 1, own, true), Some(own));
        state.declared.as_mut().unwrap().spec.address = Some(AddressSpec { ip: floating, prefix: 24 });
        state.address.holder = Some(2);
        assert_eq!([1, 2].map(|me| address_to_tell(&state, me, own, true)), [None, Some(floating)]);
        assert_eq!([1, 2].map(|me| address_to_tell(&state, me, own, false)), [Some(own); 2]);
    }

    #[test]
    fn a_question_that_asks_for_a_unicast_answer_is_answered_too() {
        let question =
            |name: &[u8]| [b"\0\0\0\0\0\x01\0\0\0\0\0\0", name, b"\x05local\0\0\x01\x80\x01"].concat();
        let answered = |name| answer(&question(name), &["maison.local".into()], [10, 0, 0, 1].into(), false);
        assert!(answered(b"\x06Maison").unwrap().ends_with(&[0, 0, 0, 10, 0, 4, 10, 0, 0, 1]));
        assert_eq!(answered(b"\x05alpes"), None);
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
