//! Tests of the DKIM keys of a mail service.

use super::*;
use crate::State;
use crate::event::{Fact, MailEvent, Weight};
use crate::mail::MailChange;
use crate::spec::{DnsProviderSpec, DnsSpec, RecipeSpec};
use crate::testing::{box_volume, declare, done, home_spec, joined, mail, mail_on};
use crate::{Command, Outcome, Proposal};

const START: UnixMs = 1_000 * DAY_MS;

struct SigningHome(State);

impl SigningHome {
    fn new(with_provider: bool) -> Self {
        let mut service = mail_on(box_volume());
        let Some(RecipeSpec::Mail(settings)) = &mut service.recipe else { panic!("not mail") };
        let provider = DnsProviderSpec { name: "desec".into(), values: [].into(), secrets: [].into() };
        settings.features.dkim = true;
        settings.features.dns =
            Some(DnsSpec { provider: with_provider.then_some(provider), ..Default::default() });

        let mut state = joined(1);
        let mut spec = home_spec(1);
        spec.services.insert(mail(), service);
        let declared = declare(&state, spec);
        done(&mut state, declared);
        Self(state)
    }

    /// A home that signs with the key `a`, whose records have been seen.
    fn signing() -> Self {
        let mut home = Self::new(true);
        home.change(0, made("a")).unwrap();
        home.change(0, seen("a")).unwrap();
        home
    }

    fn record(&self) -> DkimRecord {
        self.0.mail.get(&mail()).map(|records| records.dkim.clone()).unwrap_or_default()
    }

    fn step(&self, after_ms: u64) -> DkimStep {
        let service = &mail();
        let state = &self.0;
        let settings = state.mail_settings(service).unwrap();
        self.record().step(MailView { at: START + after_ms, service, settings, state })
    }

    /// Returns the facts of which the household is notified.
    fn apply(&mut self, after_ms: u64, command: Command) -> Result<Vec<Fact>, Refusal> {
        let first = self.0.next_event;
        if let Outcome::Refused(refusal) = self.0.apply(&Proposal { at_ms: START + after_ms, command }) {
            return Err(refusal);
        }
        let mailed = self.0.events.iter().filter(|e| e.number >= first && e.fact.weight() == Weight::Mail);
        Ok(mailed.map(|e| e.fact.clone()).collect())
    }

    fn change(&mut self, after_ms: u64, change: DkimChange) -> Result<Vec<Fact>, Refusal> {
        self.apply(after_ms, Command::Mail { service: mail(), change: Box::new(MailChange::Dkim(change)) })
    }

    /// Lists the signing key, the published keys, the keys that have a secret, and the retired keys.
    fn summary(&self) -> String {
        let record = self.record();
        let published = record.published();
        let published: String = published.iter().map(|txt| txt.selector.trim_end_matches("-rsa")).collect();
        let secrets: String =
            self.0.secrets.keys().filter_map(|name| name.strip_prefix(DKIM_SECRET_PREFIX)).collect();
        let signing = record.signing.map(|key| key.public.name).unwrap_or_default();
        format!(
            "signs {signing}, published {published}, secret {secrets}, retired {}",
            record.retired.concat()
        )
    }
}

fn public(name: &str) -> DkimPublic {
    DkimPublic { name: name.into(), rsa: "UlNB".into(), ed25519: "RUQ=".into() }
}

fn sealed() -> Sealed {
    Sealed { nonce: [0; 12], bytes: vec![1], key: 0 }
}

fn made(name: &str) -> DkimChange {
    DkimChange::Made { public: public(name), private: sealed() }
}

fn seen(name: &str) -> DkimChange {
    DkimChange::Seen { name: name.into() }
}

fn missing(name: &str) -> DkimChange {
    DkimChange::Missing { name: name.into(), domains: vec!["example.net".into()] }
}

fn check(name: &str, reports: bool, delay_ms: u64) -> DkimStep {
    DkimStep::Check { public: public(name), should_report: reports, retry_delay_ms: delay_ms }
}

fn fact(event: DkimEvent) -> Fact {
    MailEvent::new(&mail(), MailEventKind::Dkim(event)).into()
}

fn wait(for_ms: u64) -> DkimStep {
    DkimStep::Wait { for_ms }
}

