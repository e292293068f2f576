//! Pins the lines on the socket: during an upgrade, the command line and the daemon are of different versions.

use super::*;
use crate::backups::BackupChange;
use crate::mail::{dns, imports, people, queue};
use crate::{Expected, Reply, Warned, updates, upgrade};
use thermidor_model::Outcome;
use thermidor_model::testing::mail;

/// Checks that a request is sent as this line, and that the daemon reads the line as that request.
#[track_caller]
fn assert_sent_as(request: impl TypedRequest<Table = Request>, line: &str) {
    let request = request.into_table();
    assert_eq!(serde_json::to_string(&request).unwrap(), line);
    assert_eq!(format!("{:?}", serde_json::from_str::<Request>(line).unwrap()), format!("{request:?}"));
}

#[test]
fn requests_are_sent_as_released_versions_send_them() {
    assert_sent_as(Status, r#"{"do":"status"}"#);
    assert_sent_as(WebAuthority, r#"{"do":"web-authority"}"#);
    assert_sent_as(InviteWitness { ttl_s: 60 }, r#"{"do":"invite-witness","ttl_s":60}"#);
    assert_sent_as(
        SetSecret { name: "a".into(), value: None },
        r#"{"do":"set-secret","name":"a","value":null}"#,
    );
    assert_sent_as(
        Logs {
            service: mail(),
            part: None,
            follow: true,
            tail: 5,
            since_ms: None,
            until_ms: None,
            timestamps: false,
        },
        r#"{"do":"logs","service":"mail","follow":true,"tail":5}"#,
    );

    let subject = Subject::Service(mail());
    let change = BackupChange::ForgetBefore(7);
    let request = ChangeRequest { subject, at: None, change, dry_run: true };
    let fields = serde_json::to_string(&request).unwrap();
    assert_sent_as(ChangeBackups { request }, &fields.replacen('{', r#"{"do":"change-backups","#, 1));
}

#[test]
fn requests_inside_others_are_sent_as_released_versions_send_them() {
    let line = |request: &str| format!(r#"{{"do":"mail","service":"mail","ask":{request}}}"#);
    assert_sent_as(Mail { service: mail(), request: people::Aliases }, &line(r#"{"People":"Aliases"}"#));
    assert_sent_as(Mail { service: mail(), request: queue::List }, &line(r#"{"Queue":"List"}"#));

    let write = dns::Write { turn_mx: true };
    assert_sent_as(Mail { service: mail(), request: write }, &line(r#"{"Dns":{"Write":{"turn_mx":true}}}"#));
    let stop = imports::Stop { account: "lea".into() };
    assert_sent_as(
        Mail { service: mail(), request: stop },
        &line(r#"{"Imports":{"Stop":{"account":"lea"}}}"#),
    );

    assert_sent_as(
        Update(updates::Show { service: mail() }),
        r#"{"do":"update","ask":{"show":{"service":"mail"}}}"#,
    );
    assert_sent_as(
        Upgrade { radiator: None, step: upgrade::Report },
        r#"{"do":"upgrade","radiator":null,"step":"report"}"#,
    );
}

#[test]
fn unknown_fields_are_ignored() {
    let read = |line: &str| serde_json::from_str::<Request>(line).unwrap();
    assert!(matches!(read(r#"{"do":"status","later":1}"#), Request::Status(_)));
    assert!(matches!(read(r#"{"do":"invite","ttl_s":1,"reply":2}"#), Request::Invite { ttl_s: 1, .. }));
}

#[test]
fn a_command_that_was_carried_out_is_answered_as_released_versions_answer_it() {
    let line = |response: Done, warnings: Vec<String>| {
        let response = Expected::default().with_warnings(Warned { response, warnings }).unwrap();
        serde_json::to_string(&Reply::Ok(response)).unwrap()
    };

    for (outcome, done) in [
        (Outcome::Done, "Done"),
        (Outcome::Joined(3), "Joined(3)"),
        (Outcome::Epoch(4), "Epoch(4)"),
        (Outcome::Set(6), "Set(6)"),
    ] {
        assert_eq!(line(outcome.try_into().unwrap(), vec![]), format!(r#"{{"ok":{{"done":"{done}"}}}}"#));
    }

    assert_eq!(
        line(Done::member_removed(), vec!["why".into()]),
        r#"{"ok":{"command_warnings":["why"],"done":"left"}}"#
    );
}
