//! What a radiator does next for the tie-breaker, and what it reports.

use std::time::Duration;
use thermidor_model::NodeId;
use thermidor_model::tie_breaker::{Round, TieReport};

/// After a power cut both radiators start together, and need this long to elect a leader. A claim in that time would
/// spend the round.
const FIRST_CLAIM_DELAY: Duration = Duration::from_secs(2);

/// What the radiator knows of the home.
#[derive(Debug, Clone)]
pub struct Situation {
    pub me: NodeId,
    pub round: Option<Round>,
    /// Whether the radiator knows its leader and no stand-in votes. Nobody can have claimed the round then.
    pub is_unarmed: bool,
    pub may_claim: bool,
    /// The round in which a win would give the radiator a majority, and how long its partner has been silent.
    pub tie: Option<(u64, Duration)>,
    /// After this silence the partner is missed.
    pub silence_max: Duration,
    /// The time since the daemon's start.
    pub uptime: Duration,
}

/// What the radiator has found out at the place. The numbers identify rounds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Findings {
    /// `None` if the declared place has not been probed yet.
    pub probe: Option<Probe>,
    /// The round that was found ready for a claim.
    pub ready: Option<u64>,
    /// The round that was found claimed or missing, or that this radiator has tried to claim.
    pub spent: Option<u64>,
    /// The round that this radiator has won or lost.
    pub decided: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Probe {
    Passed,
    Failed(String),
}

/// What the open round needs at the place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Chore {
    /// The round is not known to be ready, so it is inspected again soon.
    Await,
    /// Like `Await`, but the round's file is also written if it is missing.
    Prepare,
    /// Each probe checks whether the round is still there and unclaimed.
    Check,
}

/// What the radiator does next while it watches its partner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Watch<'a> {
    Claim(&'a Round),
    /// Nothing can be due earlier.
    Wait(Duration),
}

impl Situation {
    fn own_round(&self) -> Option<&Round> {
        self.round.as_ref().filter(|round| [round.preferred, round.other].contains(&self.me))
    }

    /// The open round and what it needs. `is_noted` says whether the radiator has worked on that round before, perhaps
    /// before a restart.
    pub fn chore(&self, findings: &Findings, is_noted: bool) -> Option<(&Round, Chore)> {
        let round = self.own_round().filter(|round| findings.spent != Some(round.number))?;
        let chore = if findings.ready == Some(round.number) {
            Chore::Check
        } else if round.preferred == self.me && self.is_unarmed {
            // Once armed or prepared, a missing file may mean that the partner's claim is missing too.
            if is_noted { Chore::Check } else { Chore::Prepare }
        } else {
            Chore::Await
        };
        Some((round, chore))
    }

