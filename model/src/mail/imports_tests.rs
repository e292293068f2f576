//! An import's life in the home's state.

use super::*;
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

fn importing() -> State {
    let (mut state, mut spec) = (joined(3), home_spec(3));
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
    change(&mut state, ImportsChange::End { id: 2, why: "it was stopped".into() });
    assert!(state.secrets.is_empty());
    assert_eq!(state.mail[&mail()].imports.running().count(), 0);
}

#[test]
fn an_end_before_all_is_copied_says_so() {
    let half = FolderPosition { done: 1, until: 2, ..FolderPosition::default() };
    let following = ImportProgress { rounds: 1, ..ImportProgress::default() };
    for (progress, is_behind) in [
        (ImportProgress::default(), true),
        (ImportProgress { folders: [("INBOX".to_owned(), half)].into(), ..following.clone() }, true),
        (ImportProgress { paused: Some("no answer".into()), ..following.clone() }, true),
        (following, false),
    ] {
        let mut state = importing();
        change(&mut state, ImportsChange::Advance { id: 1, progress });
        change(&mut state, ImportsChange::End { id: 1, why: "it was stopped".into() });
        let told = &state.events.back().unwrap().text;
        assert_eq!(told.contains("mail may be missing"), is_behind, "{told}");
    }
}

#[test]
fn a_pause_is_told_once() {
    let mut state = importing();
    for why in ["the mailbox is full", "no answer"] {
        let progress = ImportProgress { paused: Some(why.into()), ..ImportProgress::default() };
        change(&mut state, ImportsChange::Advance { id: 1, progress });
    }
    assert_eq!(state.events.iter().filter(|event| event.key == "import-paused/1").count(), 1);
}

#[test]
fn it_ends_days_after_the_mx_has_turned_unless_mail_is_still_to_come() {
    let mut job = importing().mail[&mail()].imports.jobs[0].clone();
    let began = job.started_ms;
    let day = |days: u64| began + days * DAY_MS;
    assert_eq!(job.reason_to_end(day(30)), None);
    job.progress.mx_turned_ms = Some(day(30));
    assert_eq!(job.reason_to_end(day(33)), None);
    assert_eq!(job.reason_to_end(day(34)).unwrap(), "the MX record has named this home for 4 days");
    job.progress.paused = Some("the mailbox is full".into());
    assert_eq!(job.reason_to_end(day(34)), None);
    assert_eq!(job.reason_to_end(day(90)).unwrap(), "it began 90 days ago");
}
