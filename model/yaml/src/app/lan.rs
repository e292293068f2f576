//! The addresses in a project that belong to the home's LAN.

use super::port_lines::FilePort;
use crate::diagnostics::{Findings, Place};
use std::collections::BTreeMap;
use std::net::IpAddr;
use thermidor_model::ServiceName;
use thermidor_model::spec::{AddressSpec, AppPort, AppSpec, ServiceSpec};

const OVERLAPS: &str =
    "these subnets overlap the LAN, so the app will not start: %; change them in an override file";
const MAY_OVERLAP: &str = "the app will not start if one of these subnets overlaps your LAN: %";

#[derive(Clone, Copy)]
pub(super) struct HomeLan<'a> {
    pub address: Option<AddressSpec>,
    /// The services that the home has now, if it was asked.
    pub declared: Option<&'a BTreeMap<ServiceName, ServiceSpec>>,
}

impl HomeLan<'_> {
    /// Whether the port is bound to a LAN address, and none of the `written` ones competes for its number there.
    pub fn has_port(&self, port: &FilePort, written: &[FilePort]) -> bool {
        let is_in_lan =
            |ip: IpAddr| !ip.is_loopback() && self.address.is_some_and(|lan| overlaps(lan, ip, u8::MAX));
        let competes = |other: &FilePort| {
            (other.published, other.udp) == (port.published, port.udp)
                && other.ip != port.ip
                && other.ip.is_none_or(is_in_lan)
        };
        port.ip.is_some_and(is_in_lan) && !written.iter().any(competes)
    }

    /// An app that is already in the home opens no such port unless home.yaml names it.
    pub fn may_publish(&self, app: &str, part: &str, port: AppPort) -> bool {
        let has_it = |service: &ServiceSpec| {
            service
                .app
                .as_deref()
                .and_then(|app| app.parts.get(part))
                .is_some_and(|part| part.ports.contains(&port))
        };
        self.declared.is_some_and(|all| all.get(app).is_none_or(has_it))
    }

    pub fn warn_of_subnets(&self, app: &AppSpec, place: Place, findings: &mut Findings) {
        for subnet in app.networks.values().flat_map(|network| &network.subnets).map(|it| it.subnet.as_str())
        {
            let range = subnet
                .split_once('/')
                .and_then(|(ip, prefix)| ip.parse::<IpAddr>().ok().zip(prefix.parse::<u8>().ok()));
            match (self.address, range) {
                (Some(lan), Some((ip, prefix))) if overlaps(lan, ip, prefix) => {
                    findings.sum_up(place, OVERLAPS, subnet)
                }
                (None, _) if subnet.starts_with("192.168.") => findings.sum_up(place, MAY_OVERLAP, subnet),
                _ => {}
            }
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
