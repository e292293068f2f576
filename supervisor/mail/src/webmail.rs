//! Asks webmail whether it answers. If it does not, that is a problem to report, but no reason to restart or move mail.

use super::daemon_parts::MailParts;
use super::turns::next_turn;
use anyhow::Context as _;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use thermidor_host::ticks::tick;
use thermidor_model::spec::mail_sites::WEBMAIL_PORT;
use thermidor_model::{Problem, ProblemCode, ServiceName};
use thermidor_services::probe;
use tokio::net::TcpStream;

const LOOK_EVERY: Duration = Duration::from_secs(60);
/// After a failure.
const LOOK_AGAIN_EVERY: Duration = Duration::from_secs(10);
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// So many failures in a row may be a start.
const FAILURES_EXCUSED: u32 = 5;

pub(super) async fn run(parts: &MailParts) {
    let mut failures = BTreeMap::<ServiceName, u32>::new();
    loop {
        if failures.is_empty() {
            next_turn(parts, LOOK_EVERY, |_, _, settings| settings.features.webmail).await;
        } else {
            // Also if webmail was turned off or has moved, so that its problem ends.
            tick(LOOK_AGAIN_EVERY).await;
        }
        let before = std::mem::take(&mut failures);
        let mut problems = Vec::new();
        for (service, address) in running_here(parts) {
            let Err(why) = ask(address).await else { continue };
            let count = before.get(&service).map_or(1, |count| count + 1);
            if count > FAILURES_EXCUSED {
                let problem = Problem::new(
                    ProblemCode::Webmail,
                    format!("{service}: webmail does not answer: {why:#}"),
                );
                problems.push(problem.about(&service).with_hint(format!("read `thermidor logs {service}`")));
            }
            failures.insert(service, count);
        }
        parts.shared.lock().set_problems(ProblemCode::Webmail, problems);
    }
}

fn running_here(parts: &MailParts) -> Vec<(ServiceName, SocketAddr)> {
    let state = parts.node.state().borrow();
    let found = parts.shared.lock();
    let mut all = Vec::new();
    for (service, _) in state.mail_services().filter(|(_, settings)| settings.features.webmail) {
        let ip = found.backend(service).filter(|_| !found.services.of(service).is_paused());
        all.extend(ip.map(|ip| (service.clone(), SocketAddr::new(ip, WEBMAIL_PORT))));
    }
    all
}

async fn ask(address: SocketAddr) -> anyhow::Result<()> {
    let asked = async {
        probe::page(TcpStream::connect(address).await?, &address, "/health").await?;
        anyhow::Ok(())
    };
    tokio::time::timeout(ANSWER_MAX, asked).await.ok().context("the request has timed out")?
}
