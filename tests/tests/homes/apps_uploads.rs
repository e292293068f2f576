//! Files that an app has not fsynced, through one power cut. Here no reply is held; `apps_uploads_long` tests that.

use anyhow::{Result, ensure};
use std::time::{Duration, SystemTime};
use thermidor_lab::home::Home;
use thermidor_tests::homes::apps::{declare_apps, eventually, in_part};
use thermidor_tests::homes::uploads::{
    PLAIN_APP, UNHELD_APP, Uploader, Way, cut_power_under_uploads, form_for_uploads, gather_upload_apps,
};

/// More than twice the promised five seconds, for a busy machine; the kernel alone would keep an overwrite for 30 s.
const WRITE_BACK_WAIT: Duration = Duration::from_secs(12);
/// Long enough for a write-back, and for two tests of whether the volume has stalled.
const IDLE_PERIOD: Duration = Duration::from_secs(7);

#[test]
fn what_an_app_has_not_fsynced_survives_a_power_cut_and_an_idle_volume_writes_nothing() -> Result<()> {
    let mut home = form_for_uploads("apps-uploads")?;
    let declare = |home: &Home, sync_writes: bool| {
        let keys = format!("size: 128m, hold_replies: false, sync_writes: {sync_writes}");
        declare_apps(home, &[&PLAIN_APP.entry("uploads", "size: 128m"), &UNHELD_APP.entry("uploads", &keys)])
    };

    declare(&home, false)?;
    gather_upload_apps(&home)?;
    declare(&home, true)?;
    eventually("the app to restart with `sync_writes`", || {
        let mount = in_part(&home, UNHELD_APP.name, "server", "grep ' /data ' /proc/mounts")?;
        ensure!(mount.contains(",sync"), "{mount}");
        Ok(())
    })?;
    let active = gather_upload_apps(&home)?;

    in_part(&home, PLAIN_APP.name, "server", "cd /data/files; printf old >notes; sync notes .")?;
    eventually("an idle volume to write nothing", || {
        let before = last_writes(&home)?;
        std::thread::sleep(IDLE_PERIOD);
        ensure!(last_writes(&home)? == before, "an image has changed");
        Ok(())
    })?;

    // An overwrite allocates no block, so nothing in ext4 counts it.
    in_part(&home, PLAIN_APP.name, "server", "printf new 1<>/data/files/notes")?;
    std::thread::sleep(WRITE_BACK_WAIT);

    let uploader = Uploader { app: UNHELD_APP, way: Way::Direct, stores: &["files", "rows"] };
    let outcome = cut_power_under_uploads(&mut home, &active, [uploader], 0)?.remove(0);

    thermidor_lab::promise::ensure_kept(outcome.lost.is_empty(), || format!("{outcome:?}"))?;
    assert_eq!(PLAIN_APP.download(&home, "files/notes")?, "new");
    let mount = in_part(&home, UNHELD_APP.name, "server", "grep ' /data ' /proc/mounts")?;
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
