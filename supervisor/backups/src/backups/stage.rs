//! The folder that restic reads: one for each subject and friend, with the same path each time, so that an upload that
//! was interrupted finds the files that it has read before.

use super::source::BackupSource;
use super::{Backups, host_folders};
use anyhow::Context as _;
use rustix::io::Errno;
use rustix::mount::{
    MountPropagationFlags, UnmountFlags, mount_bind, mount_bind_recursive, mount_change, unmount,
};
use std::io;
use std::path::{Path, PathBuf};
use thermidor_backup::home_export::{HomeExport, make_private};
use thermidor_backup::vault_connection::VaultConnection;
use thermidor_friends::recovery_kit::home_export;
use thermidor_host::durable_file;
use thermidor_model::backup::Subject;
use thermidor_model::backup_sources::folder_name;
use thermidor_model::state::State;

/// The folder that restic reads for one backup. It is emptied when this is dropped.
pub struct BackupStage {
    pub dir: PathBuf,
}

fn stages_dir(data: &Path) -> PathBuf {
    data.join(thermidor_host::paths::BACKUP_FOLDER).join("stage")
}

impl BackupStage {
    /// Fills the stage. The home itself is exported for the recovery kit that the friend knows; a service's volumes
    /// and folders are mounted.
    pub async fn set_up(
        backups: &Backups,
        state: &State,
        subject: &Subject,
        connection: &VaultConnection,
        source: &BackupSource,
    ) -> anyhow::Result<Self> {
        let node = &backups.node;
        let friend = &connection.vault;
        let stage = Self { dir: stages_dir(&backups.paths.data).join(format!("{subject}.{friend}")) };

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
            let mounted = mount_bind(from, &to).and_then(|()| make_private_mount(&to));
            mounted.with_context(|| format!("mounting {}", to.display()))?;
        }
        for folder in &source.folders {
            let to = stage.dir.join("volumes").join(folder_name(folder));
            mount_host_folder(folder.as_ref(), &to).with_context(|| format!("mounting {folder}"))?;
        }
        source.databases.mount_in(&stage.dir.join("volumes"))?;

        // A disk may have been unmounted since the source was taken. From here on the stage holds it.
        if let Subject::Service(service) = subject {
            host_folders::ensure_present(backups, state, service).await?;
        }
        Ok(stage)
    }
}

/// Mounts a folder with the mounts in it, as the app sees it, or a single file. Sockets and devices are left out.
fn mount_host_folder(from: &Path, to: &Path) -> io::Result<()> {
    let metadata = from.metadata()?;
    if metadata.is_dir() {
        durable_file::make_dir(to)?;
    } else if metadata.is_file() {
        // The file is not truncated, because a mount that could not be removed may still be there.
        std::fs::File::options().append(true).create(true).open(to)?;
    } else {
        return Ok(());
    }

    mount_bind_recursive(from, to)?;
    Ok(make_private_mount(to)?)
}

/// Keeps mounts and unmounts below `point` from propagating to the original folder.
fn make_private_mount(point: &Path) -> rustix::io::Result<()> {
    mount_change(point, MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)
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
    for stage in entries(&stages_dir(data))? {
        clear(&stage).with_context(|| stage.display().to_string())?;
    }
    Ok(())
}

/// Empties a stage. It deletes nothing recursively, because a volume that is still mounted must not be touched.
fn clear(stage: &Path) -> io::Result<()> {
    for volume in entries(&stage.join("volumes"))? {
        // The copy of a database may lie on top of the volume.
        loop {
            match make_private_mount(&volume).and_then(|()| unmount(&volume, UnmountFlags::DETACH)) {
                Ok(()) => {}
                // With that error nothing is mounted there.
                Err(Errno::INVAL) => break,
                Err(e) => return Err(e.into()),
            }
        }

        if volume.is_dir() { std::fs::remove_dir(&volume)? } else { std::fs::remove_file(&volume)? }
    }

    entries(stage)?.iter().filter(|path| path.is_file()).try_for_each(std::fs::remove_file)
}

fn entries(dir: &Path) -> io::Result<Vec<PathBuf>> {
    Ok(durable_file::entries_in(dir)?.iter().map(std::fs::DirEntry::path).collect())
}
