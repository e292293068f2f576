//! The routing rules that hand a part's replies to the ingress, although they are addressed to a client.

use crate::floating_address::Netlink;
use rtnetlink::RouteMessageBuilder;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::route::{RouteMessage, RouteProtocol, RouteScope, RouteType};
use rtnetlink::packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr};

/// The mark of sockets that have a client's address, and of their replies. It has none of the bits on which Podman,
/// Tailscale or Kubernetes masquerade.
pub const CLIENT_MARK: u32 = 0x7400_0000;

pub(super) const ROUTE_TABLE: u32 = 7470;
/// The rules come before those of Tailscale and wg-quick.
pub(super) const RULE_PRIORITY: u32 = 5100;

const MAIN_TABLE: u32 = 254;
const LOOPBACK_INDEX: u32 = 1;

pub(super) fn has_ipv6() -> bool {
    std::fs::read_to_string("/proc/sys/net/ipv6/conf/lo/disable_ipv6").is_ok_and(|off| off.trim() == "0")
}

/// Builds a rule that claims to be the kernel's, because systemd-networkd removes the other rules of other programs.
pub(super) fn rule(
    family: AddressFamily,
    priority: u32,
    table: u32,
    selectors: Vec<RuleAttribute>,
) -> RuleMessage {
    let mut rule = RuleMessage::default();
    rule.header.family = family;
    rule.header.action = RuleAction::ToTable;
    rule.attributes = selectors;
    rule.attributes.extend([
        RuleAttribute::Priority(priority),
        RuleAttribute::Table(table),
        RuleAttribute::Protocol(RouteProtocol::Kernel),
    ]);
    rule
}

/// Adds a rule unless it is there.
pub(super) async fn add_rule(netlink: &Netlink, rule: RuleMessage) -> io::Result<()> {
    ignore_errno(netlink.handle().rule().add(rule).execute().await, libc::EEXIST)
}

/// `harmless` is the error that says that there was nothing to do.
fn ignore_errno(response: Result<(), rtnetlink::Error>, harmless: i32) -> io::Result<()> {
    match response {
        Err(rtnetlink::Error::NetlinkError(e)) if e.code.abs() == harmless => Ok(()),
        response => response.map_err(io::Error::other),
    }
}

fn local_default_route<T>(route: RouteMessageBuilder<T>) -> RouteMessage {
    let route = route.kind(RouteType::Local).scope(RouteScope::Host);
    route.output_interface(LOOPBACK_INDEX).table_id(ROUTE_TABLE).build()
}

/// For each family the route and its rules. The first rule keeps what the ingress sends, and the kernel's check of a
/// reply's source, away from the second.
fn wanted_routes() -> Vec<(RouteMessage, [RuleMessage; 2])> {
    let mut routes = vec![local_default_route(RouteMessageBuilder::<Ipv4Addr>::new_static())];
    if has_ipv6() {
        routes.push(local_default_route(RouteMessageBuilder::<Ipv6Addr>::new_static()));
    }

    let with_rules = |route: RouteMessage| {
        let family = route.header.address_family;
        let marked = RuleAttribute::FwMark(CLIENT_MARK);
        let own = vec![marked.clone(), RuleAttribute::IifName("lo".into())];
        let sent = rule(family, RULE_PRIORITY, MAIN_TABLE, own);
        (route, [sent, rule(family, RULE_PRIORITY + 1, ROUTE_TABLE, vec![marked])])
    };
    routes.into_iter().map(with_rules).collect()
}

/// Adds the routes and rules that are missing.
pub(super) async fn ensure() -> io::Result<()> {
    let netlink = Netlink::open()?;
    for (route, rules) in wanted_routes() {
        ignore_errno(netlink.handle().route().add(route).execute().await, libc::EEXIST)?;
        for rule in rules {
            add_rule(&netlink, rule).await?;
        }
    }
    Ok(())
}

/// Removes the routes and rules that are there.
pub(super) async fn remove() -> io::Result<()> {
    let netlink = Netlink::open()?;
    for (route, rules) in wanted_routes() {
        match netlink.handle().route().del(route).execute().await {
            // The route is added first, so there are no rules either. The kernel may not even have any.
            Err(rtnetlink::Error::NetlinkError(e)) if e.code.abs() == libc::ESRCH => continue,
            removed => removed.map_err(io::Error::other)?,
        }
        for rule in rules {
            ignore_errno(netlink.handle().rule().del(rule).execute().await, libc::ENOENT)?;
        }
    }
    Ok(())
}
