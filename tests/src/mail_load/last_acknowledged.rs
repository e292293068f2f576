//! Checks the last operation that a home acknowledged before a power cut. No later operation can have made it durable
//! by accident.

use super::clients::{PASSWORD, Step, USER, carry_out};
use super::compare::{Finding, compare};
use super::faults::{Fault, FaultKind, RadiatorRole};
use super::home::MailHome;
use super::model::{INBOX, Operation};
use super::shared_state::SharedState;
use anyhow::{Context, Result, anyhow, ensure};
use std::collections::BTreeSet;
use std::time::Duration;
use thermidor_lab::client::imap::{Imap, ImapError};

/// This is longer than a file system takes to write unsynced data on its own.
const WRITEBACK_DELAY: Duration = Duration::from_secs(6);
const UNPLUG: Fault =
    Fault { kind: FaultKind::Unplug, whose: RadiatorRole::Active, after_ms: 0, lasts_ms: 1_000 };

/// Sets a flag, moves a message, expunges one, each as the last operation before the active loses its power and page
/// cache. Returns everything that differs from the acknowledged state.
pub fn check_last_acknowledged(test: &str) -> Result<Vec<Finding>> {
    let home = MailHome::form(test)?;
    let state = SharedState::default();
    let inbox = || INBOX.to_owned();
    let last = [
        ("stored", Operation::Store(inbox(), "\\Seen", true)),
        ("moved", Operation::Move(inbox(), "Archive".into())),
        ("expunged", Operation::Expunge(inbox())),
    ];

    let mut findings = Vec::new();
    for (name, operation) in last {
        let id = format!("{name}@maison.example");
        act(&home, &state, &id, Operation::Append(inbox(), BTreeSet::from(["\\Flagged"])))?;
        std::thread::sleep(WRITEBACK_DELAY);

        act(&home, &state, &id, operation)?;
        home.cause_faults(&[UNPLUG], &|text| println!("{name}, then {text}"))?;
        home.wait_until_healed().with_context(|| format!("{name}, then unplugged"))?;

        let seen = home.list()?;
        findings = compare(&state.lock().model, &seen, state.now()).findings;
        println!("{name}, then unplugged: {findings:?}");
    }
    Ok(findings)
}

/// Does an operation that must be acknowledged.
fn act(home: &MailHome, state: &SharedState, id: &str, operation: Operation) -> Result<()> {
    let endpoints = home.endpoints();
    let uid = {
        let shared = state.lock();
        let copy = shared.model.messages.get(id).and_then(|message| message.copies.get(INBOX));
        copy.and_then(|copy| copy.uid)
    };

    let done = home.lab().as_client(|| {
        let mut session = Imap::open(endpoints.imap, USER, PASSWORD)?;
        Ok::<_, ImapError>(carry_out(state, &mut session, Step::Do(id.to_owned(), uid, operation), 0))
    })?;
    ensure!(done.map_err(|error| anyhow!("{id}: {error:?}"))?, "{id}: the session was lost");

    let account = &state.lock().account;
    let unacknowledged = account.operations.values().map(|ends| ends[1] + ends[2]).sum::<u64>();
    ensure!(unacknowledged == 0, "{id} was not acknowledged");
    Ok(())
}
