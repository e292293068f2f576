//! Imports of old mailboxes: the commands, and the task that has the active radiator carry them out.

mod advice;
mod job;
mod logins;
mod requests;

pub(super) use requests::answer;

use super::daemon_parts::MailParts;
use std::collections::{BTreeMap, BTreeSet};
use thermidor_api::mail::imports::import_title;
use thermidor_model::mail::imports::ImportJob;
use thermidor_model::{NodeId, ServiceName, State};
use tokio::task::{AbortHandle, JoinSet};
use tracing::error;

/// The running imports of an account. They take turns, so that two never bring the same message at once.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct AccountImports {
    service: ServiceName,
    epoch: u64,
    jobs: Vec<u32>,
}

fn title(job: &ImportJob) -> String {
    import_title(&job.source.user, &job.source.host, &job.account)
}

fn wanted(state: &State, me: NodeId) -> BTreeSet<AccountImports> {
    let mut wanted = BTreeSet::new();
    for (service, records) in &state.mail {
        let Some(placed) = state.services.get(service).filter(|placed| placed.active == Some(me)) else {
            continue;
        };
        let mut accounts: BTreeMap<&str, Vec<u32>> = BTreeMap::new();
        for job in records.imports.running() {
            accounts.entry(&job.account).or_default().push(job.id);
        }
        let of_account = |jobs| AccountImports { service: service.clone(), epoch: placed.epoch, jobs };
        wanted.extend(accounts.into_values().map(of_account));
    }
    wanted
}

pub(super) async fn run(parts: &MailParts) {
    let mut states = parts.node.state();
    let mut tasks = JoinSet::new();
    let mut running = BTreeMap::<AccountImports, AbortHandle>::new();
    loop {
        let wanted = wanted(&states.borrow_and_update(), parts.node.id());
        running.retain(|imports, task| {
            if !wanted.contains(imports) {
                task.abort();
            }
            wanted.contains(imports)
        });
        for imports in wanted {
            running.entry(imports).or_insert_with_key(|imports| {
                tasks.spawn(job::take_turns(parts.clone(), imports.service.clone(), imports.jobs.clone()))
            });
        }
        tokio::select! {
            Ok(()) = states.changed() => {}
            Some(ended) = tasks.join_next() => {
                if let Some(e) = ended.err().filter(|e| e.is_panic()) {
                    error!("an import has failed, and rests until the service moves: {e}");
                }
            }
            // The daemon is ending.
            else => std::future::pending::<()>().await,
        }
    }
}
