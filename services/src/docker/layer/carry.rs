//! Copies the data of a replaced container into the volume that its successor mounts there, before the successor first
//! starts. So adding the volume is all that a person has to do.

use super::set_aside::SetAside;
use super::tree::copy_tree;
use crate::docker::epoch_file::file_error;
use crate::docker::filling::Filling;
use crate::docker::inspect::Inspected;
use crate::docker::lifecycle::{planned_mounts, require_mounted};
use crate::docker::{BindMount, Engine, EngineError, subpath};
use std::io;
use std::path::Path;
use thermidor_host::clock::unix_ms;
use thermidor_host::threads::blocking;
use thermidor_model::ServiceName;

/// Data that waits for a container, and that container's mounts.
pub(in crate::docker) struct Carry {
    aside: SetAside,
    binds: Vec<BindMount>,
}

impl Engine {
    /// Finds the data that waits for these containers, and records which of their folders are empty and get it. Call
    /// this before those folders are filled from the image.
    pub(in crate::docker) async fn begin_carrying(
        &self,
        service: &ServiceName,
        containers: &[&Inspected],
    ) -> Result<Vec<Carry>, EngineError> {
        let rules = (self.layer_rules)(service);
        if self.is_trial || !rules.keeps(Path::new("/")) {
            return Ok(Vec::new());
        }

        let mounts = containers.iter().map(|container| Ok((container.part(), planned_mounts(container)?)));
        let mounts = mounts.collect::<Result<Vec<_>, EngineError>>()?;

        let folder = self.set_aside_folder().join(service.as_str());
        blocking(move || -> Result<Vec<Carry>, EngineError> {
            let all = SetAside::all_in(&folder).map_err(|e| file_error("read", &folder, e))?;
            let begin = |aside: SetAside| {
                let own = mounts.iter().find(|(part, _)| *part == aside.part);
                // If the service has run elsewhere since, only a person knows whether the files are still wanted.
                let binds = match own {
                    Some((_, binds)) if aside.epoch >= rules.outdated_before => binds.clone(),
                    _ => Vec::new(),
                };
                Carry::begin(aside, binds)
            };
            all.into_iter().filter(|aside| aside.awaits_start).map(begin).collect()
        })
        .await
    }
}

impl Carry {
    /// Records which of the mounts are empty and have data waiting. Blocks.
    fn begin(mut aside: SetAside, mut binds: Vec<BindMount>) -> Result<Self, EngineError> {
        // A folder is filled before those in it.
        binds.sort_by(|a, b| a.path.cmp(&b.path));
        for bind in binds.iter().filter(|bind| !bind.read_only) {
            let is_below = |file: &String| *file != bind.path && Path::new(file).starts_with(&bind.path);
            if aside.is_of_volumes() && !aside.volumes.contains(&bind.path) {
                continue;
            }
            // A person may have deleted the files, and left their record.
            if !aside.data.iter().any(is_below) || !aside.path_of(&bind.path).is_dir() {
                continue;
            }

            require_mounted(&aside.service, bind.mountpoint.as_deref())?;
            if Filling::is_due(bind).map_err(|e| file_error("read", &bind.source(), e))? {
                aside.carried.insert(bind.path.clone());
            }
        }

        aside.write().map_err(|e| file_error("write to", &aside.folder, e))?;
        Ok(Self { aside, binds })
    }

    /// Whether the data is that of the engine's volumes, which replaces the files of the image.
    pub(in crate::docker) fn is_of_volumes(&self) -> bool {
        self.aside.is_of_volumes()
    }

    /// Copies the data into the folders. That of a layer goes over what the image has put there.
    pub(in crate::docker) async fn finish(self) -> Result<(), EngineError> {
        let folder = self.aside.folder.clone();
        blocking(move || self.copy()).await.map_err(|e| file_error("fill a new volume from", &folder, e))
    }

