//! Where clients reach a service.

use std::net::{IpAddr, SocketAddr};
use thermidor_model::State;
use thermidor_model::spec::ServiceSpec;
use thermidor_services::recipe;

/// Where clients reach a port of the container: at the home's address if it has one, else at this radiator's.
pub fn client_address(state: &State, own: IpAddr, spec: &ServiceSpec, targets: &[u16]) -> Option<SocketAddr> {
    let published = recipe::ports(spec).into_iter().find(|p| targets.contains(&p.target))?.published;
    let ip = state.spec().and_then(|s| s.address).map_or(own, |a| a.ip);
    Some(SocketAddr::new(ip, published))
}
