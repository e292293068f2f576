//! `router: forward`: the radiator that has the floating address keeps the router's forwards to it. A router lets only
//! that address ask for them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::time::{Duration, Instant};
use thermidor_dns::DnsError;
use thermidor_dns::public_address::is_private;
use thermidor_dns::router::{Forward, ForwardKeeper, ForwardOutcome};
use thermidor_model::spec::{HomeSpec, RecipeSpec};
use thermidor_model::{NodeId, Problem, ProblemCode, State};
use thermidor_radiator::observed::SharedObserved;
use thermidor_raft::{Node, StateWatch};
use thermidor_services::recipe::publications::{PortKind, publications};
use thermidor_worker::{Stopped, Worker};
use tracing::warn;

/// How often to check whether the guard has added the floating address.
const ADDRESS_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// What the holder of the floating address has to keep.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ForwardDuty {
    to: Ipv4Addr,
    forwards: BTreeSet<Forward>,
}

/// Keeps the router's forwards while this radiator holds the floating address.
pub struct RouterForwarder {
    node: Node,
    shared: SharedObserved,
    states: StateWatch,
    /// The duty in the last round.
    duty: Option<ForwardDuty>,
    /// The keeper, and the address that it forwards to.
    keeper: Option<(Ipv4Addr, ForwardKeeper)>,
    /// The time until the next round, unless the duty changes. `None` if only such a change begins one.
    delay: Option<Duration>,
}

impl RouterForwarder {
    pub fn new(node: Node, shared: SharedObserved) -> Self {
        Self { states: node.state(), node, shared, duty: None, keeper: None, delay: None }
    }
}

impl Worker for RouterForwarder {
    fn name(&self) -> &'static str {
        "router-forwards"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let state = self.states.borrow();
        self.duty = duty(&state, self.node.id());

        let address = self.duty.as_ref().map(|duty| duty.to);
        if let Some((to, keeper)) = self.keeper.take_if(|(to, _)| address != Some(*to)) {
            // After a move the next holder needs the same forwards.
            if floating_ipv4(&state) != Some(to) {
                remove_all(keeper, to).await;
            }
        }

        let (problem, delay) = match &self.duty {
            Some(ForwardDuty { to, forwards }) => {
                let (_, keeper) = self.keeper.get_or_insert_with(|| (*to, ForwardKeeper::new(*to)));
                keep_forwards(keeper, *to, forwards).await
            }
            None => (None, None),
        };
        self.delay = delay;
        self.shared.lock().set_problems(ProblemCode::RouterForwards, Vec::from_iter(problem));
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        tokio::select! {
            changed = self.states.wait_for(|state| duty(state, self.node.id()) != self.duty) => drop(changed?),
            () = tokio::time::sleep(self.delay.unwrap_or(Duration::MAX)) => {}
        }
        Ok(())
    }
}

/// Renews the wanted forwards. Returns what is wrong, and the time until the next round if one is needed.
async fn keep_forwards(
    keeper: &mut ForwardKeeper,
    to: Ipv4Addr,
    wanted: &BTreeSet<Forward>,
) -> (Option<Problem>, Option<Duration>) {
    if wanted.is_empty() && keeper.is_idle() {
        return (None, None);
    }

    // An address that stays away is reported by the guard.
    if UdpSocket::bind((to, 0)).is_err_and(|e| e.kind() == std::io::ErrorKind::AddrNotAvailable) {
        return (None, Some(ADDRESS_POLL_INTERVAL));
    }

    let outcome = keeper.keep(wanted, Instant::now()).await;
    (problem(to, wanted, outcome), Some(keeper.next_delay(Instant::now())))
}

/// Removes the forwards to a former floating address. That works only while this machine still has the address.
async fn remove_all(mut keeper: ForwardKeeper, to: Ipv4Addr) {
    if keeper.is_idle() {
        return;
    }

    let reason = match keeper.keep(&BTreeSet::new(), Instant::now()).await {
        Ok(outcome) if outcome.remaining.is_empty() => return,
        Ok(outcome) => with_reasons(&outcome.remaining),
        Err(reason) => reason.to_string(),
    };
    warn!("the router's forwards to the former address {to} stay until their leases end: {reason}");
}

fn floating_ipv4(state: &State) -> Option<Ipv4Addr> {
    match state.spec()?.address?.ip {
        IpAddr::V4(ip) => Some(ip),
        IpAddr::V6(_) => None,
    }
}

fn duty(state: &State, node: NodeId) -> Option<ForwardDuty> {
    let to = floating_ipv4(state)?;
    if state.address.holder != Some(node) {
        return None;
    }
    Some(ForwardDuty { to, forwards: wanted_forwards(state.spec()?) })
}

/// Returns the ports of mail and vault, and those of the web server if it has a site for the internet.
fn wanted_forwards(spec: &HomeSpec) -> BTreeSet<Forward> {
    if !spec.router_forwards {
        return BTreeSet::new();
    }

    let mut by_outer_port = BTreeMap::new();
    for service in spec.services.values() {
        let is_web = match &service.recipe {
            Some(RecipeSpec::Mail(_) | RecipeSpec::Vault(_)) => false,
            Some(RecipeSpec::Web(_)) if spec.has_public_site() => true,
            _ => continue,
        };

        for port in publications(service).into_iter().filter(|port| port.kind != PortKind::Inner) {
            // Browsers and certificate authorities come to 80 and 443, wherever the web server is published.
            let outer = if is_web { port.target } else { port.published };
            let udp = port.kind == PortKind::Udp;
            by_outer_port.entry((outer, udp)).or_insert(Forward { outer, inner: port.published, udp });
        }
    }
    by_outer_port.into_values().collect()
}

