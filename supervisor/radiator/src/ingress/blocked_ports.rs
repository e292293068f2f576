//! Ports of services that the ingress can't open, because another program has them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Instant;
use thermidor_host::paths::TUNNEL_PORT;
use thermidor_ingress::IngressStatus;
use thermidor_model::app_data::needs_import;
use thermidor_model::problem::{Problem, ProblemCode, ProblemSubject, Severity};
use thermidor_model::telemetry::{BlockedPort, Report};
use thermidor_model::{ServiceName, State};
use thermidor_services::recipe::publications::{PortKind, publications};

/// How many ports of a service are named: a range may have hundreds.
const NAMED_MAX: usize = 8;

/// Since when each port has kept the home's clients out.
#[derive(Default)]
pub struct BlockedPorts {
    since: BTreeMap<(PortKind, u16), Instant>,
}

impl BlockedPorts {
    /// Adds the ports that are not open here to a report; the ingress keeps trying them. A service that runs here without
    /// one of its ports is not healthy, whatever its probe finds there: that may be the other program.
    pub fn add_to(&mut self, report: &mut Report, run_dir: &Path, state: &State, now: Instant) {
        let status = IngressStatus::read(run_dir).unwrap_or_default();
        let before = std::mem::take(&mut self.since);

        for (kind, failed) in [(PortKind::Tcp, &status.failed), (PortKind::Udp, &status.failed_udp)] {
            let keeping_clients_out = in_family_of_address(failed, state);
            let ports: BTreeMap<u16, &String> = failed.iter().map(|(at, error)| (at.port(), error)).collect();
            let mut named: BTreeMap<&ServiceName, usize> = BTreeMap::new();
            for (port, error) in ports {
                let Some(service) = publisher(state, kind, port) else {
                    let here = ProblemSubject::Radiator { name: state.name_of(report.node) };
                    report.problems.extend(
                        unpublished_port_problem(state, kind, port, error).map(|problem| problem.about(here)),
                    );
                    continue;
                };

                let count = named.entry(service).or_default();
                *count += 1;
                // Until its import, the app's project serves on that port.
                if *count <= NAMED_MAX && !state.awaits_first_import(service) {
                    add_problem(report, service, port_problem(state, service, kind, port, error));
                }

                let Some(error) = keeping_clients_out.get(&port).cloned() else { continue };
                let error = if kind == PortKind::Udp { format!("over udp, {error}") } else { error };
                let since = before.get(&(kind, port)).copied().unwrap_or(now);
                self.since.insert((kind, port), since);
                let blocked_ms = now.duration_since(since).as_millis() as u64;
                if report.blocked_ports.get(service).is_none_or(|other| other.blocked_ms < blocked_ms) {
                    report.blocked_ports.insert(service.clone(), BlockedPort { port, error, blocked_ms });
                }
            }
        }

        report.problems.extend(status.clients_unseen.iter().map(|service| {
            let text = format!(
                "{service}: it sees the radiator's address in place of its clients', because its answers to them do not \
                 come back: firewall or routing rules are missing here, or it sends them through a VPN"
            );
            Problem::new(ProblemCode::ClientsUnseen, text).about(ProblemSubject::Service { name: service.to_string() })
        }));
    }
}

/// The problem of a port that a service publishes, and that is not open.
fn port_problem(state: &State, service: &ServiceName, kind: PortKind, port: u16, reason: &str) -> Problem {
    let udp = if kind == PortKind::Udp { "/udp" } else { "" };
    let awaits_import = needs_import(&state.awaited_contents(service));
    let reason = if awaits_import {
        format!("its project may have it until `thermidor import {service}` stops that")
    } else {
        reason.to_owned()
    };

    let text = format!("port {port}{udp} of {service} is not open: {reason}");
    let problem = Problem::new(ProblemCode::PortBlocked, text);
    if awaits_import {
        problem.with_hint(format!("leave the project running, and run `thermidor import {service}`"))
    } else {
        problem
    }
}

/// The ports that are not open in the family of the floating address, and why. Only they count for placement, or a
/// kernel without IPv6 would drive every service away.
fn in_family_of_address(failed: &BTreeMap<SocketAddr, String>, state: &State) -> BTreeMap<u16, String> {
    let is_ipv6 = state.spec().and_then(|spec| spec.address).is_some_and(|address| address.ip.is_ipv6());
    let failed = failed.iter().filter(|(at, _)| at.is_ipv6() == is_ipv6);
    failed.map(|(at, reason)| (at.port(), reason.clone())).collect()
}

fn publisher(state: &State, kind: PortKind, port: u16) -> Option<&ServiceName> {
    let mut services = state.spec()?.services.iter();
    let found =
        services.find(|(_, spec)| publications(spec).iter().any(|p| (p.kind, p.published) == (kind, port)));
    found.map(|(name, _)| name)
}

