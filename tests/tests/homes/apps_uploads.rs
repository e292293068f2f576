//! Files that an app has not fsynced, through one power cut. `apps_uploads_long` makes twenty, and measures.

use anyhow::{Result, ensure};
use std::time::{Duration, SystemTime};
use thermidor_lab::home::Home;
use thermidor_tests::homes::apps::{eventually, in_part};
use thermidor_tests::homes::uploads::{
    PLAIN_APP, SYNC_APP, cut_power_under_uploads, declare_upload_apps, form_for_uploads, gather_upload_apps,
};

/// Many times the promised second, for a busy machine; the kernel alone would keep an overwrite for 30 s.
const WRITTEN_BACK: Duration = Duration::from_secs(8);
/// Long enough for several write-backs, and for two tests of whether the volume has stalled.
const IDLE: Duration = Duration::from_secs(7);

#[test]
fn what_an_app_has_not_fsynced_survives_a_power_cut_and_an_idle_volume_writes_nothing() -> Result<()> {
    let mut home = form_for_uploads("apps-uploads")?;
    declare_upload_apps(&home, "size: 128m", false)?;
    gather_upload_apps(&home)?;
    declare_upload_apps(&home, "size: 128m", true)?;
    eventually("the app to restart with `sync_writes`", || {
        let mount = in_part(&home, SYNC_APP.name, "php", "grep ' /uploads ' /proc/mounts")?;
        ensure!(mount.contains(",sync"), "{mount}");
        Ok(())
    })?;
    let active = gather_upload_apps(&home)?;

    in_part(&home, PLAIN_APP.name, "php", "cd /uploads; printf old >notes; sync notes .")?;
    eventually("an idle volume to write nothing", || {
        let before = last_writes(&home)?;
        std::thread::sleep(IDLE);
        ensure!(last_writes(&home)? == before, "an image has changed");
        Ok(())
    })?;
    // It allocates no block, so nothing in ext4 counts it.
    in_part(&home, PLAIN_APP.name, "php", "printf new 1<>/uploads/notes")?;
    std::thread::sleep(WRITTEN_BACK);

    let outcome = cut_power_under_uploads(&mut home, &active, [SYNC_APP], 0)?.remove(0);
    thermidor_lab::promise::ensure_kept(outcome.lost.is_empty(), || format!("{outcome:?}"))?;
    assert_eq!(PLAIN_APP.download(&home, "notes")?, "new");
    let mount = in_part(&home, SYNC_APP.name, "php", "grep ' /uploads ' /proc/mounts")?;
    assert!(mount.contains(",sync"), "after the failover: {mount}");
    Ok(())
}

/// When each replica's image was last written.
fn last_writes(home: &Home) -> Result<Vec<SystemTime>> {
    let each = home.lab.radiators().iter().map(|radiator| -> Result<SystemTime> {
        Ok(radiator.paths()?.volume(PLAIN_APP.name).join("image").metadata()?.modified()?)
    });
    each.collect()
}
