//! `radiator readdress`: a person says where another member is, in a network that passes no announcements on.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use thermidor_api::CommandError;
use thermidor_api::leader_view::LeaderView;
use thermidor_model::{NodeId, RadiatorName, State};
use thermidor_radiator::command_support::member;
use thermidor_radiator::leader::Leader;
use thermidor_raft::Node;

/// A member that was silent for longer may have lost its address to another one.
const OWNER_SILENT_MAX_MS: u64 = 3_000;

/// Lets this member try to reach another one at an address. Without a port, the other member keeps its present one.
pub(super) async fn try_address(
    node: &Node,
    leader: &Leader,
    radiator: &RadiatorName,
    ip: IpAddr,
    port: Option<u16>,
) -> Result<(), CommandError> {
    let state = node.state().borrow();
    let wanted = member(&state, radiator)?;
    if wanted == node.id() {
        return Err(CommandError::new(format!("{radiator} is this machine, which knows its own address"))
            .with_hint("run this on the other radiators"));
    }

    let address = SocketAddr::new(ip, port.unwrap_or(state.members[&wanted].address.port()));
    let is_recorded = state.members.iter().any(|(id, other)| *id != wanted && other.address == address);
    // The leader is only asked if necessary, because without a majority that takes a while.
    let view = if is_recorded { leader.query_view().await } else { None };
    if let Some(whose) = owner(&state, view.as_ref(), wanted, address, node.address().port()) {
        return Err(CommandError::new(format!("{ip} is {whose}, not that of {radiator}"))
            .with_hint(format!("`hostname -I` on {radiator} shows its addresses")));
    }

    node.try_address(wanted, address);
    Ok(())
}

/// Describes whose address this is, if it is certainly not the wanted member's. The state alone is not enough, because
/// a new router may give one member the address that another one had.
fn owner(
    state: &State,
    view: Option<&LeaderView>,
    wanted: NodeId,
    address: SocketAddr,
    own_port: u16,
) -> Option<String> {
    if state.spec().and_then(|spec| spec.address).is_some_and(|floating| floating.ip == address.ip()) {
        return Some("the home's floating address".into());
    }
    if address.port() == own_port && UdpSocket::bind((address.ip(), 0)).is_ok() {
        return Some("this machine's address".into());
    }

    let view = view?;
    let is_reachable = |id: NodeId| {
        id == view.leader || view.silent_ms.get(&id).is_some_and(|ms| *ms <= OWNER_SILENT_MAX_MS)
    };
    let mut others = state.members.iter().filter(|(id, _)| **id != wanted && is_reachable(**id));
    others
        .find(|(_, other)| other.address == address)
        .map(|(_, other)| format!("the address of {}", other.name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::serving_home;

    #[test]
    fn an_address_is_refused_if_this_machine_has_it_or_another_member_that_answers() {
        let state = serving_home(3, 1);
        let silent_for =
            |ms: u64| LeaderView { leader: 1, silent_ms: [(3, ms)].into(), ..LeaderView::default() };
        let caves = state.members[&3].address;
        let of_caves = |view: Option<&LeaderView>, wanted: NodeId| owner(&state, view, wanted, caves, 1);
        assert_eq!(of_caves(Some(&silent_for(200)), 2).as_deref(), Some("the address of cave"));
        assert_eq!(of_caves(Some(&silent_for(200)), 3), None, "it is where it was");
        assert_eq!(of_caves(Some(&silent_for(60_000)), 2), None, "cave may have lost it");
        assert_eq!(of_caves(None, 2), None, "a new router may have exchanged them");

        let here: SocketAddr = "127.0.0.1:7470".parse().unwrap();
        assert_eq!(owner(&state, None, 2, here, 7470).as_deref(), Some("this machine's address"));
        assert_eq!(owner(&state, None, 2, here, 7480), None, "another member on this machine");
    }
}
