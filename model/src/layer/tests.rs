//! The rules for layers, as tables.

use super::*;
use crate::Command;
use crate::testing::{box_volume, done, mail, mail_on, serving_home};

/// Returns a home in which `mail` is a service without a recipe, in epoch 9.
fn home() -> State {
    let mut state = serving_home(3, 1);
    state.services.get_mut(&mail()).unwrap().epoch = 9;
    state
}

#[test]
fn a_layer_is_outdated_once_its_service_has_run_elsewhere() {
    // A case has the runs as they are recorded, and for each radiator the first epoch whose layer may still start.
    type Case = (&'static str, &'static [(NodeId, u64)], [u64; 3]);
    let cases: [Case; 8] = [
        ("nothing is known, as after an upgrade", &[], [0, 0, 0]),
        ("the first note spares its own radiator", &[(1, 5)], [0, 5, 5]),
        ("a restart in place", &[(1, 1), (1, 2)], [0, 1, 1]),
        ("a move", &[(1, 1), (2, 2)], [2, 1, 2]),
        ("there and back", &[(1, 1), (2, 2), (1, 3)], [2, 3, 3]),
        ("a standby notes an old run late", &[(1, 5), (2, 3)], [0, 5, 5]),
        ("a standby notes an old run first", &[(2, 3), (1, 5)], [3, 5, 5]),
        ("epochs that the home has not had", &[(1, 1), (2, 0), (3, 10)], [0, 1, 1]),
    ];

    for (what, runs, expected) in cases {
        let mut state = home();
        for &(node, epoch) in runs {
            done(&mut state, Command::RecordRun { service: mail(), node, epoch });
        }
        assert_eq!(
            [1, 2, 3].map(|node| state.layer_rules(&mail(), node).outdated_before),
            expected,
            "{what}"
        );
    }
}

#[test]
fn a_recipe_has_no_layer_to_look_after() {
    let mut state = home();
    state.declared.as_mut().unwrap().spec.services.insert(mail(), mail_on(box_volume()));
    state.last_runs.insert(mail(), LastRun { radiator: 2, since_epoch: 1, former_epoch: 0 });
    assert_eq!(state.layer_rules(&mail(), 1).outdated_before, 0);
    assert!(!state.is_new_run(&mail(), 1, 2));
    assert!(!state.layer_rules(&mail(), 2).keeps(Path::new("/etc/passwd")));
}

#[test]
fn temporary_and_disposable_files_are_not_kept() {
    let rules = LayerRules { disposable: vec!["/app/thumbs".into()], ..LayerRules::default() };
    for (path, is_kept) in [
        ("/app/data/db.sqlite", true),
        ("/etc/app.conf", true),
        ("/tmpl/page", true),
        ("/var/lib/app/catalog", true),
        ("/app/thumbs-of-users/1", true),
        ("/app/thumbs/1.jpg", false),
        ("/tmp/upload", false),
        ("/run/s6/state", false),
        ("/var/cache/nginx/proxy_temp/1", false),
        ("/var/lib/php/sessions/sess_1", false),
        ("/usr/lib/python3/json/__pycache__/tool.cpython-311.pyc", false),
        ("/home/app/.cache/pip/wheel", false),
        ("/home/app/.bash_history", false),
        ("/var/log/app.log", false),
        ("/app/data/000003.log", true),
        ("/app/data/hsqldb.log", true),
    ] {
        assert_eq!(rules.keeps(Path::new(path)), is_kept, "{path}");
    }
}

#[test]
fn the_first_start_is_remembered_however_many_follow() {
    let mut windows = StartWindows::default();
    for (from, to) in [(0, 10), (100, 110), (105, 130)] {
        windows.add(from, to);
    }
    assert_eq!(
        [10, 11, 99, 100, 130, 131].map(|at| windows.contains(at)),
        [true, false, false, true, true, false]
    );

    (1..=100).for_each(|start| windows.add(start * 1000, start * 1000 + 10));
    assert_eq!([5, 120, 1000, 100_000].map(|at| windows.contains(at)), [true, true, false, true]);
}

#[test]
fn a_folder_has_one_example() {
    let files = ["/app/data/db", "/app/data/db-wal", "/app/files/1", "/etc/a.conf", "/etc/b.conf"];
    let expected = ["/app/data/db", "/app/files/1", "/etc/a.conf", "/etc/b.conf"];
    assert_eq!(Vec::from_iter(examples_of(files.map(Path::new))), expected);
    assert_eq!(examples_of(["/a/b/c/d/e/f/1/x", "/a/b/c/d/e/f/2/x"].map(Path::new)).len(), 1);
}

#[test]
fn a_volume_is_proposed_only_where_it_hides_nothing_of_the_image() {
    for (file, expected) in [
        ("/app/data/db", Some("/app/data")),
        ("/app/data/2027/01/photo.jpg", Some("/app/data")),
        ("/var/lib/notes/db", Some("/var/lib/notes")),
        ("/data/db", Some("/data")),
        ("/app/db.sqlite", None),
        ("/etc/app.conf", None),
        ("/db", None),
    ] {
        let folder = folder_to_mount(Path::new(file), |folder| folder == Path::new("/app"));
        assert_eq!(folder, expected.map(Path::new), "{file}");
    }
}

#[test]
fn the_oldest_and_the_newest_copies_stay_for_a_week() {
    let times = BTreeSet::from([1, 2, 3, 4, 5]);
    for (now, expired) in [(0, vec![2, 3]), (9, vec![2, 3]), (SET_ASIDE_MS + 1, vec![1, 3])] {
        assert_eq!(Vec::from_iter(expired_copies(&times, now)), expired, "at {now}");
    }
    assert_eq!(expired_copies(&times, SET_ASIDE_MS + 5), times);
}
