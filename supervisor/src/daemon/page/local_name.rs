//! Answers for `HOME.local` by multicast DNS (RFC 6762). mdns-sd can't do that: it renames a host whose name another one
//! has, and its answers stay valid for two minutes.

use super::site::local_name;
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

pub(super) async fn run(node: &Node) {
    let mut has_warned = false;
    loop {
        let own = node.address().ip();
        let mut applied = node.state();
        let has_moved = applied.wait_for(|_| node.address().ip() != own);
        tokio::select! {
            Err(why) = answer_questions(node, own) => if !std::mem::replace(&mut has_warned, true) {
                warn!("can't answer for the page's name in the LAN; its addresses work: {why}");
            },
            _ = has_moved => {}
        }
        tokio::time::sleep(AGAIN).await;
    }
}

/// The floating address moves faster than an answer expires, so its holder answers with that. Where none is held, every
/// radiator answers with its own.
fn address_to_tell(state: &State, me: NodeId, own: IpAddr, has_leader: bool) -> Option<IpAddr> {
    match (state.spec().and_then(|spec| spec.address), state.address.holder.filter(|_| has_leader)) {
        (Some(floating), Some(holder)) => (holder == me).then_some(floating.ip),
        _ => Some(own),
    }
}

async fn answer_questions(node: &Node, own: IpAddr) -> io::Result<Infallible> {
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
        let Some(answer) = ip.and_then(|ip| answer(&packet[..length], &local_name(&state), ip, is_simple))
        else {
            continue;
        };
        if let Err(why) = socket.send_to(&answer, if is_simple { from } else { GROUP.into() }).await {
            debug!("can't answer {from} for the page's name: {why}");
        }
    }
}

fn answer(packet: &[u8], name: &str, ip: IpAddr, is_simple: bool) -> Option<Vec<u8>> {
    let asked = Message::from_vec(packet).ok().filter(|it| it.metadata.message_type == MessageType::Query)?;
    let data = RData::from(ip);
    let question = asked.queries.iter().find(|question| {
        [data.record_type(), RecordType::ANY].contains(&question.query_type())
            && question.name().to_ascii().trim_end_matches('.').eq_ignore_ascii_case(name)
    })?;
    let mut answer = Message::response(if is_simple { asked.metadata.id } else { 0 }, OpCode::Query);
    answer.metadata.authoritative = true;
    answer.queries.extend(is_simple.then(|| question.clone()));
    answer.answers.push(Record::from_rdata(question.name().clone(), VALID_S, data));
    answer.to_vec().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::spec::AddressSpec;
    use thermidor_model::testing::home_of;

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
        let answered = |name| answer(&question(name), "maison.local", [10, 0, 0, 1].into(), false);
        assert!(answered(b"\x06Maison").unwrap().ends_with(&[0, 0, 0, 10, 0, 4, 10, 0, 0, 1]));
        assert_eq!(answered(b"\x05alpes"), None);
    }
}
