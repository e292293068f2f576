//! Apps with a folder under `host:`: which radiator's folder counts, and when they move for heat.

use super::fixture::*;
use thermidor_model::failure::Failure;
use thermidor_model::folder_observation::{FolderObservation, KnownFolder};
use thermidor_model::spec::{AppSpec, HomeSpec, MountSource, PartMount, PartSpec};
use thermidor_model::telemetry::Readiness;
use thermidor_model::{NodeId, testing};

const USB: &str = "/mnt/usb";

fn mounting(path: &str, read_only: bool) -> AppSpec {
    let source = MountSource::Host { path: path.into(), propagation: None };
    let mounts = vec![PartMount { source, path: "/photos".into(), read_only }];
    let part = PartSpec { mounts, ..PartSpec::default() };
    AppSpec { parts: [("web".to_owned(), part)].into(), ..AppSpec::default() }
}

/// Turns mail into an app. An app's volume has the app's name.
fn make_app(spec: &mut HomeSpec, app: AppSpec) {
    let mail = spec.services.get_mut(&mail()).unwrap();
    mail.app = Some(Box::new(app));
    mail.volumes[0].volume = "mail".parse().unwrap();
    spec.volumes = [("mail".parse().unwrap(), testing::volume_spec(1 << 30, 3))].into();
}

fn declared(app: AppSpec) -> Home {
    Home::declared(|spec| make_app(spec, app))
}

/// Each of these radiators reports what it finds, and is ready as its daemon would be.
fn run(home: &mut Home, summaries: &[(NodeId, FolderObservation)]) {
    for node in [SALON, BUREAU, CAVE] {
        home.images.insert(node, Readiness::Preparing("not checked yet".into()));
    }

    for _ in 0..80 {
        for (node, summary) in summaries {
            home.host_folders.insert(*node, [(USB.to_owned(), Some(summary.clone()))].into());
            let Some(least) = home.state.least_in_host_folders(&mail(), *node).remove(USB).flatten() else {
                continue;
            };
            let lack = summary.lack(&least, USB).map(|lack| Readiness::Failed(Failure::lack(&[lack])));
            home.images.insert(*node, lack.unwrap_or(Readiness::Ready));
        }
        home.tick();
    }
}

fn known(home: &Home) -> Option<&KnownFolder> {
    home.state.host_folders_of(&mail())[USB]
}

#[test]
fn the_first_start_waits_for_the_radiator_with_the_disk_however_cold_the_others_are() {
    let bare = FolderObservation::default();
    let strays = FolderObservation::new("/", true);
    let disk = FolderObservation::new(USB, false);
    let mut home = declared(mounting(USB, false));
    home.demand_w.insert(BUREAU, 250.0);

    run(&mut home, &[(SALON, bare.clone()), (BUREAU, strays.clone())]);
    assert_eq!((home.active(), known(&home)), (None, None));

    run(&mut home, &[(SALON, bare), (BUREAU, strays), (CAVE, disk)]);
    assert_eq!(home.active(), Some(CAVE));
    assert_eq!(home.words_for(BUREAU), "this radiator has no file system mounted at /mnt/usb");

    home.alive.remove(&CAVE);
    home.run(15_000);
    assert_eq!(home.active(), Some(CAVE), "it may only be paused there");
    assert!(home.sentence().contains("no file system mounted at /mnt/usb"), "{}", home.sentence());
    assert!(home.remedy().unwrap().contains("`thermidor service accept-folders mail`"));
}

#[test]
fn a_radiator_that_is_away_is_awaited_only_while_the_others_have_bare_folders() {
    let bare = FolderObservation::default();
    let mut home = declared(mounting(USB, false));
    home.alive.remove(&CAVE);
    run(&mut home, &[(SALON, bare.clone()), (BUREAU, bare.clone())]);
    assert_eq!(
        home.sentence(),
        "mail is down: bureau, cave, salon: it is not known yet what /mnt/usb holds on cave"
    );
    assert!(home.remedy().unwrap().contains("`thermidor service accept-folders mail`"));

    run(&mut home, &[(SALON, bare), (BUREAU, FolderObservation::new(USB, true))]);
    assert_eq!(home.active(), Some(BUREAU));
}

#[test]
fn a_folder_that_is_bare_everywhere_is_a_new_one() {
    let mut home = declared(mounting(USB, false));
    run(&mut home, &[SALON, BUREAU, CAVE].map(|node| (node, FolderObservation::default())));
    assert!(home.active().is_some());
}

#[test]
fn an_app_does_not_move_for_heat_away_from_a_folder_that_it_writes_unless_that_is_shared() {
    let shared = AppSpec { shared_paths: ["/mnt".to_owned()].into(), ..mounting(USB, false) };
    for (app, is_tied) in [(mounting(USB, false), true), (mounting(USB, true), false), (shared, false)] {
        let everywhere = [SALON, BUREAU, CAVE].map(|node| (node, FolderObservation::new(USB, true)));
        let mut home = Home::declared(|spec| {
            make_app(spec, app);
            spec.placement.minimum_stay_s = 0;
        });
        home.demand_w.extend([(SALON, 100.0), (BUREAU, 0.0), (CAVE, 0.0)]);
        run(&mut home, &everywhere);
        assert_eq!(home.active(), Some(SALON));

        home.demand_w.extend([(SALON, 0.0), (BUREAU, 250.0)]);
        home.run(5_000);
        assert_eq!(home.active(), Some(if is_tied { SALON } else { BUREAU }));
        if is_tied {
            assert_eq!(
                home.sentence(),
                "mail stays on salon: it writes to /mnt/usb, which `host:` does not declare as shared, so it moves \
                 only after a failure or by command"
            );
        }
    }
}

#[test]
fn paths_of_the_system_are_no_folders_with_data() {
    for (path, read_only) in [("/run/dbus", false), ("/lib/modules", true), ("/var/log/nginx", true)] {
        assert!(mounting(path, read_only).host_folders().is_empty(), "{path}");
    }
    assert_eq!(mounting("/var/log/nginx", false).written_host_folder(), Some("/var/log/nginx"));
}
