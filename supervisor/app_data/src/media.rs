//! Recognises a mounted folder that is better left where it is than copied into a replicated volume.

use super::copy::DataCopy;
use super::origins::resolve;
use anyhow::Context as _;
use std::path::{Path, PathBuf};
use thermidor_api::format::bytes;
use thermidor_host::mountinfo::{self, MountEntry};
use thermidor_model::folder_observation::FolderObservation;
use thermidor_model::spec::{AppSpec, Content, Origin};

/// The size from which a folder counts as large.
pub const LARGE_BYTES: u64 = 256 << 20;

#[derive(Debug)]
pub struct MediaFolder {
    path: PathBuf,
    bytes: u64,
    /// The file system that it is on, if that is neither the project's nor one of the system's own.
    mount: Option<MountEntry>,
}

impl MediaFolder {
    /// A folder on another file system than its project, or one that is large and read-only. Paths are absolute.
    pub fn recognise(
        path: &Path,
        project: &Path,
        bytes: u64,
        is_large_and_read_only: bool,
    ) -> anyhow::Result<Option<Self>> {
        let mount_of = |path: &Path| {
            let found = path.canonicalize().and_then(|real| mountinfo::mount_containing(&real));
            found.with_context(|| format!("can't find the file system of {}", path.display()))
        };
        let own = mount_of(project)?.map(|mount| mount.point);
        let mount = mount_of(path)?.filter(|mount| {
            Some(&mount.point) != own.as_ref()
                && FolderObservation::new(&mount.point.to_string_lossy(), true).mount.is_some()
        });

        Ok((path.is_dir() && (mount.is_some() || is_large_and_read_only)).then(|| Self {
            path: path.into(),
            bytes,
            mount,
        }))
    }

    /// Describes the folder, and how to leave it where it is.
    pub fn advice(&self) -> String {
        let path = self.path.display();
        let size = bytes(self.bytes);
        let Some(mount) = &self.mount else {
            return format!("{path} ({size}) is only read. {}", host_advice(&self.path));
        };

        let kind = match mount.kind.as_str() {
            "nfs" | "nfs4" => "nfs",
            "cifs" | "smb3" => "cifs",
            _ => return format!("{path} ({size}) is on another file system. {}", host_advice(&self.path)),
        };
        format!(
            "{path} ({size}) is on the NAS {}. To leave it there, mount it on each radiator and write `host: [ {{ path: \
             {:?}, shared: true }} ]` at the app in home.yaml, or make it a volume with `type: {kind}` in the Compose file",
            mount.source, self.path
        )
    }
}

pub fn host_advice(path: &Path) -> String {
    format!(
        "To use it where it is, write `host: [ {path:?} ]` at the app in home.yaml; a NAS can also be a volume with \
         `type: nfs` or `cifs` in the Compose file"
    )
}

/// Advice for each folder of a copy that looks like media, or is too large for the volume by itself. `base` is the folder
/// of home.yaml.
pub fn media_advice(
    app: &AppSpec,
    base: &Path,
    copy: &DataCopy,
    volume_bytes: Option<u64>,
) -> anyhow::Result<Vec<String>> {
    let mut all = Vec::new();
    for (source, survey) in copy.sources.iter().zip(&copy.surveys) {
        let Some(Content { origin: Origin::Path(path), read_only, .. }) = app.contents.get(&source.at) else {
            continue;
        };
        let path = resolve(base, path);
        let project = if app.is_folder { base.to_owned() } else { resolve(base, &app.folder) };
        // An import may copy from another place than the declared one.
        if !path.is_dir() || !project.is_dir() {
            continue;
        }

        let is_large = survey.bytes >= LARGE_BYTES.min(volume_bytes.map_or(u64::MAX, |size| size / 2));
        match MediaFolder::recognise(&path, &project, survey.bytes, is_large && *read_only)? {
            Some(media) => all.push(media.advice()),
            None if volume_bytes.is_some_and(|size| survey.bytes > size) && !path.starts_with(&project) => {
                all.push(format!("{} has {}. {}", path.display(), bytes(survey.bytes), host_advice(&path)));
            }
            None => {}
        }
    }

    if app.is_folder {
        for advice in &mut all {
            advice.push_str(". Do that for each app that mounts it, and remove this `folder:` entry");
        }
    }
    Ok(all)
}
