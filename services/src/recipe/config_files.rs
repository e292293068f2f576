//! Passes files to a running container. A set of files is written beside the old one and becomes current with one
//! rename, so the container sees a change completely or not at all. It checks `current/version` once a second.

use crate::docker::{BindMount, ContainerSpec};
use std::collections::BTreeMap;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::{fs, io};
use thermidor_host::durable_file::{self, remove_dir_if_there, remove_if_there, sync_dir};

/// Where the daemon's files are mounted in the container.
pub const CONFIG: &str = "/etc/thermidor";

/// Mounts the daemon's files into a container of one of our own images. Its volumes are not seeded from the image.
pub(super) fn mount(plan: &mut ContainerSpec, folder: &Path) {
    for mount in &mut plan.mounts {
        mount.seed = false;
    }
    plan.mounts.push(BindMount::plain(folder, CONFIG, true));
}

/// Returns a hash of the files' names and contents.
pub(super) fn version(files: &BTreeMap<impl AsRef<str>, String>) -> String {
    let mut hash = blake3::Hasher::new();
    for (name, text) in files {
        hash.update(name.as_ref().as_bytes())
            .update(&(text.len() as u64).to_le_bytes())
            .update(text.as_bytes());
    }
    hash.finalize().to_hex()[..16].to_owned()
}

/// Makes these files, by name, the content of `folder/current`. Returns whether anything changed; an equal set is not
/// written again.
pub(super) fn write(folder: &Path, files: &BTreeMap<impl AsRef<str>, String>) -> io::Result<bool> {
    let version = version(files);
    let name = format!("v-{version}");
    let current = folder.join("current");
    fs::create_dir_all(folder)?;
    let previous = fs::read_link(&current).ok();
    if previous.as_deref() == Some(Path::new(&name)) {
        return Ok(false);
    }

    // Write the new set under a temporary name.
    let complete = folder.join(&name);
    let partial = folder.join(format!(".{name}.half"));
    remove_dir_if_there(&partial)?;
    remove_dir_if_there(&complete)?;
    fs::create_dir(&partial)?;
    for (name, text) in files {
        durable_file::create(&partial.join(name.as_ref()), text.as_bytes())?;
    }
    durable_file::create(&partial.join("version"), format!("{version}\n").as_bytes())?;
    fs::rename(&partial, &complete)?;

    // Switch to it with one rename.
    let link = folder.join(".current.new");
    remove_if_there(&link)?;
    symlink(&name, &link)?;
    fs::rename(&link, &current)?;
    sync_dir(folder)?;

    // The container may still read the previous set; it has finished with older ones.
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        let is_set = path.file_name().is_some_and(|n| n.to_string_lossy().starts_with("v-"));
        let is_kept = path == complete || previous.as_ref().is_some_and(|b| path == folder.join(b));
        if is_set && !is_kept {
            remove_dir_if_there(&path)?;
        }
    }
    Ok(true)
}
