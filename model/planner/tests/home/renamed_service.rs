//! A running service gets another name in home.yaml, and keeps its volume and its backups.

use thermidor_model::backup::{BackupRecord, Subject};
use thermidor_model::name::HomeName;
use thermidor_model::spec::HomeSpec;
use thermidor_model::testing::{
    box_volume, declare, done, home_spec, mail, mount, plain_service, service_on, serving_home, volume_spec,
};
use thermidor_model::{Command, ReplicaId, ServiceName, State, VolumeName};
use thermidor_yaml::difference;

#[test]
fn the_volume_of_a_running_service_follows_it_to_its_new_name() {
    let mut state = serving_home(3, 1);
    let post = ServiceName::new("post").unwrap();
    let mut spec = home_spec(3);
    let service = spec.services.remove(&mail()).unwrap();
    spec.services.insert(post.clone(), service);
    let renamed = declare(&state, spec);
    done(&mut state, renamed);
    let epoch_was = state.services[&mail()].epoch;
    done(&mut state, Command::Stopped { service: mail(), epoch_was, node: 1 });
    assert_eq!(state.volumes[&box_volume()].service, post, "the volume's service once mail has stopped");
}

#[test]
fn an_unused_volume_is_created_again_where_its_service_gets_other_volumes() {
    let mut state = serving_home(3, 1);
    let post = ServiceName::new("post").unwrap();
    let films = VolumeName::new("films").unwrap();
    let mut spec = home_spec(3);
    spec.services.insert(post.clone(), service_on(films.clone()));
    spec.volumes.insert(films.clone(), volume_spec(64 << 20, 2));
    let first = declare(&state, spec.clone());
    done(&mut state, first);
    let set_was = state.volumes[&films].set_version;
    done(&mut state, Command::AddReplica { volume: films.clone(), set_was, node: 3, id: ReplicaId(30) });
    // Before it has started it also gets mail's volume, which may be in sync only on another radiator.
    spec.services.remove(&mail());
    spec.services.get_mut(&post).unwrap().volumes.push(mount(box_volume(), "/box"));
    let both = declare(&state, spec);
    done(&mut state, both);
    assert_eq!(state.volumes[&films].in_sync, [3].into());
    let epoch_was = state.services[&mail()].epoch;
    done(&mut state, Command::Stopped { service: mail(), epoch_was, node: 1 });
    assert_eq!(state.volumes[&box_volume()].service, post);
    assert!(state.volumes[&films].replicas.is_empty(), "the next plan chooses its place");
    assert_eq!(state.removed_images.len(), 1);
}

fn service(name: &str) -> ServiceName {
    ServiceName::new(name).unwrap()
}

/// A declaration in which mail has another name.
fn with_mail_as(name: &str) -> HomeSpec {
    let mut spec = home_spec(3);
    let service_spec = spec.services.remove(&mail()).unwrap();
    spec.services.insert(service(name), service_spec);
    spec
}

fn apply(state: &mut State, spec: HomeSpec) {
    let command = declare(state, spec);
    done(state, command);
}

/// Records a backup at alice.
fn backed_up(state: &mut State, name: &str, made: u64) {
    let record = BackupRecord { made: Some(made), ..BackupRecord::default() };
    let at_alice = [(HomeName::new("alice").unwrap(), record)].into();
    state.backups.insert(Subject::Service(service(name)), at_alice);
}

/// When the last backup of a service was made, and the folder for its backups.
fn backups(state: &State, name: &str) -> (Option<u64>, String) {
    let subject = Subject::Service(service(name));
    let made = state.backups.get(&subject).and_then(|all| all.values().next()?.made);
    (made, state.backup_folder(&subject).to_owned())
}

#[test]
fn backups_follow_a_service_and_no_other_one_gets_their_folder() {
    let mut state = serving_home(3, 1);
    backed_up(&mut state, "mail", 7);
    state.unrestored.insert(mail(), 5);
    let before = state.clone();
    apply(&mut state, with_mail_as("post"));
    assert_eq!(backups(&state, "post"), (Some(7), "mail".into()));
    assert_eq!(state.unrestored, [(service("post"), 5)].into());
    let epoch_was = state.services[&mail()].epoch;
    done(&mut state, Command::Stopped { service: mail(), epoch_was, node: 1 });

    // Another service with the old name begins with nothing.
    let mut both = with_mail_as("post");
    both.services.insert(mail(), plain_service());
    apply(&mut state, both);
    assert_eq!(backups(&state, "mail"), (None, "post".into()));
    assert_eq!(backups(&state, "post"), (Some(7), "mail".into()));

    apply(&mut state, with_mail_as("letters"));
    assert_eq!(backups(&state, "letters"), (Some(7), "mail".into()));
    apply(&mut state, home_spec(3));
    assert_eq!((&state.backups, &state.unrestored), (&before.backups, &before.unrestored));
    assert_eq!(backups(&state, "mail"), (Some(7), "mail".into()));
}

#[test]
fn backups_of_an_earlier_service_with_the_new_name_are_kept_under_the_old_one() {
    let mut state = serving_home(3, 1);
    backed_up(&mut state, "mail", 7);
    backed_up(&mut state, "post", 3);
    let shown = difference(state.spec(), &with_mail_as("post"), &state).to_string();
    assert!(shown.contains("those of an earlier post are kept under the name mail"), "{shown}");
    apply(&mut state, with_mail_as("post"));
    assert_eq!(backups(&state, "post"), (Some(7), "mail".into()));
    assert_eq!(backups(&state, "mail"), (Some(3), "post".into()));
}

#[test]
fn a_rename_that_leaves_backups_behind_explains_how_to_restore_them() {
    let words = "its backups start again: `thermidor restore mail --to DIR` restores from the earlier ones";
    let stay = |mut state: State, spec: HomeSpec, new: &str| {
        let shown = difference(state.spec(), &spec, &state).to_string();
        assert!(shown.contains(words), "{shown}");
        apply(&mut state, spec);
        assert_eq!(backups(&state, "mail"), (Some(7), "mail".into()));
        assert_eq!(backups(&state, new), (None, new.into()));
    };
    let mut state = serving_home(3, 1);
    backed_up(&mut state, "mail", 7);
    // In a vault this name means something else.
    stay(state.clone(), with_mail_as("data"), "data");
    // One service takes the place of two.
    let films = VolumeName::new("films").unwrap();
    let mut spec = home_spec(3);
    spec.volumes.insert(films.clone(), volume_spec(64 << 20, 2));
    spec.services.insert(service("films"), service_on(films.clone()));
    apply(&mut state, spec.clone());
    spec.services = with_mail_as("post").services;
    spec.services.get_mut(&service("post")).unwrap().volumes.push(mount(films, "/films"));
    stay(state, spec, "post");
}

#[test]
fn a_stopped_service_stays_stopped_under_its_new_name() {
    let mut state = serving_home(3, 1);
    done(&mut state, Command::SetStopped { service: mail(), stopped: true });
    let renamed = declare(&state, with_mail_as("post"));
    done(&mut state, renamed);
    assert_eq!(state.overrides.stopped, [service("post")].into());
}
