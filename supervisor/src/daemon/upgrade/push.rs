//! Sends the home's package to a member that was off during the upgrade. Its switcher then follows the others.

use super::{Upgrades, send};
use anyhow::{Result, ensure};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use thermidor_api::TypedRequest;
use thermidor_api::upgrade::{Inspect, Install, Receive, UpgradeStep};
use thermidor_machine::upgrade::dpkg::{self, PackageFile};
use thermidor_machine::upgrade::{record, staging};
use thermidor_model::NodeId;
use thermidor_radiator::leader::Leader;
use thermidor_radiator::notify::notifier::speaks_for_home;
use thermidor_worker::Worker;
use tokio::task::spawn_blocking;
use tracing::{info, warn};

/// The interval is short, because an older member reports an outage after two minutes without a leader.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// How long a member is left alone after it got the package, and after an attempt that has failed.
const SENT_DELAY: Duration = Duration::from_secs(600);
const RETRY_DELAY: Duration = Duration::from_secs(30);

/// Sends the package to members with an older version. It acts only on the radiator that speaks for the home.
pub struct PackagePusher {
    upgrades: Upgrades,
    leader: Leader,
    next_attempts: BTreeMap<NodeId, Instant>,
}

impl PackagePusher {
    pub fn new(upgrades: Upgrades, leader: Leader) -> Self {
        Self { upgrades, leader, next_attempts: BTreeMap::new() }
    }

    async fn push_if_due(&mut self, member: NodeId) {
        if self.next_attempts.get(&member).is_some_and(|at| Instant::now() < *at) {
            return;
        }

        let name = self.upgrades.node.state().borrow().name_of(member);
        let delay = match self.upgrades.push(member).await {
            Ok(false) => return,
            Ok(true) => {
                info!("{name} runs an older version, and was sent the package");
                SENT_DELAY
            }
            Err(e) => {
                warn!("{name} runs an older version, and can't be upgraded from here: {e:#}");
                // Most causes of a failure last long, so only the first attempt is repeated soon.
                if self.next_attempts.contains_key(&member) { SENT_DELAY } else { RETRY_DELAY }
            }
        };
        self.next_attempts.insert(member, Instant::now() + delay);
    }
}

impl Worker for PackagePusher {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "upgrade-push"
    }

    fn interval(&self) -> Option<Duration> {
        Some(CHECK_INTERVAL)
    }

    async fn work(&mut self) -> Result<()> {
        let node = &self.upgrades.node;
        if !speaks_for_home(node, &self.leader).await {
            return Ok(());
        }

        let is_leader = node.leadership().borrow().is_me;
        let older = if is_leader {
            node.older_members()
        } else {
            self.leader.query_view().await.map(|it| it.older).unwrap_or_default()
        };
        for member in older {
            self.push_if_due(member).await;
        }
        Ok(())
    }
}

impl Upgrades {
    async fn request<A: TypedRequest<Table = UpgradeStep>>(
        &self,
        member: NodeId,
        step: A,
    ) -> Result<A::Response> {
        Ok(send(&self.node, member, step.into_table()).await?.decode::<A>()?)
    }

    /// Sends the package to a member if it needs it, and returns whether it did.
    async fn push(&self, member: NodeId) -> Result<bool> {
        let this = self.clone();
        let own = spawn_blocking(move || this.inspect()).await??;
        let theirs = self.request(member, Inspect).await?;

        let is_following = theirs.progress().zip(own.running.as_ref()).is_some_and(|(progress, running)| {
            progress.release.matches(running) && !progress.phase.is_over()
        });
        // The switcher here keeps the package when it ends.
        let is_switching = own.switch.is_some_and(|switch| switch.phase.is_under_way());
        if is_following || is_switching || theirs.is_installing() {
            return Ok(false);
        }

        let version = own.running.and_then(|running| running.package);
        let (Some(version), Some(here), Some(there)) = (version, own.package, theirs.package) else {
            anyhow::bail!("one of the two does not have Thermidor from the package");
        };
        ensure!(!there.held, "`apt-mark hold` keeps its version");
        ensure!(there.architecture == here.architecture, "it needs the package for {}", there.architecture);

        let file = record::running_package(&self.paths);
        let package = spawn_blocking(move || {
            if let Some(kept) = PackageFile::read(&file).ok().filter(|kept| kept.version == version) {
                return Ok(kept);
            }
            ensure!(here.version == version, "this radiator no longer has the package of version {version}");
            dpkg::repack(&file)?;
            PackageFile::read(&file)
        });
        self.send_package(member, &package.await??).await?;
        Ok(true)
    }

    async fn send_package(&self, member: NodeId, package: &PackageFile) -> Result<()> {
        let mut offset = 0;
        while offset < package.bytes {
            let next = self.request(member, Receive { file: package.path.clone(), offset }).await?;
            ensure!(next > offset, "{} was changed meanwhile", package.path.display());
            offset = next;
        }
        let install = Install {
            hash: package.hash.clone(),
            stop_timeout_s: staging::STOP_TIMEOUT_S,
            left_out: BTreeSet::new(),
        };
        self.request(member, install).await
    }
}