#[test]
fn a_key_is_replaced_after_a_quarter_once_its_successor_is_seen_and_stays_published_for_a_week() {
    let quarter = 90 * DAY_MS;
    let switch = 92 * DAY_MS + HOUR_MS;
    let mut home = SigningHome::new(true);
    for (at, due, change, mails, then) in [
        (0, DkimStep::Make, Some(made("a")), 0, "signs a, published a, secret a, retired "),
        (
            1,
            check("a", false, FIRST_CHECK_DELAY_MS),
            Some(seen("a")),
            0,
            "signs a, published a, secret a, retired ",
        ),
        (DAY_MS, wait(89 * DAY_MS), None, 0, "signs a, published a, secret a, retired "),
        (quarter, DkimStep::Make, Some(made("b")), 0, "signs a, published ab, secret ab, retired "),
        (
            91 * DAY_MS,
            check("b", true, HOUR_MS),
            Some(missing("b")),
            1,
            "signs a, published ab, secret ab, retired ",
        ),
        (
            92 * DAY_MS,
            check("b", false, HOUR_MS),
            Some(seen("b")),
            0,
            "signs a, published ab, secret ab, retired ",
        ),
        (switch - 1, wait(1), Some(seen("b")), 0, "signs a, published ab, secret ab, retired "),
        (switch, check("b", false, HOUR_MS), Some(seen("b")), 0, "signs b, published ba, secret b, retired "),
        (
            switch + DAY_MS,
            wait(6 * DAY_MS),
            Some(DkimChange::Retire),
            0,
            "signs b, published ba, secret b, retired ",
        ),
        (
            switch + 7 * DAY_MS,
            DkimStep::Retire,
            Some(DkimChange::Retire),
            0,
            "signs b, published b, secret b, retired a",
        ),
        (179 * DAY_MS, wait(DAY_MS), None, 0, "signs b, published b, secret b, retired a"),
    ] {
        assert_eq!(home.step(at), due, "at {at}");
        let mailed = change.map_or(0, |change| home.change(at, change).unwrap().len());
        assert_eq!((mailed, home.summary().as_str()), (mails, then), "at {at}");
    }
    assert_eq!(home.record().retired_selectors(), ["a-rsa", "a-ed"]);
}

#[test]
fn without_a_provider_a_person_is_told_at_once_and_monthly_and_the_first_key_stays_until_it_is_seen() {
    let mut home = SigningHome::new(false);
    assert_eq!(
        home.change(0, made("a")).unwrap(),
        [fact(DkimEvent::Made { key: "a".into(), by_hand: true, is_signing: true })]
    );
    assert_eq!(home.step(29 * DAY_MS), check("a", false, HOUR_MS));
    assert_eq!(home.step(400 * DAY_MS), check("a", true, HOUR_MS));

    let unpublished =
        DkimEvent::Unpublished { key: "a".into(), domains: vec!["example.net".into()], is_signing: true };
    assert_eq!(home.change(400 * DAY_MS, missing("a")).unwrap(), [fact(unpublished)]);
    assert_eq!(home.step(401 * DAY_MS), check("a", false, HOUR_MS));
}

#[test]
fn a_deleted_key_is_replaced_at_once_and_none_can_be_set_by_hand() {
    let mut home = SigningHome::signing();
    let set = |sealed| Command::SetSecret { name: public("a").secret(), sealed };
    assert!(home.apply(1, set(Some(sealed()))).is_err_and(|refusal| !refusal.is_stale()));

    home.apply(1, set(None)).unwrap();
    assert_eq!(home.step(1), DkimStep::Make);
    home.change(1, made("b")).unwrap();
    assert_eq!(home.summary(), "signs b, published ba, secret b, retired ");
}

#[test]
fn a_new_home_key_and_a_clock_that_was_years_ahead_both_bring_a_successor() {
    let mut home = SigningHome::signing();
    home.0.keys.sealed_under += 1;
    assert_eq!(home.step(1), DkimStep::Make);
    assert!(
        home.change(1, made("b")).is_err_and(|refusal| refusal.is_stale()),
        "sealed under the old home key"
    );

    home.change(1, DkimChange::Made { public: public("b"), private: Sealed { key: 1, ..sealed() } }).unwrap();
    home.change(1, seen("b")).unwrap();
    home.change(1 + SETTLING_TIME_MS, seen("b")).unwrap();
    assert_eq!(
        home.step(1 + SETTLING_TIME_MS),
        wait(HOUR_MS),
        "the stolen key's records do not stay for a week"
    );
    home.change(1 + SETTLING_TIME_MS + HOUR_MS, DkimChange::Retire).unwrap();
    assert_eq!(home.summary(), "signs b, published b, secret b, retired a");

    let mut home = SigningHome::new(true);
    home.change(900 * DAY_MS, made("a")).unwrap();
    home.change(900 * DAY_MS, seen("a")).unwrap();
    assert_eq!(home.step(0), DkimStep::Make);
}

#[test]
fn changes_that_come_late_or_are_malformed_change_nothing() {
    let mut home = SigningHome::signing();
    let before = home.summary();
    for (at, change) in
        [(1, made("b")), (1, seen("z")), (1, missing("z")), (KEY_AGE_MAX_MS, made("b\nkey=c"))]
    {
        assert!(home.change(at, change).is_err());
        assert_eq!(home.summary(), before);
    }
}

#[test]
fn a_record_counts_if_a_verifier_would_get_the_key_from_it() {
    let txt = public("a").record();
    let cases: [(&[&str], bool); 6] = [
        (&["v=DKIM1; k=rsa; p=UlNB"], true),
        (&["v=DKIM1;t=s;p=Ul NB;"], true),
        (&["v=DKIM1; k=rsa; p=UlN"], false),
        (&["v=DKIM1; k=rsa; p=UlNB", "v=DKIM1; p="], false),
        (&[], false),
        (&["v=DKIM1; k=ed25519; p=UlNB"], false),
    ];
    for (records, counts) in cases {
        let records: Vec<String> = records.iter().map(|text| (*text).to_owned()).collect();
        assert_eq!(txt.is_in(&records), counts, "{records:?}");
    }
}
