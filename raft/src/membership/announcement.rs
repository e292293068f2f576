//! What a member announces in the local network, and which announcements another one believes.
//!
//! A member signs its addresses with its own key, which stays the same when the home's keys are replaced. An
//! announcement has no time in it: clocks may be years off, and a counter goes back with a disk.

use crate::identity::Signature;
use mdns_sd::{ResolvedService, ServiceInfo, TxtProperty};
use rustls::sign::CertifiedKey;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use thermidor_model::NodeId;

pub(super) const SERVICE: &str = "_thermidor._tcp.local.";

/// The length of a signed address. An IPv4 address is mapped to IPv6.
const IP_BYTES: usize = 16;
/// More addresses do not fit into one property (RFC 6763, 6.1).
const IPS_MAX: usize = 15;

/// What this member announces.
pub(super) struct Announcement<'a> {
    pub(super) home: &'a str,
    /// Distinguishes the home from others of the same name.
    pub(super) id: &'a str,
    pub(super) member: NodeId,
    pub(super) port: u16,
    pub(super) ips: &'a [IpAddr],
}

/// The addresses that another member has announced.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct AnnouncedAddresses {
    pub(super) member: NodeId,
    pub(super) addresses: Vec<SocketAddr>,
    /// Whether the member's key has signed these addresses.
    pub(super) is_signed: bool,
}

impl Announcement<'_> {
    /// Returns the DNS-SD records. Versions that do not sign read only `home`, `member`, `id` and the address records.
    pub(super) fn service(&self, own: &CertifiedKey) -> Result<ServiceInfo, mdns_sd::Error> {
        let ips: Vec<u8> = self.ips.iter().take(IPS_MAX).flat_map(|ip| octets(*ip)).collect();
        let mut properties = vec![
            TxtProperty::from(("home", self.home)),
            TxtProperty::from(("member", self.member.to_string())),
            TxtProperty::from(("id", self.id)),
        ];
        if let Some(signature) = Signature::new(own, &signed_message(self.member, self.port, &ips)) {
            let signed = [("ips", ips), ("key", signature.key), ("signature", signature.bytes)];
            properties.extend(signed.map(TxtProperty::from));
        }

        // The name is new each time, so no cache mixes these records with earlier ones, and no stranger has it already.
        let name = format!("thermidor-{}-{:016x}", self.member, rand::random::<u64>());
        ServiceInfo::new(SERVICE, &name, &format!("{name}.local."), self.ips, self.port, properties)
    }
}

/// The bytes that are signed.
fn signed_message(member: NodeId, port: u16, ips: &[u8]) -> Vec<u8> {
    let mut message = format!("thermidor announcement 1: member {member}, port {port}, at ").into_bytes();
    message.extend_from_slice(ips);
    message
}

fn octets(ip: IpAddr) -> [u8; IP_BYTES] {
    let ip: Ipv6Addr = match ip {
        IpAddr::V4(v4) => v4.to_ipv6_mapped(),
        IpAddr::V6(v6) => v6,
    };
    ip.octets()
}

/// Returns the part of an announcement that can be believed in a home with this identifier. `key_of` gives the hash of
/// a member's key.
pub(super) fn verify_announcement(
    service: &ResolvedService,
    own_id: &str,
    key_of: impl Fn(NodeId) -> Option<String>,
) -> Option<AnnouncedAddresses> {
    let member: NodeId = service.get_property_val_str("member")?.parse().ok()?;
    let key = key_of(member);
    let mut addresses = addresses(service);

    // The identifier does not matter here: a member that was off during a key rotation has another one.
    if let Some(signed) = key.as_deref().and_then(|key| signed_ips(service, member, key)) {
        // The address records name the addresses in this network, but anybody can add to them.
        addresses.retain(|address| signed.chunks(IP_BYTES).any(|ip| *ip == octets(address.ip())));
        return Some(AnnouncedAddresses { member, addresses, is_signed: true });
    }

    let is_of_this_home = service.get_property_val_str("id") == Some(own_id);
    (is_of_this_home && key.is_none()).then_some(AnnouncedAddresses { member, addresses, is_signed: false })
}

/// The addresses in an announcement, if the key with this hash has signed them.
fn signed_ips<'a>(service: &'a ResolvedService, member: NodeId, key_hash: &str) -> Option<&'a [u8]> {
    let ips = property(service, "ips")?;
    let key = property(service, "key")?.to_vec();
    let bytes = property(service, "signature")?.to_vec();
    let signature = Signature { key, bytes };
    signature.is_signed_by(key_hash, &signed_message(member, service.get_port(), ips)).then_some(ips)
}

fn property<'a>(service: &'a ResolvedService, name: &str) -> Option<&'a [u8]> {
    service.get_property_val(name).flatten()
}