    fn copy(mut self) -> io::Result<()> {
        let aside = &mut self.aside;
        let carried = std::mem::take(&mut aside.carried);
        for bind in &self.binds {
            // Whoever mounts a file in its place has provided it. A source that is missing becomes a folder.
            if aside.data.contains(&bind.path) && bind.source().is_file() {
                aside.data.remove(&bind.path);
            }
            if !carried.contains(&bind.path) {
                continue;
            }

            let from = aside.path_of(&bind.path);
            if !aside.is_of_volumes() {
                let top = Path::new(bind.subpath.as_deref().unwrap_or_default());
                copy_tree(&from, &bind.host, top)?;
                rustix::fs::syncfs(subpath::create_below(&bind.host, top)?)?;
            } else if Filling::is_due(bind)? {
                // It may have been filled with the folder above it. After a failover in the middle of this, the
                // service must not find half a database.
                Filling::copy_from(&from, bind)?;
            }

            aside.data.retain(|file| !Path::new(file).starts_with(&bind.path));
            aside.at_ms = unix_ms();
            tracing::info!(service = %aside.service, path = %bind.path, "filled the new volume from the former container");
        }

        // A folder that is not mounted goes on waiting: a failed update brings its image back, and a container that has
        // it in its own volume may be removed before it ever starts.
        aside.volumes.retain(|folder| self.binds.iter().all(|bind| bind.path != *folder));
        aside.awaits_start = aside.is_of_volumes();
        let is_handed_on =
            |file: &String| aside.handed_on.iter().any(|folder| Path::new(file).starts_with(folder));
        aside.is_passed_over = !aside.data.iter().all(is_handed_on);
        aside.write()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

    fn write(file: &Path, text: &str) {
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, text).unwrap();
    }

    #[test]
    fn only_an_empty_volume_gets_the_data_also_after_an_interruption() {
        let dir = tempfile::tempdir().unwrap();
        let volume = dir.path().join("volume");
        let outside = dir.path().join("outside");
        let mut aside = SetAside::new(dir.path().join("wiki/web"), "wiki".parse().unwrap(), 3);
        aside.data = ["/app/data/2027/db", "/app/own/notes", "/etc/app.conf", "/etc/other.conf"]
            .map(String::from)
            .into();
        aside.awaits_start = true;
        aside.data.iter().for_each(|file| write(&aside.path_of(file), "old"));
        fs::set_permissions(aside.path_of("/app/data"), fs::Permissions::from_mode(0o750)).unwrap();
        write(&volume.join("own/notes"), "given");
        write(&volume.join("conf"), "given");

        let binds = [
            ("/app/data", "data"),
            ("/app/own", "own"),
            ("/etc/app.conf", "conf"),
            ("/etc/other.conf", "own"),
        ]
        .map(|(path, at)| BindMount { subpath: Some(at.into()), ..BindMount::plain(&volume, path, false) });
        let stored = || SetAside::all_in(&dir.path().join("wiki")).unwrap().remove(0);

        // The image fills the folder, with a link where the data belongs, and the daemon ends.
        Carry::begin(aside, binds.to_vec()).unwrap();
        write(&volume.join("data/defaults"), "image");
        fs::create_dir(&outside).unwrap();
        symlink(&outside, volume.join("data/2027")).unwrap();
        Carry::begin(stored(), binds.to_vec()).unwrap().copy().unwrap();

        let read = |path: &str| fs::read_to_string(volume.join(path)).unwrap();
        assert_eq!(
            ["data/2027/db", "data/defaults", "own/notes", "conf"].map(read),
            ["old", "image", "given", "given"]
        );
        assert_eq!(volume.join("data").metadata().unwrap().mode() & 0o777, 0o750);
        assert_eq!(fs::read_dir(&outside).unwrap().count(), 0);
        assert_eq!(
            (stored().awaits_start, Vec::from_iter(stored().data)),
            (false, vec!["/app/own/notes".into(), "/etc/other.conf".into()])
        );
    }
}
