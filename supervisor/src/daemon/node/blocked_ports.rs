//! Ports of services that the ingress can't open, because another program has them.

use crate::paths::TUNNEL_PORT;
use std::path::Path;
use thermidor_model::telemetry::Report;
use thermidor_model::{ServiceName, State};
use thermidor_services::ingress::IngressStatus;
use thermidor_services::recipe;

/// Adds the ports that are not open here to a report. A service that runs here without one of its ports is not healthy,
/// whatever its probe finds there: that may be the other program.
pub fn add_to(report: &mut Report, run_dir: &Path, state: &State) {
    for (service, words) in problems(run_dir, state) {
        let instance = service.and_then(|name| report.instances.get_mut(name));
        if let Some(instance) = instance.filter(|instance| instance.running) {
            (instance.healthy, instance.detail) = (Some(false), words.clone());
        }
        report.troubles.push(words);
    }
}

/// Each port that is not open here: its service, and for people what is in its way. The ingress keeps trying.
fn problems<'a>(run_dir: &Path, state: &'a State) -> Vec<(Option<&'a ServiceName>, String)> {
    let Some(status) = IngressStatus::read(run_dir) else { return vec![] };
    let services = || state.spec().into_iter().flat_map(|spec| &spec.services);
    let publishes = |port| {
        let publisher = services().find(|(_, spec)| recipe::ports(spec).iter().any(|p| p.published == port));
        publisher.map(|(name, _)| name)
    };
    let words = |(port, why): (u16, String)| match publishes(port) {
        Some(service) => Some((Some(service), format!("port {port} of {service} is not open: {why}"))),
        None if port == TUNNEL_PORT => Some((
            None,
            format!("port {port}, over which other radiators forward connections, is not open: {why}"),
        )),
        None => None,
    };
    status.failed_ports().into_iter().filter_map(words).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::spec::PortSpec;
    use thermidor_model::testing::{declare, done, home_spec, joined, mail};
    use thermidor_services::ingress::STATUS_FILE;

    #[test]
    fn a_port_that_another_program_has_is_a_trouble_of_the_service() {
        let dir = tempfile::tempdir().unwrap();
        let mut spec = home_spec(1);
        let port = 2525;
        let published = PortSpec { published: port, target: 25, proxy_protocol: false };
        spec.services.get_mut(&mail()).unwrap().ports = vec![published];
        let mut state = joined(1);
        let declared = declare(&state, spec);
        done(&mut state, declared);
        assert!(problems(dir.path(), &state).is_empty(), "no ingress has run");
        let why = "exim4 (process 812) uses it".to_string();
        let failed = ["0.0.0.0", "[::]"].map(|ip| (format!("{ip}:{port}").parse().unwrap(), why.clone()));
        let status = IngressStatus { failed: failed.into(), ..IngressStatus::default() };
        std::fs::write(dir.path().join(STATUS_FILE), serde_json::to_vec(&status).unwrap()).unwrap();
        let instance = serde_json::json!({ "epoch": 1, "running": true, "healthy": true, "ended_count": 0, "detail": "" });
        let report = serde_json::json!({
            "node": 1, "power_w": 0.0, "service_w": {}, "memory_free_bytes": 0, "cores": 1, "images": {},
            "instances": { "mail": instance }, "replicas": {}, "troubles": [],
        });
        let mut report: Report = serde_json::from_value(report).unwrap();
        add_to(&mut report, dir.path(), &state);
        assert_eq!(
            report.troubles,
            [format!("port {port} of mail is not open: exim4 (process 812) uses it")]
        );
        assert_eq!(report.instances[&mail()].healthy, Some(false));
    }
}
