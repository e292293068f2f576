//! Services whose containers have data outside their volumes.

use super::fixture::*;
use thermidor_model::layer::{LastRun, LayerTie};
use thermidor_model::spec::MountSpec;
use thermidor_model::{Command, VolumeName};

fn data() -> LayerTie {
    LayerTie::Data("/app/db".into())
}

/// Mail is tied to the salon, although only bureau wants heat.
fn tied(tie: LayerTie) -> Home {
    let mut home = Home::running_in(SALON);
    home.state.last_runs.insert(mail(), LastRun { radiator: SALON, since_epoch: 1, former_epoch: 0 });
    home.layer_ties.insert((SALON, mail()), tie);
    home.demand_w = [(SALON, 0.0), (BUREAU, 250.0), (CAVE, 0.0)].into();
    home.run(5_000);
    home
}

#[test]
fn heat_moves_a_service_only_once_it_is_known_to_leave_nothing_behind() {
    for (tie, text) in [
        (data(), "keeps data in /app/db, which is in no volume"),
        (LayerTie::SlowStart, "takes more than a minute to start in a new container"),
        (LayerTie::Unchecked, "has not been checked for data outside its volumes yet"),
    ] {
        let mut home = tied(tie);
        assert_eq!(home.sentence(), format!("mail stays on salon: it {text}, so heat does not move it"));

        home.layer_ties.clear();
        home.run(5_000);
        assert_eq!(home.active(), Some(BUREAU));
    }
}

#[test]
fn a_command_and_a_failure_still_move_it() {
    let mut home = tied(data());
    home.apply(Command::RequestMove { service: mail(), to: CAVE });
    home.run(5_000);
    assert_ne!(home.active(), Some(SALON));

    let mut home = tied(data());
    home.alive.remove(&SALON);
    home.observed.leader = CAVE;
    home.run(15_000);
    assert_eq!(home.active(), Some(BUREAU));
}

#[test]
fn after_a_stop_it_starts_where_its_latest_data_is() {
    for (tied_to, expected) in [(SALON, SALON), (CAVE, BUREAU)] {
        let mut home = tied(data());
        home.apply(Command::SetStopped { service: mail(), stopped: true });
        home.run(5_000);
        assert_eq!(home.active(), None);

        home.layer_ties = [((tied_to, mail()), data())].into();
        home.apply(Command::SetStopped { service: mail(), stopped: false });
        home.run(5_000);
        assert_eq!(home.active(), Some(expected));
    }
}

#[test]
fn a_new_unnamed_volume_has_one_replica_until_the_service_has_started_with_its_data() {
    let mut home = tied(data());
    let folders = ["/app/db".to_owned()].into();
    home.apply(Command::AddUnnamedFolders { service: mail(), folders, size_min_bytes: 1 << 30 });
    assert_no_failover_during_the_copy(home, "mail-unnamed");
}

#[test]
fn a_new_declared_volume_has_one_replica_until_the_service_has_started_with_its_data() {
    let mut home = tied(data());
    let mut spec = home.state.spec().unwrap().clone();
    let name: VolumeName = "db".parse().unwrap();
    let service = spec.services.get_mut(&mail()).unwrap();
    let first = service.volumes[0].clone();
    service.volumes.push(MountSpec { volume: name.clone(), path: "/app/db".into(), ..first.clone() });
    spec.volumes.insert(name, spec.volumes[&first.volume].clone());
    home.declare(spec);
    assert_no_failover_during_the_copy(home, "db");
}

#[test]
fn an_older_volume_gets_its_second_replica_although_its_service_does_not_start() {
    let mut home = tied(data());
    let folders = ["/app/db".to_owned()].into();
    home.apply(Command::AddUnnamedFolders { service: mail(), folders, size_min_bytes: 1 << 30 });
    while home.state.volumes["mail-unnamed"].active.is_none() {
        home.tick();
    }

    home.ended.insert(SALON);
    home.state.volumes.get_mut("mail-unnamed").unwrap().epoch += 1;
    home.run(2_000);
    assert!(home.state.volumes["mail-unnamed"].replicas.len() > 1);
}

fn assert_no_failover_during_the_copy(mut home: Home, volume: &str) {
    let replicas = |home: &Home| home.state.volumes[volume].replicas.len();

    // The data is copied after the activation, while no container runs.
    while home.state.volumes[volume].active.is_none() {
        home.tick();
        assert!(replicas(&home) <= 1);
    }
    home.ended.insert(SALON);
    home.run(2_000);
    assert_eq!((home.active(), replicas(&home)), (Some(SALON), 1));

    home.alive.remove(&SALON);
    home.observed.leader = CAVE;
    home.run(15_000);
    assert!(home.active().is_none_or(|active| active == SALON), "it would start without its data");

    home.alive.insert(SALON);
    home.ended.clear();
    home.run(15_000);
    assert_eq!((home.active(), replicas(&home)), (Some(SALON), 3));
}
