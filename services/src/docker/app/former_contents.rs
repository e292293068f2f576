//! Fills the volume that home.yaml gives a service at a folder of its image with what the service has kept there in its
//! unnamed volume. That happens once: a volume that is empty later gets no outdated files.

use super::plan::short_hash;
use crate::docker::filling::{Filling, cant_fill};
use crate::docker::lifecycle::require_mounted;
use crate::docker::subpath::create_below;
use crate::docker::{BindMount, EngineError};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use thermidor_host::durable_file::{remove_if_there, write_atomic};
use thermidor_host::threads::blocking;
use thermidor_model::ServiceName;
use thermidor_model::spec::FORMER_CONTENTS;

/// The mark in the unnamed volume which says that a folder has been superseded. It is beside the folders, so no
/// container sees it.
fn mark_of(bind: &BindMount) -> PathBuf {
    bind.host.join(format!(".thermidor-superseded-{}", short_hash(&bind.subpath)))
}

/// Fills `bind` if it is empty, and its former contents are among `all` mounts of the container.
pub(super) async fn take_over_former_contents(
    service: &ServiceName,
    bind: &BindMount,
    all: Vec<BindMount>,
) -> Result<(), EngineError> {
    let former_path = format!("{FORMER_CONTENTS}{}", bind.path);
    let former = all.into_iter().find(|other| Path::new(&other.path) == Path::new(&former_path));
    if let Some(former) = &former {
        require_mounted(service, former.mountpoint.as_deref())?;
    }

    let own = bind.clone();
    let taken_over = blocking(move || match &former {
        Some(former) => take_over(&own, former),
        // The service may write to a folder of its unnamed volume again.
        None if own.subpath.is_some() => remove_if_there(&mark_of(&own)).map(drop),
        None => Ok(()),
    });
    taken_over.await.map_err(|e| cant_fill(bind, e))
}

fn take_over(bind: &BindMount, former: &BindMount) -> io::Result<()> {
    let mark = mark_of(former);
    if mark.try_exists()? {
        return Ok(());
    }

    create_below(&former.host, super::folders::subpath(former))?;
    let has_contents = fs::read_dir(former.source())?.next().is_some();
    if has_contents && Filling::is_due(bind)? {
        Filling::copy_from(&former.source(), bind)?;
    }
    write_atomic(&mark, b"")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_new_volume_gets_the_former_contents_once_unless_they_were_in_use_again() {
        let dir = tempfile::tempdir().unwrap();
        let service = ServiceName::new("db").unwrap();
        let unnamed =
            |path| BindMount { subpath: Some("var/db".into()), ..BindMount::plain(dir.path(), path, false) };
        let former = unnamed("/.thermidor-old/var/db");
        fs::create_dir_all(former.source().join("base")).unwrap();
        fs::write(former.source().join("base/rows"), "kept").unwrap();

        let rows_in_a_new_volume = async || {
            let volume = tempfile::tempdir().unwrap();
            let bind = BindMount::plain(volume.path(), "/var/db", false);
            take_over_former_contents(&service, &bind, vec![bind.clone(), former.clone()]).await.unwrap();
            fs::read_to_string(volume.path().join("base/rows")).ok()
        };
        assert_eq!(rows_in_a_new_volume().await.as_deref(), Some("kept"));
        assert_eq!(rows_in_a_new_volume().await, None);

        take_over_former_contents(&service, &unnamed("/var/db"), Vec::new()).await.unwrap();
        assert_eq!(rows_in_a_new_volume().await.as_deref(), Some("kept"));
    }
}
