//! Mail is commented out in home.yaml for a while and put back: its accounts are still there, and so is the restore
//! that it waits for. Both are deleted with its data.

use thermidor_model::placement::StartReason;
use thermidor_model::restore::{RestoreOptions, RestoreOrder, RestoreStage};
use thermidor_model::state::{MailAccount, State};
use thermidor_model::testing::{box_volume, declare, done, home_spec, mail, serving_home};
use thermidor_model::{Command, Outcome, Proposal, ServiceName};

/// Removes mail from the file, and stops it.
fn comment_out(state: &mut State) {
    let mut without = home_spec(3);
    without.services.clear();
    let commented_out = declare(state, without);
    done(state, commented_out);
    let epoch_was = state.services[&mail()].epoch;
    done(state, Command::Stopped { service: mail(), epoch_was, node: 1 });
}

/// A recovered home in which mail waits for its data.
fn waiting_home() -> State {
    let mut state = serving_home(3, 1);
    let options = RestoreOptions::default();
    done(&mut state, Command::Restore { service: mail(), order: RestoreOrder::Begin { options } });
    state.restores.get_mut(&mail()).unwrap().stage = RestoreStage::Filling { held: true };
    state
}

#[test]
fn a_mail_service_that_returns_keeps_its_accounts() {
    let mut state = serving_home(3, 1);
    let paul = MailAccount { password_hash: "$6$".into(), aliases: ["post".to_owned()].into() };
    let accounts = [("paul".to_owned(), paul)].into();
    state.mail_accounts.insert(mail(), accounts);
    let known = state.mail_accounts.clone();

    let mut without = home_spec(3);
    without.services.clear();
    let commented_out = declare(&state, without);
    done(&mut state, commented_out);
    let epoch_was = state.services[&mail()].epoch;
    done(&mut state, Command::Stopped { service: mail(), epoch_was, node: 1 });
    let put_back = declare(&state, home_spec(3));
    done(&mut state, put_back);
    assert_eq!(state.mail_accounts, known);
}

#[test]
fn mail_accounts_are_deleted_with_the_last_data_of_a_removed_service() {
    let mut state = serving_home(3, 1);
    let paul = MailAccount { password_hash: "$6$".into(), aliases: [].into() };
    state.mail_accounts.insert(mail(), [("paul".to_owned(), paul)].into());
    comment_out(&mut state);
    assert!(!state.mail_accounts.is_empty());
    done(&mut state, Command::RemoveVolume { volume: box_volume() });
    assert!(state.mail_accounts.is_empty());
}

#[test]
fn a_service_that_waits_for_its_restore_still_waits_when_it_returns() {
    let mut state = waiting_home();
    let waits = state.blocked_by_restore(&mail());
    assert!(waits.is_some());
    comment_out(&mut state);
    let put_back = declare(&state, home_spec(3));
    done(&mut state, put_back);
    assert_eq!(state.blocked_by_restore(&mail()), waits, "it would begin on an empty volume");
    comment_out_after_a_start(&mut state);
    done(&mut state, Command::RemoveVolume { volume: box_volume() });
    assert!(state.restores.is_empty(), "nothing is left that could be restored");
}

fn comment_out_after_a_start(state: &mut State) {
    let sets = [(box_volume(), state.volumes[&box_volume()].set_version)].into();
    let epoch_was = state.services[&mail()].epoch;
    let cause = thermidor_model::command::ActivationReason::Start;
    let reason = StartReason::Requested;
    done(state, Command::Activate { service: mail(), epoch_was, to: 1, sets, cause, reason });
    comment_out(state);
}

#[test]
fn a_service_cannot_be_renamed_during_its_restore() {
    let mut state = waiting_home();
    let mut spec = home_spec(3);
    let service = spec.services.remove(&mail()).unwrap();
    spec.services.insert(ServiceName::new("post").unwrap(), service);
    let before = state.clone();
    let renamed = declare(&state, spec.clone());
    let Outcome::Refused(reason) = state.apply(&Proposal { at_ms: 1_000_000, command: renamed }) else {
        panic!("post would begin on an empty volume");
    };
    assert!(reason.to_string().contains("being restored from backups of mail"), "{reason}");
    assert_eq!(state, before);
    done(&mut state, Command::Restore { service: mail(), order: RestoreOrder::Cancel });
    let renamed = declare(&state, spec);
    done(&mut state, renamed);
}