    /// Decides whether to claim now. Probes don't count here, because a radiator that has just started may be alone.
    pub fn watch(&self, findings: &Findings) -> Watch<'_> {
        let undecided = self.own_round().filter(|round| findings.decided != Some(round.number));
        match (undecided, self.tie) {
            (Some(round), Some((number, silent))) if number == round.number && self.may_claim => {
                let start_remaining = FIRST_CLAIM_DELAY.saturating_sub(self.uptime);
                let remaining = self.silence_max.saturating_sub(silent).max(start_remaining);
                if remaining.is_zero() { Watch::Claim(round) } else { Watch::Wait(remaining) }
            }
            _ => Watch::Wait(self.silence_max / 4),
        }
    }

    /// What the leader is told. Returns `None` before the first probe, unless the open round is spent.
    pub fn report(&self, findings: &Findings) -> Option<TieReport> {
        let open = self.own_round().map(|round| round.number);
        let spent_round = if findings.spent == open { open } else { None };
        let ready_for = if findings.ready == open && spent_round.is_none() { open } else { None };

        let error = match &findings.probe {
            None if spent_round.is_none() => return None,
            None | Some(Probe::Passed) => None,
            Some(Probe::Failed(reason)) => Some(reason.clone()),
        };
        Some(TieReport {
            reaches_place: findings.probe == Some(Probe::Passed),
            error,
            ready_for,
            spent_round,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::name::HomeName;
    use thermidor_model::tie_breaker::TiePlace;

    type Change = fn(&mut Situation, &mut Findings);

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn round() -> Round {
        let place = TiePlace::Friend(HomeName::new("alpes").unwrap());
        Round { number: 7, nonce: 1, preferred: 1, other: 2, place }
    }

    /// The preferred radiator has started a moment ago in an armed home, and misses its partner.
    fn changed(change: Change) -> (Situation, Findings) {
        let mut situation = Situation {
            me: 1,
            round: Some(round()),
            is_unarmed: false,
            may_claim: true,
            tie: Some((7, ms(300))),
            silence_max: ms(300),
            uptime: FIRST_CLAIM_DELAY,
        };
        let mut findings = Findings::default();
        change(&mut situation, &mut findings);
        (situation, findings)
    }

    #[test]
    fn a_radiator_claims_when_it_misses_its_partner_and_can_serve() {
        let round = round();
        let claim = || Watch::Claim(&round);
        let idle = || Watch::Wait(ms(75));
        let cases: [(&str, Change, Watch<'_>); 11] = [
            ("it has started alone", |_, _| {}, claim()),
            ("it is the other one", |it, _| it.me = 2, claim()),
            (
                "its last probe has failed",
                |_, findings| findings.probe = Some(Probe::Failed("away".into())),
                claim(),
            ),
            ("its claim is undecided", |_, findings| findings.spent = Some(7), claim()),
            ("it has won an earlier round", |_, findings| findings.decided = Some(6), claim()),
            ("the partner was just heard", |it, _| it.tie = Some((7, ms(40))), Watch::Wait(ms(260))),
            ("the partner may be starting too", |it, _| it.uptime = ms(300), Watch::Wait(ms(1700))),
            ("it lacks the data", |it, _| it.may_claim = false, idle()),
            ("it has won or lost", |_, findings| findings.decided = Some(7), idle()),
            ("a win would give no majority", |it, _| it.tie = None, idle()),
            ("its state has an earlier round", |it, _| it.tie = Some((8, ms(300))), idle()),
        ];
        for (case, change, expected) in cases {
            let (situation, findings) = changed(change);
            assert_eq!(situation.watch(&findings), expected, "{case}");
        }
    }

    #[test]
    fn only_the_preferred_radiator_prepares_a_round_and_only_before_it_is_armed() {
        let cases: [(&str, Change, Option<Chore>); 7] = [
            ("it is new", |it, _| it.is_unarmed = true, Some(Chore::Prepare)),
            ("it is the other one", |it, _| (it.me, it.is_unarmed) = (2, true), Some(Chore::Await)),
            ("it has restarted while armed", |_, _| {}, Some(Chore::Await)),
            (
                "it was found",
                |it, findings| (it.is_unarmed, findings.ready) = (true, Some(7)),
                Some(Chore::Check),
            ),
            ("it is spent", |it, findings| (it.is_unarmed, findings.spent) = (true, Some(7)), None),
            ("it is a third radiator", |it, _| it.me = 3, None),
            ("it is closed", |it, _| it.round = None, None),
        ];
        for (case, change, expected) in cases {
            let (situation, findings) = changed(change);
            assert_eq!(situation.chore(&findings, false).map(|(_, chore)| chore), expected, "{case}");
        }
    }

    #[test]
    fn a_round_is_not_prepared_again_after_a_restart() {
        let (situation, findings) = changed(|it, _| it.is_unarmed = true);
        assert_eq!(situation.chore(&findings, true), Some((&round(), Chore::Check)));
    }

    #[test]
    fn a_report_speaks_of_the_open_round_and_never_calls_a_spent_one_ready() {
        let (situation, _) = changed(|_, _| {});
        let report = |probe, ready, spent| {
            let report = situation.report(&Findings { probe, ready, spent, decided: None })?;
            Some((report.reaches_place, report.ready_for, report.spent_round))
        };
        assert_eq!(report(None, None, None), None);
        assert_eq!(report(None, None, Some(7)), Some((false, None, Some(7))));
        assert_eq!(report(Some(Probe::Passed), Some(7), Some(6)), Some((true, Some(7), None)));
        assert_eq!(report(Some(Probe::Passed), Some(7), Some(7)), Some((true, None, Some(7))));
        assert_eq!(report(Some(Probe::Failed("away".into())), Some(6), None), Some((false, None, None)));
    }
}
