//! The folder that restic reads: one for each subject and friend, with the same path each time, so that an upload that
//! was interrupted finds the files that it has read before.

use super::Backups;
use super::source::BackupSource;
use crate::recovery_kit::home_export;
use anyhow::Context as _;
use rustix::mount::{UnmountFlags, mount_bind, unmount};
use std::io;
use std::path::{Path, PathBuf};
use thermidor_backup::home_export::{HomeExport, make_private};
use thermidor_backup::vault_connection::VaultConnection;
use thermidor_host::durable_file;
use thermidor_model::backup::Subject;
use thermidor_model::state::State;

/// Emptied when it is dropped.
pub struct BackupStage {
    pub dir: PathBuf,
}

fn place(data: &Path) -> PathBuf {
    data.join("backup").join("stage")
}

impl BackupStage {
    /// The home itself is exported for the recovery kit that the friend knows; a service's volumes are mounted.
    pub async fn set_up(
        backups: &Backups,
        state: &State,
        subject: &Subject,
        connection: &VaultConnection,
        source: &BackupSource,
    ) -> anyhow::Result<Self> {
        let (node, friend) = (&backups.node, &connection.vault);
        let stage = Self { dir: place(&backups.paths.data).join(format!("{subject}.{friend}")) };
        if *subject == Subject::HomeItself {
            let whole = backups.build_contexts.state_for_export(state).await;
            make_private(&stage.dir)?;
            // A place has the new kit from its claim on, even if a damaged repository keeps the change from ending.
            let has_new_claim = connection.place().is_some() && connection.read_only;
            let (state, kit) =
                home_export(node, &whole, state.accepts_only_old_kit(friend) && !has_new_claim)?;
            let keys = node.identity().export_keys(&state)?;
            let home =
                HomeExport { state, home_keys: keys.home_keys, authority_key_pem: keys.authority_key_pem };
            home.write_into(&stage.dir, &kit)?;
        }
        for (name, from) in &source.volumes {
            let to = stage.dir.join("volumes").join(name.as_str());
            durable_file::make_dir(&to)?;
            mount_bind(from, &to).with_context(|| format!("mounting {}", to.display()))?;
        }
        Ok(stage)
    }
}

impl Drop for BackupStage {
    fn drop(&mut self) {
        if let Err(e) = clear(&self.dir) {
            tracing::warn!(path = %self.dir.display(), "can't unmount the source of a backup: {e}");
        }
    }
}

/// Unmounts what a daemon that was killed has left.
pub fn remove_leftovers(data: &Path) -> anyhow::Result<()> {
    for stage in entries(&place(data))? {
        clear(&stage).with_context(|| stage.display().to_string())?;
    }
    Ok(())
}

/// Deletes nothing recursively: a volume that is still mounted must not be touched.
fn clear(stage: &Path) -> io::Result<()> {
    for volume in entries(&stage.join("volumes"))? {
        match unmount(&volume, UnmountFlags::DETACH) {
            // Nothing is mounted there.
            Err(rustix::io::Errno::INVAL) | Ok(()) => std::fs::remove_dir(&volume)?,
            Err(e) => return Err(e.into()),
        }
    }
    entries(stage)?.iter().filter(|path| path.is_file()).try_for_each(std::fs::remove_file)
}

fn entries(dir: &Path) -> io::Result<Vec<PathBuf>> {
    Ok(durable_file::entries_in(dir)?.iter().map(std::fs::DirEntry::path).collect())
}
