//! What a home does for its mail as months pass: it renews the certificate, checks each night and changes the DKIM
//! keys.

use anyhow::{Context, Result, ensure};
use std::cell::Cell;
use thermidor_api::states::RadiatorState;
use thermidor_api::{client, request};
use thermidor_lab::command::output;
use thermidor_model::event::{Fact, ProblemEvent};
use thermidor_model::mail::MailRecords;
use thermidor_model::mail::imports::{ImportEnd, ImportEndReason, ImportJob, import_secret};
use thermidor_model::problem::ProblemId;
use thermidor_model::{ProblemCode, ProblemSubject, State};
use thermidor_tests::homes::apps::{eventually, move_app, radiator_of};
use thermidor_tests::homes::provider::{MAIL, ProviderHome, TestSteps};
use thermidor_tests::homes::three_radiators::RADIATORS;

const HOUR_S: i64 = 3_600;
const DAY_S: i64 = 24 * HOUR_S;
const DMARC: &str = "_dmarc";

/// The exit code of a command that lacks a quorum.
const NO_QUORUM: i32 = 3;

const OLD_PROVIDER: &str = "old.example.com";

/// Caddy keeps this computer's time, and its ACME server has no setting for a certificate's life.
pub const END_CERTIFICATE: &str = "cd /srv/web/caddy/certificates/*/mail.example.org; \
    openssl x509 -in mail.example.org.crt -key mail.example.org.key -days 0 -out ended; sleep 1; \
    mv ended mail.example.org.crt";

struct AgeingHome {
    provider: ProviderHome,
    ahead_s: Cell<i64>,
}

impl AgeingHome {
    fn state(&self) -> Result<State> {
        Ok(client::call(&self.provider.home.lab.radiator(RADIATORS[0])?.paths()?, request::State)?)
    }

    fn records(&self) -> Result<MailRecords> {
        self.state()?.mail.values().next().cloned().context("mail has no records")
    }

    fn wait(&self, what: &str, condition: impl Fn(&MailRecords) -> bool) -> Result<MailRecords> {
        eventually(what, || {
            let records = self.records()?;
            ensure!(condition(&records), "{:?}\n{:?}", records.dkim, records.checks);
            Ok(records)
        })
    }

    /// The daemons' timers do not follow the wall clock, but a change of the state wakes them.
    fn advance_clocks(&self, span_s: i64) -> Result<()> {
        self.ahead_s.set(self.ahead_s.get() + span_s);
        self.provider.set_clocks(self.ahead_s.get())?;
        self.provider.home.set_secret("test/clock", &self.ahead_s.get().to_string())
    }

    /// Changes the zone behind the home's back.
    fn edit_zone(&self, verb: &str, record: &[&str]) -> Result<()> {
        for (verb, rest) in [("zone-begin", &[][..]), (verb, record), ("zone-commit", &[][..])] {
            let mut knotc = self.provider.home.lab.client("knotc");
            output(knotc.args(["-s", "/run/internet/knot.sock", verb, "example.org"]).args(rest))?;
        }
        Ok(())
    }

    fn has_text(&self, label: &str) -> Result<bool> {
        let mut kdig = self.provider.home.lab.client("kdig");
        Ok(!output(kdig.args(["+short", &format!("{label}.example.org"), "TXT"]))?.trim().is_empty())
    }

    /// The serial number and the key of the certificate that mail shows, once it is trusted and not `old`.
    fn certificate_after(&self, old: &str) -> Result<(String, String)> {
        eventually("a new certificate on port 993", || {
            let shown = output(&mut self.provider.client_command("evening.py", &["shown_certificate"], 30))?;
            let (serial, key) = shown.split_once('\n').with_context(|| shown.clone())?;
            ensure!(serial != old, "it still shows {serial}");
            Ok((serial.to_owned(), key.to_owned()))
        })
    }

    fn renewal(&self) -> Result<()> {
        let home = &self.provider.home;
        let (serial, key) = self.certificate_after("")?;
        let web = radiator_of(home, "web")?;
        let elsewhere =
            RADIATORS.into_iter().find(|name| *name != web.name()).context("no other radiator")?;
        move_app(home, MAIL, elsewhere)?;

        web.run("docker", &["exec", "thermidor.maison.web", "sh", "-ec", END_CERTIFICATE])?;
        home.run_here(&["service", "restart", "web"])?;
        ensure!(self.certificate_after(&serial)?.1 == key, "it has another key, so it was not renewed");
        self.provider.client("evening.py", &["certificate"])
    }

