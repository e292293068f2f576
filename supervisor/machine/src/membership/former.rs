//! What a machine keeps of an earlier membership: identity and log in `DATA/former.N`, and its volumes in
//! `DATA/volumes/former.N`, because they may be on a disk of their own. Only a person deletes these folders.

use crate::guard::{FenceRegistry, REGISTRY_FILE, end_pauses};
use anyhow::{Context as _, bail};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};
use thermidor_app_data::context_files;
use thermidor_fence::{FenceError, FenceTarget, volume_locks};
use thermidor_host::durable_file::{self, names_in};
use thermidor_host::paths::Paths;
use thermidor_model::VolumeName;
use thermidor_model::left_out::InSyncSet;
use thermidor_raft::version::rehearse;
use thermidor_volume::control::{ControlError, VolumeControl};
use thermidor_volume::image::delete::{RemovalError, release};

/// The prefix of the folders of earlier memberships. No volume has such a name.
const PREFIX: &str = "former.";

/// The names in the data folder that belong to one membership, with or without an extension. They are moved in this
/// order, the identity last.
const MEMBERSHIP_FILES: [&str; 16] = [
    "members",
    "found",
    "rescue",
    "raft",
    "tie-breaker",
    "version",
    "upgrade",
    "listen",
    "refused",
    "epochs",
    "energy",
    "history",
    "logs",
    "services",
    context_files::FOLDER,
    "identity",
];

/// The folder with the challenges for the vaults of the earlier home's friends.
const CHALLENGES: &str = "backup/challenges";

/// The certificate of the earlier home's authority, kept beside its volumes: it tells whose they are.
const AUTHORITY: &str = "authority.pem";

/// The in-sync sets at the end of the earlier log, also kept beside the volumes.
const IN_SYNC_SETS: &str = "in-sync.json";

/// How long a container may take to die, and a volume's process to end.
const EXIT_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// An earlier membership of this machine.
#[derive(Debug, Clone)]
pub struct Former {
    paths: Paths,
    number: u32,
}

pub fn volumes_in(dir: &Path) -> io::Result<Vec<VolumeName>> {
    let names = names_in(dir)?.into_iter().filter(|name| dir.join(name).is_dir());
    Ok(names.filter_map(|name| VolumeName::new(name).ok()).collect())
}

/// Durably moves a file or folder into another folder, if it is still there.
fn move_into(from: &Path, dir: &Path) -> anyhow::Result<()> {
    let (Some(parent), Some(name)) = (from.parent(), from.file_name()) else { return Ok(()) };
    let try_move = || {
        if fs::symlink_metadata(from).is_err_and(|e| e.kind() == io::ErrorKind::NotFound) {
            return Ok(());
        }

        durable_file::make_dir(dir)?;
        fs::rename(from, dir.join(name))?;
        durable_file::sync_dir(dir)?;
        durable_file::sync_dir(parent)
    };
    try_move().with_context(|| format!("can't move {} to {}", from.display(), dir.display()))
}

/// Kills a container while no guard runs. A process that waits for its volume can't die while the lease is paused, and
/// a pause may begin at any moment, so each attempt first ends the pauses.
fn kill_unguarded(run_dir: &Path, target: &FenceTarget) -> anyhow::Result<()> {
    let began = Instant::now();
    loop {
        end_pauses(run_dir, false)?;
        let killed = target.kill(RETRY_INTERVAL);
        if !matches!(killed, Err(FenceError::Alive { .. })) || began.elapsed() >= EXIT_TIMEOUT {
            return Ok(killed?);
        }
    }
}

impl Former {
    /// Whether a folder in the data folder, or among the volumes, belongs to an earlier membership.
    pub fn is_folder_name(name: &str) -> bool {
        name.starts_with(PREFIX)
    }

    pub(super) fn numbered(paths: &Paths, number: u32) -> Self {
        Self { paths: paths.clone(), number }
    }

    /// Returns the earlier memberships of which something is left, the latest first.
    pub fn all(paths: &Paths) -> io::Result<Vec<Self>> {
        let names = [names_in(&paths.data)?, names_in(&paths.data.join("volumes"))?].concat();
        let mut numbers: Vec<u32> =
            names.iter().filter_map(|name| name.strip_prefix(PREFIX)?.parse().ok()).collect();
        numbers.sort_unstable();
        numbers.dedup();
        Ok(numbers.into_iter().rev().map(|number| Self::numbered(paths, number)).collect())
    }

    /// Returns the folders in which the present membership will be kept.
    pub(super) fn next(paths: &Paths) -> anyhow::Result<Self> {
        let all = Self::all(paths).with_context(|| format!("can't read {}", paths.data.display()))?;
        Ok(Self::numbered(paths, all.first().map_or(1, |last| last.number + 1)))
    }

