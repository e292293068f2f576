//! What a backup makes of its source: files that vanish, names that a restore uses, and a source that ends in the middle
//! of a first upload.

use crate::fixture::{home, random_bytes};
use crate::job::{Bob, clock, failure_of};
use crate::restic_process::settings;
use std::os::unix::fs::PermissionsExt;
use thermidor_backup::restic::{Restic, ResticSettings};
use thermidor_model::backup::BackupRecord;

/// Lets bob use a script in place of restic.
async fn wrap(bob: &mut Bob, script: &str) {
    let program = bob.dir.path().join("wrapped");
    std::fs::write(&program, script).unwrap();
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();
    bob.restic = Restic::find(ResticSettings { program, ..settings(bob.dir.path()) }).await.unwrap();
}

/// Deletes the last file of a folder once restic has opened the first one, while large ones keep its readers busy.
const VANISHING: &str = r#"#!/bin/sh
if [ "$1" = backup ]; then
  (until ls -l /proc/$$/fd | grep -q busy/0 || [ ! -d /proc/$$ ]; do :; done
   ls -l /proc/$$/fd | grep -q busy/ && rm volumes/mail/busy/z) >/dev/null 2>&1 &
fi
exec restic "$@"
"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_file_that_vanishes_is_no_failure_and_a_restores_folders_are_left_out_only_at_the_root() {
    // Now and then restic is faster than the script.
    for _ in 0..10 {
        if !back_up_while_a_file_vanishes().await.contains("busy/z") {
            return;
        }
    }
    panic!("the file never vanished before restic had read it");
}

/// Returns the snapshot's paths.
async fn back_up_while_a_file_vanishes() -> String {
    let mut bob = Bob::new().await;
    wrap(&mut bob, VANISHING).await;
    let volume = bob.mail.join("volumes/mail");
    for folder in ["busy", ".thermidor-before", "marie/.thermidor-before"] {
        std::fs::create_dir(volume.join(folder)).unwrap();
    }
    for n in 0..8 {
        std::fs::File::create(volume.join(format!("busy/{n}"))).unwrap().set_len(32 << 20).unwrap();
    }
    std::fs::write(volume.join("busy/z"), "temporary").unwrap();

    let record = bob.back_up(&BackupRecord::default(), clock()).await;
    assert_eq!(record.failure, None);

    let mut list = tokio::process::Command::new("restic");
    list.args(["--no-cache", "--repo", &format!("rest:http://{}/bob/mail/", bob.at), "ls", "latest"]);
    let key = bob.job().repository(None).unwrap().key;
    let listed =
        String::from_utf8(list.env("RESTIC_PASSWORD", key.expose()).output().await.unwrap().stdout).unwrap();
    let left: Vec<_> = listed.lines().filter(|path| path.ends_with(".thermidor-before")).collect();
    assert_eq!(left, ["/volumes/mail/marie/.thermidor-before"], "{listed}");
    listed
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_upload_whose_source_ends_again_and_again_sends_each_file_once_and_is_complete() {
    assert!(rustix::process::geteuid().is_root(), "only root can give up rights");
    let mut bob = Bob::new().await;
    wrap(&mut bob, "#!/bin/sh\nexec setpriv --bounding-set=-dac_override,-dac_read_search restic \"$@\"\n")
        .await;

    let films = [0, 1, 2].map(|n| bob.mail.join(format!("volumes/mail/film-{n}")));
    let allow = |film, mode| std::fs::set_permissions(film, std::fs::Permissions::from_mode(mode)).unwrap();
    for (seed, film) in (100..).zip(&films) {
        std::fs::write(film, random_bytes(seed, 1 << 20)).unwrap();
        allow(film, 0);
    }

    // Each source lasts for one more film; the rest can't be read, as in a snapshot that was given up.
    let mut record = BackupRecord::default();
    for film in &films {
        assert!(
            record.made.is_none()
                && (record.head.is_none() || failure_of(&record).0.contains("is incomplete"))
        );
        allow(film, 0o600);
        record = bob.back_up(&record, clock()).await;
    }

    assert!(record.failure.is_none() && record.proven.is_some(), "{record:?}");
    let used = bob.fixture.vault.usage(&home("bob")).unwrap().used;
    assert!((3 << 20..7 << 19).contains(&used), "{used} bytes");
}