fn problem(
    to: Ipv4Addr,
    wanted: &BTreeSet<Forward>,
    outcome: Result<ForwardOutcome, DnsError>,
) -> Option<Problem> {
    let advised = |text, hint: &str| Some(Problem::new(ProblemCode::RouterForwards, text).advise(". ", hint));
    let removal_hint =
        "Most routers end a forward within an hour; to be sure, remove it in the router's settings";
    let gateway_hint = "let a friend with a public address pass connections on, with `gateway:` in home.yaml";
    let manual_hint =
        format!("or forward the ports to {to} by hand and remove `router: forward` from home.yaml");

    let outcome = match outcome {
        Ok(outcome) => outcome,
        Err(reason) if wanted.is_empty() => {
            return advised(
                format!("can't ask the router to remove its forwards to {to} ({reason})"),
                removal_hint,
            );
        }
        Err(reason) => {
            let text = format!("can't ask the router to forward {} ({reason})", ports(wanted));
            return advised(
                text,
                &format!("Switch on NAT-PMP or UPnP in the router's settings, {manual_hint}"),
            );
        }
    };

    match outcome.outer {
        Some(outer) if is_private(outer) && !wanted.is_empty() => advised(
            format!(
                "the router's outer address {outer} is behind another NAT, so its forwards don't reach the internet"
            ),
            &format!("Ask the provider for a public IPv4 address, or {gateway_hint}"),
        ),
        None if !wanted.is_empty() => advised(
            "the router has no public address, so its forwards don't reach the internet".into(),
            &format!("If its line is up, it is behind another NAT: {gateway_hint}"),
        ),
        _ if !outcome.refused.is_empty() => advised(
            format!("the router refuses to forward {}", with_reasons(&outcome.refused)),
            &format!("Allow that in the router's settings for NAT-PMP or UPnP, {manual_hint}"),
        ),
        _ if !outcome.remaining.is_empty() => advised(
            format!("the router refuses to stop forwarding {}", with_reasons(&outcome.remaining)),
            removal_hint,
        ),
        _ => None,
    }
}

fn ports(forwards: &BTreeSet<Forward>) -> String {
    let list: Vec<String> = forwards.iter().map(Forward::to_string).collect();
    format!("{} {}", if list.len() == 1 { "port" } else { "ports" }, list.join(", "))
}

/// Formats forwards as in `ports 25, 443 (a reason) and port 80 (another)`.
fn with_reasons(forwards: &BTreeMap<Forward, DnsError>) -> String {
    let mut by_reason: BTreeMap<String, BTreeSet<Forward>> = BTreeMap::new();
    for (forward, reason) in forwards {
        by_reason.entry(reason.to_string()).or_default().insert(*forward);
    }

    by_reason
        .iter()
        .map(|(reason, forwards)| format!("{} ({reason})", ports(forwards)))
        .collect::<Vec<_>>()
        .join(" and ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn forwards(top: &str, site: &str) -> Vec<String> {
        let text = format!(
            "home: maison\naddress: 10.0.0.50/24\n{top}\nradiators: {{ salon: {{ heats: room, power: 35 }} }}\n\
             services:\n  wiki: {{ image: wiki, ports: [ \"8080:80\" ], web: {{ name: {site}, port: 80 }} }}\n  \
             web: {{ recipe: web, ports: [ \"81:80\", \"444:443\" ] }}\n  \
             mail: {{ recipe: mail, settings: {{ domain: example.org }}, volumes: [ \"mail:/srv/mail\" ] }}\n  \
             vault: {{ recipe: vault, settings: {{ lend: 1m }}, volumes: [ \"vault:/srv/vault\" ] }}\n\
             volumes: {{ mail: {{ size: 1g }}, vault: {{ size: 1g }} }}\n"
        );
        let (spec, _) =
            thermidor_yaml::parse(&text, "home.yaml", &BTreeMap::new(), &thermidor_yaml::no_files).unwrap();
        wanted_forwards(&spec).iter().map(|forward| format!("{forward} to {}", forward.inner)).collect()
    }

    #[test]
    fn only_mail_the_vault_and_a_web_server_with_public_sites_are_opened() {
        assert_eq!(forwards("", "wiki.example.org"), [""; 0]);
        let same = [25, 465, 587, 993, 7746].map(|port| format!("{port} to {port}"));
        assert_eq!(forwards("router: forward", "wiki.lan"), same);
        let mut with_web = forwards("router: forward", "wiki.example.org");
        with_web.retain(|forward| !same.contains(forward));
        assert_eq!(with_web, ["80 to 81", "443 to 444", "443/udp to 444"]);
    }

    #[test]
    fn a_router_that_tells_a_private_address_is_reported_although_it_forwards() {
        let wanted = [Forward { outer: 25, inner: 25, udp: false }].into();
        let message = |outer: [u8; 4]| {
            let outcome = ForwardOutcome { outer: Some(outer.into()), ..ForwardOutcome::default() };
            problem([10, 0, 0, 50].into(), &wanted, Ok(outcome)).map(|problem| problem.to_string())
        };
        assert_eq!(message([192, 0, 2, 1]), None);
        let message = message([100, 64, 0, 2]).unwrap();
        assert!(
            message.contains("100.64.0.2 is behind another NAT") && message.contains("`gateway:`"),
            "{message}"
        );
    }
}
