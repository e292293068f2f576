//! Imports of old mailboxes: the commands, and the worker that has the active radiator carry them out.

mod advice;
mod job;
mod logins;
mod requests;

pub(super) use requests::handle;

use super::daemon_parts::MailParts;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use thermidor_api::mail::imports::import_title;
use thermidor_model::mail::imports::ImportJob;
use thermidor_model::{NodeId, ServiceName, State};
use thermidor_raft::StateWatch;
use thermidor_worker::{Stopped, Worker};
use tokio::task::{AbortHandle, JoinSet};
use tracing::{Instrument as _, error};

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

/// The imports that this radiator is to run.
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

/// Keeps one task for each account that has running imports on this radiator.
pub(super) struct ImportRunner {
    parts: MailParts,
    states: StateWatch,
    tasks: JoinSet<()>,
    running: BTreeMap<AccountImports, AbortHandle>,
}

impl ImportRunner {
    pub fn new(parts: MailParts) -> Self {
        Self { states: parts.node.state(), parts, tasks: JoinSet::new(), running: BTreeMap::new() }
    }
}

impl Worker for ImportRunner {
    fn name(&self) -> &'static str {
        "mail-imports"
    }

    fn interval(&self) -> Option<Duration> {
        None
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let wanted = wanted(&self.states.borrow_and_update(), self.parts.node.id());
        self.running.retain(|imports, task| {
            let is_wanted = wanted.contains(imports);
            if !is_wanted {
                task.abort();
            }
            is_wanted
        });

        for imports in wanted {
            self.running.entry(imports).or_insert_with_key(|imports| {
                let task = job::take_turns(self.parts.clone(), imports.service.clone(), imports.jobs.clone());
                self.tasks.spawn(task.in_current_span())
            });
        }
        Ok(())
    }

    async fn wait_for_work(&mut self) -> Result<(), Stopped> {
        tokio::select! {
            changed = self.states.changed() => changed?,
            Some(ended) = self.tasks.join_next() => {
                if let Some(e) = ended.err().filter(|e| e.is_panic()) {
                    error!("an import has failed, and rests until the service moves: {e}");
                }
            }
        }
        Ok(())
    }
}
