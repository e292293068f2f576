//! An import's life in the home's state.

use super::*;
use crate::event::{Fact, MailEvent};
use crate::mail::MailChange;
use crate::testing::{box_volume, declare, done, home_spec, joined, mail, mail_on};
use crate::{Command, State};

fn change(state: &mut State, change: ImportsChange) {
    done(state, Command::Mail { service: mail(), change: Box::new(MailChange::Imports(change)) });
}

fn start(state: &mut State, id: u32) {
    let source = ImportSource {
        host: "imap.example.net".into(),
        port: 993,
        user: "m".into(),
        root_pem: None,
        certificate: None,
    };
    let password = Sealed { nonce: [0; 12], bytes: vec![1], key: state.keys.sealed_under };
    change(state, ImportsChange::Start { id, account: "marie".into(), source, password });
}

fn steps(state: &State) -> Vec<&ImportEvent> {
    let steps = state.events.iter().filter_map(|event| match &event.fact {
        Fact::Mail(MailEvent { kind: MailEventKind::Import { step, .. }, .. }) => Some(step),
        _ => None,
    });
    steps.collect()
}

fn importing() -> State {
    let mut state = joined(3);
    let mut spec = home_spec(3);
    spec.services.insert(mail(), mail_on(box_volume()));
    let command = declare(&state, spec);
    done(&mut state, command);
    start(&mut state, 1);
    state
}

#[test]
fn the_password_is_kept_for_as_long_as_its_import_runs() {
    let mut state = importing();
    assert_eq!(Vec::from_iter(state.secrets.keys()), ["mail-import/1"]);

    start(&mut state, 2);
    assert_eq!(Vec::from_iter(state.secrets.keys()), ["mail-import/2"]);
    assert_eq!(state.mail[&mail()].imports.jobs.len(), 1);

    change(&mut state, ImportsChange::End { id: 2, reason: ImportEndReason::Stopped });
    assert!(state.secrets.is_empty());
    assert_eq!(state.mail[&mail()].imports.running().count(), 0);
}

#[test]
fn an_end_before_all_is_copied_says_so() {
    let half = FolderPosition { done: 1, until: 2, ..FolderPosition::default() };
    let following = ImportProgress { rounds: 1, ..ImportProgress::default() };
    for (progress, was_behind) in [
        (ImportProgress::default(), true),
        (ImportProgress { folders: [("INBOX".to_owned(), half)].into(), ..following.clone() }, true),
        (ImportProgress { paused: Some("no answer".into()), ..following.clone() }, true),
        (following, false),
    ] {
        let mut state = importing();
        change(&mut state, ImportsChange::Advance { id: 1, progress });
        change(&mut state, ImportsChange::End { id: 1, reason: ImportEndReason::Stopped });

        let end = ImportEnd { reason: ImportEndReason::Stopped, was_behind };
        let totals = ImportCounts::default().totals();
        assert_eq!(steps(&state).pop(), Some(&ImportEvent::Ended { end, totals }));
    }
}

#[test]
fn a_pause_is_told_once() {
    let mut state = importing();
    for error in ["the mailbox is full", "no answer"] {
        let progress = ImportProgress { paused: Some(error.into()), ..ImportProgress::default() };
        change(&mut state, ImportsChange::Advance { id: 1, progress });
    }
    assert_eq!(
        steps(&state),
        [&ImportEvent::Begun, &ImportEvent::Paused { error: "the mailbox is full".into() }]
    );
}

#[test]
fn it_ends_days_after_the_mx_has_turned_unless_mail_is_still_to_come() {
    let mut job = importing().mail[&mail()].imports.jobs[0].clone();
    let began = job.started_ms;
    let day = |days: u64| began + days * DAY_MS;
    assert_eq!(job.reason_to_end(day(30)), None);

    job.progress.mx_turned_ms = Some(day(30));
    assert_eq!(job.reason_to_end(day(33)), None);
    assert_eq!(job.reason_to_end(day(34)), Some(ImportEndReason::MxTurned));

    job.progress.paused = Some("the mailbox is full".into());
    assert_eq!(job.reason_to_end(day(34)), None);
    assert_eq!(job.reason_to_end(day(90)), Some(ImportEndReason::TooOld));
}
