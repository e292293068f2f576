//! The subnets of a project that collide with the home's LAN.

use crate::diagnostics::{Findings, Place};
use std::net::IpAddr;
use thermidor_model::spec::{AddressSpec, AppSpec};

const OVERLAPS: &str =
    "these subnets overlap the LAN, so the app will not start: %; change them in an override file";
const MAY_OVERLAP: &str = "the app will not start if one of these subnets overlaps your LAN: %";

pub(super) fn warn_of_subnets(
    app: &AppSpec,
    address: Option<AddressSpec>,
    place: Place,
    findings: &mut Findings,
) {
    for subnet in app.networks.values().flat_map(|network| &network.subnets).map(|it| it.subnet.as_str()) {
        let range = subnet
            .split_once('/')
            .and_then(|(ip, prefix)| ip.parse::<IpAddr>().ok().zip(prefix.parse::<u8>().ok()));
        match (address, range) {
            (Some(lan), Some((ip, prefix))) if overlaps(lan, ip, prefix) => {
                findings.sum_up(place, OVERLAPS, subnet)
            }
            (None, _) if subnet.starts_with("192.168.") => findings.sum_up(place, MAY_OVERLAP, subnet),
            _ => {}
        }
    }
}

fn overlaps(lan: AddressSpec, ip: IpAddr, prefix: u8) -> bool {
    let equal_bits = match (lan.ip, ip) {
        (IpAddr::V4(a), IpAddr::V4(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        (IpAddr::V6(a), IpAddr::V6(b)) => (a.to_bits() ^ b.to_bits()).leading_zeros(),
        _ => return false,
    };
    equal_bits >= u32::from(lan.prefix.min(prefix))
}
