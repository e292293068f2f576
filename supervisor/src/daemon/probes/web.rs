//! The probe of the web server: every site must show a certificate that is renewed in time.

use futures::StreamExt;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use thermidor_host::clock::unix_ms;
use thermidor_host::slowness;
use thermidor_model::site_dns::certificate_secret;
use thermidor_model::spec::{MailSiteRole, WebSpec};
use thermidor_model::{ServiceName, State};
use thermidor_services::docker::Engine;
use thermidor_services::probe::{Leg, ProbeOutcome, web};

/// How long one handshake may take.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(15);

/// How many lines of the log are searched for the reason of a failure.
const LOG_LINES: usize = 1000;

pub(super) async fn probe(
    engine: &Engine,
    state: &State,
    server: &ServiceName,
    settings: &WebSpec,
    address: SocketAddr,
) -> ProbeOutcome {
    let began = Instant::now();
    let names: Vec<String> =
        state.spec().into_iter().flat_map(|home| home.web_names()).map(|(_, name)| name).collect();
    let mail_sites = state.spec().map(|home| home.mail_sites()).unwrap_or_default();
    let role = |name: &str| mail_sites.iter().find(|site| site.name == name).map(|site| site.role);

    let mut faults: Vec<(String, String)> = Vec::new();
    for name in names {
        match web::certificate(address, &name, slowness::stretched_less(HANDSHAKE_TIMEOUT)).await {
            // Mail works without these names, and they may never get their records.
            Ok(None) if role(&name).is_some_and(|role| role != MailSiteRole::Host) => {}
            // The daemon obtains and renews these itself, and reports its own failures.
            Ok(shown) if settings.closed_names.contains(&name) => {
                if shown.is_none() && state.secrets.contains_key(&certificate_secret(&name)) {
                    faults.push((name, web::NO_CERTIFICATE.into()));
                }
            }
            Ok(shown) => faults.extend(web::fault(shown.as_ref(), unix_ms()).map(|fault| (name, fault))),
            Err(e) => return ProbeOutcome::of(vec![], Some(format!("{name}: {e}"))),
        }
    }
    let legs = vec![Leg { name: "certificates", duration: began.elapsed() }];

    let log = if faults.is_empty() { Vec::new() } else { read_log(engine, server).await };
    // Mail is set up before its name is in the DNS, so that alone is no fault.
    faults.retain(|(name, fault)| {
        let is_unknown =
            || web::last_failure(&log, name).is_some_and(|reason| reason.starts_with(web::NOT_IN_DNS));
        let may_wait =
            role(name).is_some_and(|role| role != MailSiteRole::Host || fault == web::NO_CERTIFICATE);
        !(may_wait && is_unknown())
    });

    let describe = |(name, fault): &(String, String)| {
        let advice = if settings.is_signed_at_home(name) || settings.closed_names.contains(name) {
            format!("see `thermidor logs {server}`")
        } else {
            "the internet must reach the home under this name, see `thermidor web`".to_owned()
        };
        format!("{name} {fault}: {}", web::last_failure(&log, name).unwrap_or(advice))
    };
    let problems: Vec<String> = faults.iter().map(describe).collect();
    ProbeOutcome::of(legs, (!problems.is_empty()).then(|| problems.join("; ")))
}

/// Returns as much of the log as can be read. A fault is reported even without its reason.
async fn read_log(engine: &Engine, server: &ServiceName) -> Vec<String> {
    match engine.logs(server, false, Some(LOG_LINES)).await {
        Ok(lines) => lines.collect::<Vec<_>>().await.into_iter().flatten().map(|line| line.text).collect(),
        Err(e) => {
            tracing::debug!(%server, "can't read its log: {e}");
            Vec::new()
        }
    }
}