    fn old_tlsa_record(&self) -> Result<()> {
        self.edit_zone("zone-set", &["_25._tcp.mail", "1", "TLSA", "3", "1", "1", "00ff"])?;
        let printed = self.provider.home.expect_refusal_on(RADIATORS[0], &["mail", "check"])?;
        ensure!(printed.contains("DANE"), "{printed}");
        self.edit_zone("zone-unset", &["_25._tcp.mail", "TLSA"])?;
        self.provider.run(&["mail", "check"], "").map(drop)
    }

    fn theft(&self) -> Result<()> {
        let home = &self.provider.home;
        let stolen = RADIATORS[2];
        let (serial, key) = self.certificate_after("")?;

        home.lab.radiator(stolen)?.power_off()?;
        let run_elsewhere = [MAIL, "web"];
        // A member is silent only in a home that has a leader, which `leave` needs.
        home.wait(60, "mail and web on the others", |status| {
            status.member(stolen).is_some_and(|member| member.state == RadiatorState::Silent)
                && run_elsewhere.iter().all(|service| status.runs_on(service).is_some_and(|on| on != stolen))
        })?;

        home.run_here(&["leave", stolen, "--stolen"])?;
        ensure!(self.certificate_after(&serial)?.1 != key, "the certificate has the stolen key");
        self.change_of_keys(HOUR_S)
    }

    /// Follows a change of keys, from the successor's records to the deletion of the old ones, which stay for
    /// `kept_s`.
    fn change_of_keys(&self, kept_s: i64) -> Result<()> {
        let is_seen =
            |records: &MailRecords| records.dkim.next.as_ref().is_some_and(|key| key.seen_ms.is_some());
        let keys = self.wait("the records of a new DKIM key", is_seen)?.dkim;
        let old = keys.signing.context("no key signs")?.public;
        let new = keys.next.context("no new key")?.public;

        self.provider.client("evening.py", &["signs_with", &old.name])?;
        self.advance_clocks(HOUR_S + 60)?;
        self.wait("the new key to sign", |now| {
            now.dkim.signing.as_ref().is_some_and(|key| key.public == new)
        })?;
        self.provider.client("evening.py", &["signs_with", &new.name])?;

        let published = || self.has_text(&format!("{}._domainkey", old.record().selector));
        ensure!(published()?, "the old records are deleted too early");
        self.advance_clocks(kept_s + 60)?;
        eventually("the old records to go", || {
            ensure!(!published()?, "{:?}", self.records()?.dkim);
            Ok(())
        })
    }

    /// Lets a night's checks run, and waits until the household is notified of the fault, or of its end.
    fn night(&self, fault: &ProblemId, is_there: bool) -> Result<()> {
        let checked_ms = self.records()?.checks.checked_ms;
        self.advance_clocks(DAY_S)?;
        self.wait("the night's checks", |now| now.checks.checked_ms > checked_ms)?;
        eventually("the household to hear of the night's checks", || {
            let state = self.state()?;
            ensure!(state.is_reported(fault) == is_there, "{:?}", state.problems);
            Ok(())
        })
    }

    fn nights(&self) -> Result<()> {
        let subject = ProblemSubject::Service { name: MAIL.into() };
        let aspect = Some(format!("record/{DMARC}.example.org/TXT"));
        let fault = ProblemId { code: ProblemCode::MailRecords, subject, aspect };

        self.provider.run(&["mail", "check"], "")?;
        self.edit_zone("zone-unset", &[DMARC, "TXT"])?;
        let first = self.state()?.next_event;

        self.night(&fault, true)?;
        self.night(&fault, true)?;
        self.provider.run(&["mail", "dns", "--write"], "")?;
        self.night(&fault, false)?;

        // One message says that the record is missing, and one that it is back.
        let mut events = self.state()?.events;
        events.retain(|event| match &event.fact {
            Fact::Problem(
                ProblemEvent::Began { id, is_sent, .. } | ProblemEvent::Ended { id, is_sent, .. },
            ) => event.number >= first && *is_sent && id.code == ProblemCode::MailRecords,
            _ => false,
        });
        ensure!(events.len() == 2, "{events:?}");
        Ok(())
    }

    /// The import from the old provider, after a round that has fetched a new message as its `number`th.
    fn import_after_message(&self, number: u64) -> Result<ImportJob> {
        let subject = format!("late {number}");
        self.provider.client("evening.py", &["send_to_old_provider", &subject])?;
        // Rounds are five minutes apart, but a new import into the account lets the older ones go first.
        self.provider.import_from("older.example.com")?;
        self.provider.client("evening.py", &["is_there", &subject])?;
        let jobs = self.records()?.imports.jobs;
        let job =
            jobs.iter().find(|job| job.source.host == OLD_PROVIDER && job.progress.counts.copied == number);
        job.cloned().with_context(|| format!("the first import has not fetched `{subject}`: {jobs:#?}"))
    }