/// The addresses in the address records, which are not signed.
pub(super) fn addresses(service: &ResolvedService) -> Vec<SocketAddr> {
    let ips = storable_ips(service.get_addresses().iter().map(|ip| ip.to_ip_addr()).collect());
    ips.into_iter().map(|ip| SocketAddr::new(ip, service.get_port())).collect()
}

/// Sorts addresses, with IPv4 first, and removes duplicates. A link-local IPv6 address is left out, because it means
/// something else on each machine.
pub(super) fn storable_ips(mut ips: Vec<IpAddr>) -> Vec<IpAddr> {
    ips.retain(|ip| !matches!(ip, IpAddr::V6(v6) if v6.is_unicast_link_local()));
    ips.sort();
    ips.dedup();
    ips
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::{Authority, testing};
    use mdns_sd::{IntoTxtProperties, ScopedIp};
    use std::sync::Arc;
    use thermidor_model::name::HomeName;

    const ID: &str = "0123456789abcdef";
    const PORT: u16 = 7470;

    /// A new key, and the hash by which the state knows it.
    fn key() -> (Arc<CertifiedKey>, String) {
        let own = testing::own(&Authority::generate(&HomeName::new("maison").unwrap()).unwrap());
        let hash = testing::key_hash(&own);
        (own, hash)
    }

    fn ips() -> Vec<IpAddr> {
        vec!["192.168.178.20".parse().unwrap(), "fd00::20".parse().unwrap()]
    }

    fn announced(own: &CertifiedKey, ips: &[IpAddr]) -> ResolvedService {
        let announcement = Announcement { home: "maison", id: ID, member: 2, port: PORT, ips };
        announcement.service(own).unwrap().as_resolved_service()
    }

    fn unsigned() -> ResolvedService {
        let properties = [("home", "maison"), ("member", "2"), ("id", ID)];
        let info =
            ServiceInfo::new(SERVICE, "maison-2", "maison-2.local.", &ips()[..], PORT, &properties[..]);
        info.unwrap().as_resolved_service()
    }

    fn observation(is_signed: bool) -> Option<AnnouncedAddresses> {
        let addresses = ips().into_iter().map(|ip| SocketAddr::new(ip, PORT)).collect();
        Some(AnnouncedAddresses { member: 2, addresses, is_signed })
    }

    fn with_property(mut service: ResolvedService, name: &str, value: &[u8]) -> ResolvedService {
        let mut properties: Vec<TxtProperty> =
            service.get_properties().iter().filter(|p| p.key() != name).cloned().collect();
        properties.push(TxtProperty::from((name, value)));
        service.txt_properties = properties.into_txt_properties();
        service
    }

    #[test]
    fn a_signed_announcement_is_believed_also_across_a_key_rotation() {
        let (own, hash) = key();
        let service = announced(&own, &ips());
        for id in [ID, "after a rotation"] {
            assert_eq!(verify_announcement(&service, id, |_| Some(hash.clone())), observation(true), "{id}");
        }
    }

    #[test]
    fn nothing_is_believed_that_the_members_key_has_not_signed() {
        let (own, hash) = key();
        let (other, _) = key();
        let believe = |service: &ResolvedService| verify_announcement(service, ID, |_| Some(hash.clone()));
        let real = || announced(&own, &ips());
        let elsewhere: IpAddr = "192.168.178.2".parse().unwrap();

        let mut other_port = real();
        other_port.port += 1;
        let refused = [
            unsigned(),
            announced(&other, &ips()),
            other_port,
            with_property(real(), "member", b"3"),
            with_property(real(), "ips", &octets(elsewhere)),
            with_property(real(), "signature", b"nonsense"),
            with_property(real(), "key", b""),
        ];
        for service in &refused {
            assert_eq!(believe(service), None, "{service:?}");
        }

        let mut more_records = real();
        more_records.addresses.insert(ScopedIp::from(elsewhere));
        assert_eq!(believe(&more_records), observation(true));
    }

    #[test]
    fn an_unsigned_announcement_counts_only_while_its_members_key_is_unknown() {
        assert_eq!(verify_announcement(&unsigned(), ID, |_| None), observation(false));
        assert_eq!(verify_announcement(&unsigned(), "another home", |_| None), None);
    }

    #[test]
    fn a_machine_with_very_many_addresses_signs_the_first_ones() {
        let (own, hash) = key();
        let many: Vec<IpAddr> = (1..=40).map(|host: u8| IpAddr::from([10, 0, 0, host])).collect();
        let seen = verify_announcement(&announced(&own, &many), ID, |_| Some(hash.clone())).unwrap();
        assert_eq!(seen.addresses.len(), IPS_MAX);
    }
}
