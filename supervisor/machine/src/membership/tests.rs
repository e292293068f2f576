//! A change of membership is interrupted at each of its steps.

use super::*;

fn write(path: PathBuf, text: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
}

const OLD: [&str; 5] =
    ["identity/authority.pem", "identity.next/own", "raft/log.redb", "members.json", "refused"];

/// Creates the files of a member with one volume.
fn member(root: &Path) -> Paths {
    let paths = Paths { data: root.join("data"), run: root.join("run") };
    for file in OLD.into_iter().chain(["volumes/mail/image", "home.yaml"]) {
        write(paths.data.join(file), "old");
    }
    write(paths.lease_page(), "old");
    paths
}

fn prepare(paths: &Paths) -> Preparation {
    let preparation = Preparation::begin(paths).unwrap();
    for file in ["members.json", "identity/authority.pem"] {
        write(preparation.dir().join(file), "new");
    }
    preparation
}

fn assert_changed(paths: &Paths) {
    let read =
        |file: &str| fs::read_to_string(paths.data.join(file)).unwrap_or_else(|e| format!("{file}: {e}"));
    assert_eq!(["identity/authority.pem", "members.json"].map(read), ["new"; 2]);
    assert_eq!(OLD.map(|file| read(&format!("former.1/{file}"))), ["old"; 5]);
    assert_eq!(["volumes/former.1/mail/image", "home.yaml"].map(read), ["old"; 2]);

    let gone = ["raft", "refused", "volumes/mail", "next", "next.arriving", "former", "former.2"];
    assert_eq!(gone.iter().find(|name| paths.data.join(name).exists()), None);
    assert!(!paths.lease_page().exists());
    assert!(Former::all(paths).unwrap()[0].belongs_to("old").unwrap());
    assert!(Former::all(paths).unwrap()[0].in_sync_sets().unwrap().is_empty(), "it had no readable log");
}

#[test]
fn nothing_changes_until_the_new_identity_is_there() {
    let root = tempfile::tempdir().unwrap();
    let paths = member(root.path());
    let preparation = Preparation::begin(&paths).unwrap();
    assert!(Preparation::begin(&paths).is_err(), "one at a time");

    write(preparation.dir().join("members.json"), "new");
    finish(&paths).unwrap();
    drop(preparation);

    assert!(OLD.iter().all(|file| fs::read_to_string(paths.data.join(file)).unwrap() == "old"));
    assert!(!prepared_dir(&paths).exists() && Former::all(&paths).unwrap().is_empty());
}

#[test]
fn a_change_that_fails_at_any_step_is_finished_by_the_next_process() {
    // A folder that is not empty stands in the way of one move.
    let obstacles = [
        "volumes/former.1/mail",
        "former.1/members.json",
        "former.1/raft",
        "former.1/identity",
        "next.arriving",
    ];
    for obstacle in obstacles {
        let root = tempfile::tempdir().unwrap();
        let paths = member(root.path());
        let preparation = prepare(&paths);

        write(paths.data.join(obstacle).join("in the way"), "");
        assert!(preparation.finish().is_err(), "{obstacle}");

        fs::remove_dir_all(paths.data.join(obstacle)).unwrap();
        finish(&paths).unwrap();
        assert_changed(&paths);
    }
}

#[test]
fn a_change_is_finished_after_a_part_of_the_new_files_has_arrived() {
    for arrived in [&["members.json"][..], &["members.json", "identity"]] {
        let root = tempfile::tempdir().unwrap();
        let paths = member(root.path());
        drop(prepare(&paths));
        Former::numbered(&paths, 1).set_aside().unwrap();
        fs::rename(prepared_dir(&paths), arriving_dir(&paths)).unwrap();
        for name in arrived {
            fs::rename(arriving_dir(&paths).join(name), paths.data.join(name)).unwrap();
        }

        finish(&paths).unwrap();
        assert_changed(&paths);
    }
}

#[test]
fn a_change_waits_for_the_processes_and_keeps_earlier_ones() {
    let root = tempfile::tempdir().unwrap();
    let paths = member(root.path());
    let process = membership_lock(&paths).unwrap();
    flock(&process, FlockOperation::LockShared).unwrap();
    let preparation = prepare(&paths);
    assert!(preparation.units_run);

    let finishing = std::thread::spawn(move || preparation.finish().unwrap());
    std::thread::sleep(4 * LOCK_RETRY_DELAY);
    assert!(paths.data.join("raft").exists());

    drop(process);
    assert_eq!(finishing.join().unwrap().volumes().unwrap(), ["mail".parse().unwrap()]);
    assert_changed(&paths);

    assert_eq!(prepare(&paths).finish().unwrap().dir(), paths.data.join("former.2"));
    assert!(paths.data.join("former.1/raft").exists());
}