    fn import_until_mx_has_turned(&self) -> Result<()> {
        self.edit_zone("zone-unset", &["example.org.", "MX"])?;
        self.edit_zone("zone-set", &["example.org.", "1", "MX", "10", &format!("{OLD_PROVIDER}.")])?;
        let printed = self.provider.run(&["mail", "dns", "--write"], "")?;
        ensure!(printed.contains("--turn-mx"), "the MX record does not wait: {printed}");
        self.provider.import_from(OLD_PROVIDER)?;

        self.advance_clocks(5 * DAY_S)?;
        let job = self.import_after_message(1)?;
        ensure!(job.progress.mx_turned_ms.is_none() && job.ended.is_none(), "before the turn: {job:#?}");

        self.provider.run(&["mail", "dns", "--write", "--turn-mx"], "")?;
        let job = self.import_after_message(2)?;
        ensure!(job.progress.mx_turned_ms.is_some() && job.ended.is_none(), "after the turn: {job:#?}");

        self.advance_clocks(4 * DAY_S + 60)?;
        let job = self.import_after_message(3)?;
        let end = ImportEnd { reason: ImportEndReason::MxTurned, was_behind: false };
        ensure!(job.ended == Some(end), "four days after the turn: {job:#?}");
        ensure!(!self.state()?.secrets.contains_key(&import_secret(job.id)), "the old password is kept");
        self.provider.run(&["mail", "import", "marie", "--stop"], "").map(drop)
    }

    fn quarter(&self) -> Result<()> {
        ensure!(self.records()?.dkim.next.is_none(), "there is a new key before its time");
        self.advance_clocks(90 * DAY_S)?;
        self.change_of_keys(7 * DAY_S)
    }

    /// Of two radiators only one votes.
    fn radiator_alone(&self) -> Result<()> {
        let home = &self.provider.home;
        let status = home.wait(30, "one voter", |status| status.voters() == 1)?;
        let votes = status.member(RADIATORS[0]).is_some_and(|member| member.votes);
        let (voter, alone) = if votes { (RADIATORS[0], RADIATORS[1]) } else { (RADIATORS[1], RADIATORS[0]) };

        self.edit_zone("zone-unset", &[DMARC, "TXT"])?;
        home.lab.radiator(voter)?.power_off()?;
        let ended = home.lab.radiator(alone)?.thermidor(&["mail", "dns", "--write"], 60)?;

        let printed = String::from_utf8_lossy(&ended.stderr);
        // The second reason is given if the radiator does not know yet that the voter is unreachable.
        let reasons = [
            format!("the home has no majority: no answer from {voter},"),
            "no record was written: ".to_owned(),
        ];
        ensure!(
            ended.status.code() == Some(NO_QUORUM)
                && reasons.iter().any(|reason| printed.contains(reason.as_str())),
            "it was not refused for want of a quorum: {}: {printed}",
            ended.status
        );
        ensure!(!self.has_text(DMARC)?, "it has written a record");
        Ok(())
    }
}

#[test]
fn certificate_checks_and_keys_are_kept_up() -> Result<()> {
    let ageing = AgeingHome { provider: ProviderHome::form_with_clocks("upkeep")?, ahead_s: Cell::new(0) };
    let provider = &ageing.provider;
    let mut steps = TestSteps::of(provider);
    let without = ["--without", "spam-filter,pages,calendars,auto-update"];

    // Each step needs the steps before it.
    let all: [(&str, &dyn Fn() -> Result<()>); 9] = [
        ("mail setup", &|| provider.set_up("example.org", &without).map(drop)),
        ("a renewal", &|| ageing.renewal()),
        ("an old TLSA record", &|| ageing.old_tlsa_record()),
        ("a theft", &|| ageing.theft()),
        // By the radiators' clocks, what the ACME server issues from now on has ended.
        ("the home's own certificate", &|| provider.edit("certificate: acme", "certificate: home")),
        ("three nights", &|| ageing.nights()),
        ("an import until the MX has turned", &|| ageing.import_until_mx_has_turned()),
        ("a quarter", &|| ageing.quarter()),
        ("a radiator alone", &|| ageing.radiator_alone()),
    ];
    for (name, step) in all {
        if !steps.take(name, step) {
            break;
        }
    }
    steps.end()
}