    pub(super) fn number(&self) -> u32 {
        self.number
    }

    /// Returns the folder with this membership's identity and log.
    pub fn dir(&self) -> PathBuf {
        self.paths.data.join(format!("{PREFIX}{}", self.number))
    }

    /// Returns the folder that has one folder for each of this membership's volumes.
    pub fn volumes_dir(&self) -> PathBuf {
        self.paths.volume(&format!("{PREFIX}{}", self.number))
    }

    pub fn volumes(&self) -> io::Result<Vec<VolumeName>> {
        volumes_in(&self.volumes_dir())
    }

    /// Whether this membership's volumes belong to the home with this authority.
    pub fn belongs_to(&self, authority_pem: &str) -> io::Result<bool> {
        let kept = durable_file::read_if_there(&self.volumes_dir().join(AUTHORITY))?;
        Ok(kept.is_some_and(|pem| pem == authority_pem.as_bytes()))
    }

    /// Returns the in-sync sets at the end of this membership's log. The map is empty if the log could not be read.
    pub fn in_sync_sets(&self) -> io::Result<BTreeMap<VolumeName, InSyncSet>> {
        match durable_file::read_if_there(&self.volumes_dir().join(IN_SYNC_SETS))? {
            Some(bytes) => Ok(serde_json::from_slice(&bytes)?),
            None => Ok(BTreeMap::new()),
        }
    }

    /// Ends what still runs for the present membership, and moves its files here. Daemon, guard and ingress must have
    /// ended. It can be repeated after an interruption.
    pub(super) fn set_aside(&self) -> anyhow::Result<()> {
        let Paths { data, run } = &self.paths;
        for (service, registered) in FenceRegistry::load(run).services {
            kill_unguarded(run, &registered.place)
                .with_context(|| format!("can't end the container of {service}"))?;
        }
        end_pauses(run, false).context("can't end the paused leases")?;

        // The next guard would refuse the epochs that it finds here, and the ingress would forward to the old members.
        for file in
            [run.join(REGISTRY_FILE), self.paths.lease_page(), self.paths.routes(), self.paths.gateway()]
        {
            durable_file::remove_if_there(&file)
                .with_context(|| format!("can't remove {}", file.display()))?;
        }

        self.set_volumes_aside()?;
        volume_locks::clear(run).with_context(|| format!("can't clear {}", run.display()))?;

        move_into(&data.join(CHALLENGES), &self.dir())?;
        let names = names_in(data)?;
        for stem in MEMBERSHIP_FILES {
            for name in names.iter().filter(|name| name.split('.').next() == Some(stem)) {
                move_into(&data.join(name), &self.dir())?;
            }
        }
        Ok(())
    }

    fn set_volumes_aside(&self) -> anyhow::Result<()> {
        let volumes = volumes_in(&self.paths.data.join("volumes"))?;
        if volumes.is_empty() {
            return Ok(());
        }

        durable_file::make_dir(&self.volumes_dir())?;
        if let Some(pem) = durable_file::read_if_there(&self.paths.data.join("identity").join(AUTHORITY))? {
            durable_file::write_atomic(&self.volumes_dir().join(AUTHORITY), &pem)?;
        }

        match rehearse(&self.paths.data) {
            Ok(state) => {
                let sets = serde_json::to_vec(&state.in_sync_sets())?;
                durable_file::write_atomic(&self.volumes_dir().join(IN_SYNC_SETS), &sets)?;
            }
            // A damaged log is one of the reasons to join again.
            Err(e) => tracing::warn!(
                "can't read the earlier log, so its images can't be compared with the home: {e}"
            ),
        }

        for volume in volumes {
            let _lock = end_volume(&self.paths, &volume)
                .with_context(|| format!("can't release the volume {volume}"))?;
            move_into(&self.paths.volume(volume.as_str()), &self.volumes_dir())?;
        }
        Ok(())
    }
}

/// Ends a volume's process and removes its mounts. Returns the volume's lock.
pub fn end_volume(paths: &Paths, volume: &VolumeName) -> anyhow::Result<fs::File> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let began = Instant::now();
    loop {
        let quit = runtime.block_on(VolumeControl::new(&paths.run, volume.clone()).quit());
        match (release(&paths.volume(volume.as_str())), quit) {
            (Err(RemovalError::InUse), _) if began.elapsed() < EXIT_TIMEOUT => {
                std::thread::sleep(RETRY_INTERVAL)
            }
            (Err(RemovalError::InUse), Err(e @ ControlError::Silent(_))) => bail!(e),
            (released, _) => return Ok(released?),
        }
    }
}
