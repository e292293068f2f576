//! What bob's daemon does for a spread backup or its restore, in a process of its own, so that its costs can be told apart.

use super::FRIENDS;
use crate::backup::home::restore;
use crate::footprint::usage::{ticks, ticks_from};
use crate::vault::{self, ALICE, BOB, GENERATION};
use anyhow::{Context, Result, bail};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use thermidor_backup::job::{FrozenFiles, VaultJob};
use thermidor_backup::restic::{Restic, ResticSettings};
use thermidor_backup::spread::{HolderAccess, SpreadServer, SpreadSetup};
use thermidor_backup::vault::Folder;
use thermidor_host::clock::unix_ms;
use thermidor_model::ServiceName;
use thermidor_model::backup::{BackupRecord, Subject};
use thermidor_model::name::HomeName;
use thermidor_model::spread::SpreadRecord;

/// The command with which this program runs as that process.
pub const COMMAND: &str = "spread-home";
const FOLDER: &str = "photos.spread";

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum SpreadStep {
    Backup,
    Restore,
}

/// The arguments of that process.
#[derive(Debug, clap::Args)]
pub struct SpreadOrders {
    step: SpreadStep,
    /// The folder for caches.
    state: PathBuf,
    /// The folder to back up, or to restore into.
    files: PathBuf,
    /// A single one gets a full copy.
    vaults: Vec<SocketAddr>,
}

/// What that process prints.
#[derive(Serialize, Deserialize)]
pub(super) struct OwnCost {
    pub cpu_s: f64,
    pub restic_cpu_s: f64,
    pub peak_mib: f64,
}

pub fn run(orders: &SpreadOrders) -> Result<()> {
    vault::runtime()?.block_on(take_step(orders))?;
    let pid = std::process::id();
    let (cpu_s, restic_cpu_s) = processor_seconds(pid)?;
    println!("{}", serde_json::to_string(&OwnCost { cpu_s, restic_cpu_s, peak_mib: vault::peak_mib(pid)? })?);
    Ok(())
}

/// The processor time of a process, and that of its children that have ended.
pub(super) fn processor_seconds(pid: u32) -> Result<(f64, f64)> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
    // The kernel reports them in hundredths of a second.
    Ok((ticks(&stat)? as f64 / 100.0, ticks_from(&stat, 16)? as f64 / 100.0))
}

async fn take_step(SpreadOrders { step, state, files, vaults }: &SpreadOrders) -> Result<()> {
    // A restore has nothing of what the backup has cached.
    let cache = state.join(format!("cache-{step:?}"));
    std::fs::create_dir_all(&cache).with_context(|| cache.display().to_string())?;
    let settings = match step {
        SpreadStep::Backup => ResticSettings::new(cache),
        SpreadStep::Restore => ResticSettings::for_restore(cache),
    };
    let restic = Restic::find(settings).await?;
    let kit = vault::bobs_kit()?;
    let home = HomeName::new(BOB)?;

    let mut forwarders = Vec::new();
    let mut reached = BTreeMap::new();
    for (friend, at) in FRIENDS.into_iter().zip(vaults) {
        let forwarder = vault::forwarder(*at).await?;
        let at = forwarder.at();
        let challenges = state.join(friend);
        let access = HolderAccess { at, home: home.clone(), kit: kit.clone(), read_only: false, challenges };
        reached.insert(HomeName::new(friend)?, Ok(access));
        forwarders.push(forwarder);
    }

    // A single vault gets a full copy. Several get shares, through a spread server.
    let (server, at, vault, folder) = match &forwarders[..] {
        [only] => (None, only.at(), HomeName::new(ALICE)?, "photos"),
        _ => {
            let record = SpreadRecord::for_friends(None, &reached.keys().cloned().collect::<Vec<_>>());
            let folder = Folder::new(FOLDER).context("a folder")?;
            let setup = SpreadSetup {
                home: home.clone(),
                generation: GENERATION,
                kit: kit.clone(),
                folder,
                record,
                reached,
            };
            let server = SpreadServer::open(setup).await?;
            let at = server.at();
            (Some(server), at, HomeName::spread(), FOLDER)
        }
    };

    let job = VaultJob {
        is_place: false,
        restic: &restic,
        address: at,
        kit: &kit,
        home,
        generation: GENERATION,
        vault,
        subject: Subject::Service(ServiceName::new("photos")?),
        folder_name: folder.into(),
        challenges: state.join("challenges.json"),
    };
    if *step == SpreadStep::Restore {
        return restore(&job, files, &state.join("contents")).await;
    }

    back_up(&job, server.as_ref(), files).await
}

/// Backs up the files, through the spread server if there is one. Fails if a friend lacks shares afterwards.
async fn back_up(job: &VaultJob<'_>, server: Option<&SpreadServer>, files: &Path) -> Result<()> {
    let previous = BackupRecord::default();
    let progress = Default::default();
    let frozen = FrozenFiles {
        dir: files,
        taken: unix_ms(),
        order: None,
        by: 1,
        is_scheduled: true,
        progress: &progress,
        positions: &[],
        images: &[],
        exclude: &[],
    };
    let backup = job.back_up_files(&frozen, &previous, unix_ms);
    let record = match server {
        Some(server) => server.run(&previous, unix_ms, backup).await,
        None => backup.await,
    };

    match (record.failure, record.spread.filter(|spread| spread.needs_filling())) {
        (Some(failure), _) => bail!("the backup failed: {}", failure.error),
        (_, Some(spread)) => bail!("a friend lacks shares: {spread:?}"),
        _ => Ok(()),
    }
}