/// The problem of a port that is not for clients.
fn unpublished_port_problem(state: &State, kind: PortKind, port: u16, reason: &str) -> Option<Problem> {
    let has_it = |name: &&ServiceName| {
        state
            .declared_app(name)
            .is_some_and(|app| app.loopback_ports.iter().any(|(_, it)| it.published == port))
    };
    if let Some(app) = state.services.keys().find(has_it)
        && kind == PortKind::Tcp
    {
        let text = format!(
            "port {port} of {app} is not open on 127.0.0.1: {reason}; the app's `ports: {{ {port}: none }}` leaves it out"
        );
        // Most apps work without it.
        return Some(Problem {
            severity: Severity::Notice,
            meaning: Some("Only programs on this radiator are affected.".into()),
            ..Problem::new(ProblemCode::PortBlocked, text)
        });
    }

    let purpose = match kind {
        PortKind::Udp => return None,
        _ if port == TUNNEL_PORT => "other radiators forward connections".to_owned(),
        _ => format!("the web server reaches {}", publisher(state, PortKind::Inner, port)?),
    };
    let text = format!("port {port}, over which {purpose}, is not open: {reason}");
    Some(Problem::new(ProblemCode::PortBlocked, text))
}

fn add_problem(report: &mut Report, service: &ServiceName, problem: Problem) {
    if let Some(instance) = report.instances.get_mut(service).filter(|instance| instance.running) {
        instance.healthy = Some(false);
        instance.detail = problem.text.clone();
    }
    report.problems.push(problem.about(service));
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use thermidor_ingress::STATUS_FILE;
    use thermidor_model::spec::{AppPort, PortSpec};
    use thermidor_model::testing::{
        app_with_contents, declare, done, home_spec, home_with_app, joined, mail,
    };

    const PORT: u16 = 2525;

    /// The report of a radiator that runs mail, while its ingress can't listen on these addresses.
    fn reported(ports: &mut BlockedPorts, failed: &[&str], now: Instant) -> Report {
        let dir = tempfile::tempdir().unwrap();
        let mut spec = home_spec(1);
        let published = PortSpec { published: PORT, target: 25, proxy_protocol: false };
        spec.services.get_mut(&mail()).unwrap().ports = vec![published];
        let mut state = joined(1);
        let declared = declare(&state, spec);
        done(&mut state, declared);

        if !failed.is_empty() {
            let reason = "exim4 (process 812) uses it".to_string();
            let failed = failed.iter().map(|ip| (format!("{ip}:{PORT}").parse().unwrap(), reason.clone()));
            let status = IngressStatus { failed: failed.collect(), ..IngressStatus::default() };
            std::fs::write(dir.path().join(STATUS_FILE), serde_json::to_vec(&status).unwrap()).unwrap();
        }

        let instance = serde_json::json!({ "epoch": 1, "running": true, "healthy": true, "ended_count": 0, "detail": "" });
        let report = serde_json::json!({
            "node": 1, "power_w": 0.0, "service_w": {}, "memory_free_bytes": 0, "cores": 1, "images": {},
            "instances": { "mail": instance }, "replicas": {},
        });
        let mut report: Report = serde_json::from_value(report).unwrap();
        ports.add_to(&mut report, dir.path(), &state, now);
        report
    }

    #[test]
    fn a_port_that_another_program_has_is_a_trouble_of_the_service() {
        let mut ports = BlockedPorts::default();
        let now = Instant::now();
        assert!(reported(&mut ports, &[], now).problems.is_empty(), "no ingress has run");
        let report = reported(&mut ports, &["0.0.0.0", "[::]"], now);
        assert_eq!(
            thermidor_model::problem::sentences_of(&report.problems),
            [format!("port {PORT} of mail is not open: exim4 (process 812) uses it")]
        );
        assert_eq!(report.instances[&mail()].healthy, Some(false));
    }

    #[test]
    fn a_taken_loopback_port_needs_nobody() {
        let mut app = app_with_contents(&[]);
        app.loopback_ports.push(("web".into(), AppPort { published: 5432, target: 5432, udp: false }));
        let mut state = joined(1);
        let declared = declare(&state, home_with_app("wiki", app));
        done(&mut state, declared);

        assert_eq!(publisher(&state, PortKind::Tcp, 5432), None, "it must not move the app");
        let problem =
            |port| unpublished_port_problem(&state, PortKind::Tcp, port, "postgres uses it").unwrap();
        assert!(!problem(5432).needs_a_person());
        assert!(problem(TUNNEL_PORT).needs_a_person());
    }

    #[test]
    fn the_leader_is_told_how_long_a_port_has_been_blocked_without_a_break() {
        let mut ports = BlockedPorts::default();
        let began = Instant::now();
        let mut blocked_ms = |failed: &[&str], after_s: u64| {
            let report = reported(&mut ports, failed, began + Duration::from_secs(after_s));
            report.blocked_ports.get(&mail()).map(|blocked| blocked.blocked_ms)
        };
        assert_eq!(blocked_ms(&["0.0.0.0"], 0), Some(0));
        assert_eq!(blocked_ms(&["0.0.0.0"], 4), Some(4_000));
        assert_eq!(blocked_ms(&["[::]"], 5), None, "the home's clients come over IPv4");
        assert_eq!(blocked_ms(&["0.0.0.0"], 6), Some(0));
    }
}
