//! Blackouts: times in which the home had no working leader, as when its switch restarts.
//!
//! Links return one by one, so a radiator that is silent just afterwards has probably not failed. It gets a *grace*,
//! in which it loses nothing. This only decides how long the leader waits: no safety depends on it.

use super::MS;
use crate::timing::Timing;
use serde::{Deserialize, Serialize};

/// The shortest grace.
const GRACE_MIN_MS: u64 = 5_000;

/// The longest grace.
pub const GRACE_MAX_MS: u64 = 30_000;

/// Returns how long silent members are waited for after a blackout of this length.
pub fn grace_after_blackout_ms(blackout_ms: u64) -> u64 {
    blackout_ms.clamp(GRACE_MIN_MS, GRACE_MAX_MS)
}

/// Returns the grace after a time without a leader that may have been an ordinary election, after which nobody is
/// waited for.
pub fn grace_ms(outage_ms: u64, timing: &Timing) -> u64 {
    if outage_ms > timing.blackout_min_ms() { grace_after_blackout_ms(outage_ms) } else { 0 }
}

/// How far a leader can take a member's silence for a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Connectivity {
    /// No majority has answered lately, or none has told this new leader yet whether there was a blackout.
    CutOff,
    /// A blackout has just ended, or the only voter is still in one.
    Grace,
    Steady,
}

impl Connectivity {
    /// What a leader proposes while it is cut off stays in its log, and would take effect when the links return.
    pub fn may_plan(self) -> bool {
        self != Self::CutOff
    }
}

/// A time in which one member had no working leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    from_ns: u64,
    until_ns: u64,
    /// Whether the member was the leader when the outage began, so that the leader's death was not its cause.
    was_leading: bool,
}

impl Outage {
    /// Converts the outage to the reader's clock, from that of a member that has just read `their_now_ns` on its own.
    pub fn by_own_clock(self, their_now_ns: u64, now_ns: u64) -> Self {
        let convert = |at_ns: u64| now_ns.saturating_sub(their_now_ns.saturating_sub(at_ns));
        Self { from_ns: convert(self.from_ns), until_ns: convert(self.until_ns), ..self }
    }

    fn length_ms(self) -> u64 {
        self.until_ns.saturating_sub(self.from_ns) / MS
    }

    fn has_paused_services(self, timing: &Timing) -> bool {
        self.length_ms() > timing.lease_ms - timing.fence_ms
    }

    fn is_blackout(self, timing: &Timing) -> bool {
        self.length_ms() > timing.blackout_min_ms() || (self.was_leading && self.has_paused_services(timing))
    }

    fn overlap(self, other: Self) -> Option<Self> {
        let from_ns = self.from_ns.max(other.from_ns);
        let until_ns = self.until_ns.min(other.until_ns);
        let was_leading = self.was_leading || other.was_leading;
        (from_ns < until_ns).then_some(Self { from_ns, until_ns, was_leading })
    }
}

/// What one member knows of blackouts. It records each sign of a working leader, and remembers the gaps.
#[derive(Debug, Clone)]
pub struct Blackouts {
    timing: Timing,
    contact: Option<LastLeaderContact>,
    /// The outages whose grace may not be over.
    outages: Vec<Outage>,
    term: Option<OwnTerm>,
}

/// The last sign of a working leader.
#[derive(Debug, Clone, Copy)]
struct LastLeaderContact {
    at_ns: u64,
    /// Whether that leader was this member.
    was_leading: bool,
}

/// The member's latest leadership.
#[derive(Debug, Clone, Copy)]
struct OwnTerm {
    since_ns: u64,
    /// Whether the leader knows if a blackout came before this term.
    is_informed: bool,
    /// The end of the term's last blackout, or else the beginning of the term.
    resumed_ns: u64,
    grace_until_ns: u64,
}

impl OwnTerm {
    fn begin_grace(&mut self, outage: Outage) {
        let until_ns = outage.until_ns + grace_after_blackout_ms(outage.length_ms()) * MS;
        self.grace_until_ns = self.grace_until_ns.max(until_ns);
        self.resumed_ns = self.resumed_ns.max(outage.until_ns);
    }
}

impl Blackouts {
    pub fn new(timing: Timing) -> Self {
        Self { timing, contact: None, outages: Vec::new(), term: None }
    }

    /// Records that this member has accepted a message from a leader.
    pub fn record_following(&mut self, now_ns: u64) {
        self.record_contact(now_ns, false);
    }

    /// Records that the leadership that began at `since_ns` worked at `at_ns`: a majority acknowledged it, or the only
    /// voter ran and had its link.
    pub fn record_leading(&mut self, since_ns: u64, at_ns: u64, is_only_voter: bool) {
        self.record_own_term(since_ns, at_ns, is_only_voter, 0);
    }

    /// Records the same for a leader that plays the tie-breaker's stand-in. A short gap begins no grace, because it
    /// was the time that the claim took.
    pub fn record_leading_with_stand_in(&mut self, since_ns: u64, at_ns: u64) {
        self.record_own_term(since_ns, at_ns, false, self.timing.blackout_min_ms());
    }

    /// A gap of up to `excused_ms` within the leadership begins no grace.
    fn record_own_term(&mut self, since_ns: u64, at_ns: u64, is_only_voter: bool, excused_ms: u64) {
        if self.term.is_some_and(|term| term.since_ns > since_ns) {
            return;
        }

        let has_just_started = self.contact.is_none();
        let outage = self.record_contact(at_ns.max(since_ns), true);

        if let Some(term) = self.term.as_mut().filter(|term| term.since_ns == since_ns) {
            if let Some(outage) = outage.filter(|it| it.length_ms() > excused_ms) {
                term.begin_grace(outage);
            }
            return;
        }

        let mut term = OwnTerm { since_ns, is_informed: false, resumed_ns: since_ns, grace_until_ns: 0 };
        if is_only_voter && has_just_started {
            // Nobody has led while the only voter was down, and it does not know how long that was.
            term.grace_until_ns = since_ns + GRACE_MIN_MS * MS;
        }
        self.term = Some(term);
        if is_only_voter {
            self.inherit(since_ns, []);
        }
    }

    /// Returns the outage that the contact has ended.
    fn record_contact(&mut self, at_ns: u64, is_leading: bool) -> Option<Outage> {
        let ended = self.outage_until(at_ns);
        let latest_ns = self.contact.map_or(at_ns, |before| before.at_ns.max(at_ns));
        self.contact = Some(LastLeaderContact { at_ns: latest_ns, was_leading: is_leading });

        self.outages.retain(|outage| latest_ns < outage.until_ns + GRACE_MAX_MS * MS);
        self.outages.extend(ended);
        ended
    }

    fn outage_until(&self, until_ns: u64) -> Option<Outage> {
        let LastLeaderContact { at_ns: from_ns, was_leading } = self.contact?;
        let outage = Outage { from_ns, until_ns, was_leading };
        outage.has_paused_services(&self.timing).then_some(outage)
    }

    /// Returns the outages that this member reports to a new leader. An outage that still lasts ends now.
    pub fn recent_outages(&self, now_ns: u64) -> Vec<Outage> {
        self.outages.iter().copied().chain(self.outage_until(now_ns)).collect()
    }

    /// Takes the recent outages of the voters that form a majority with this new leader. Only what all of them went
    /// through together was a blackout: a working leader would have reached one of them.
    pub fn inherit(&mut self, since_ns: u64, others: impl IntoIterator<Item = Vec<Outage>>) {
        let Some(term) = self.term.as_mut().filter(|term| term.since_ns == since_ns) else { return };

        let mut shared = self.outages.clone();
        for theirs in others {
            let overlaps =
                shared.iter().flat_map(|ours| theirs.iter().filter_map(move |it| ours.overlap(*it)));
            shared = overlaps.collect();
        }

        for outage in shared {
            if outage.is_blackout(&self.timing) {
                term.begin_grace(outage);
            }
        }
        term.is_informed = true;
    }

    /// The state of the leadership that began at `since_ns`.
    pub fn connectivity(&self, since_ns: u64, is_only_voter: bool, now_ns: u64) -> Connectivity {
        let Some(term) = self.term.filter(|term| term.since_ns == since_ns) else {
            return Connectivity::CutOff;
        };
        let Some(contact) = self.contact else { return Connectivity::CutOff };

        // With a limit of half a lease, a cut is noticed before it has ended the first lease.
        let has_contact = now_ns.saturating_sub(contact.at_ns) <= self.timing.lease_ms / 2 * MS;
        let awaits_voters = !term.is_informed && now_ns < since_ns + GRACE_MIN_MS * MS;
        if !is_only_voter && (!has_contact || awaits_voters) {
            Connectivity::CutOff
        } else if !has_contact || now_ns < term.grace_until_ns {
            Connectivity::Grace
        } else {
            Connectivity::Steady
        }
    }

    /// Returns since when the leadership that began at `since_ns` has worked without a blackout.
    pub fn resumed_ns(&self, since_ns: u64) -> u64 {
        self.term.filter(|term| term.since_ns == since_ns).map_or(since_ns, |term| term.resumed_ns)
    }
}

#[cfg(test)]
mod tests {
    use super::Connectivity::{CutOff, Grace, Steady};
    use super::*;

    /// Returns a member that has followed a leader until 100 s, except in these gaps, which are in milliseconds.
    fn follower(gaps: &[(u64, u64)]) -> Blackouts {
        let mut member = Blackouts::new(Timing::default());
        let is_apart = |ms: &u64| gaps.iter().any(|(from, until)| from < ms && ms < until);
        for ms in (0..=100_000).step_by(50).filter(|ms| !is_apart(ms)) {
            member.record_following(ms * MS);
        }
        member
    }

    /// Has the member go on leading, and returns after how many ms its grace is over.
    fn grace_left_ms(member: &mut Blackouts, since_ms: u64, from_ms: u64, is_only_voter: bool) -> u64 {
        let mut is_steady = |ms: &u64| {
            member.record_leading(since_ms * MS, ms * MS, is_only_voter);
            member.connectivity(since_ms * MS, is_only_voter, ms * MS) == Steady
        };
        (from_ms..from_ms + 60_000).step_by(50).find(&mut is_steady).unwrap() - from_ms
    }

    fn grace_after_election_ms(mut elected: Blackouts, voter: &Blackouts, at_ms: u64) -> u64 {
        elected.record_leading(at_ms * MS, at_ms * MS, false);
        assert_eq!(elected.connectivity(at_ms * MS, false, at_ms * MS), CutOff, "it has to ask first");
        elected.inherit(at_ms * MS, [voter.recent_outages(at_ms * MS)]);
        grace_left_ms(&mut elected, at_ms, at_ms, false)
    }

    fn leader_since_0() -> Blackouts {
        let mut leader = Blackouts::new(Timing::default());
        leader.record_leading(0, 0, false);
        leader.inherit(0, [vec![]]);
        leader
    }

    #[test]
    fn the_grace_is_as_long_as_the_blackout_within_limits_and_an_election_has_none() {
        for (outage_ms, expected_ms) in
            [(500, 0), (2_000, 0), (3_000, 5_000), (12_000, 12_000), (600_000, 30_000)]
        {
            assert_eq!(
                grace_after_election_ms(follower(&[]), &follower(&[]), 100_000 + outage_ms),
                expected_ms
            );
            assert_eq!(grace_ms(outage_ms, &Timing::default()), expected_ms);
        }
    }

    #[test]
    fn members_that_were_away_alone_make_no_blackout_of_an_election() {
        let first = follower(&[(60_000, 80_000)]);
        let second = follower(&[(85_000, 99_000)]);
        assert_eq!(grace_after_election_ms(first.clone(), &follower(&[]), 100_500), 0);
        assert_eq!(grace_after_election_ms(first, &second, 100_500), 0);
    }

    #[test]
    fn a_voter_that_has_just_started_makes_no_blackout() {
        assert_eq!(grace_after_election_ms(follower(&[]), &Blackouts::new(Timing::default()), 160_000), 0);
    }

    #[test]
    fn an_election_during_the_grace_keeps_the_rest_of_it() {
        let member = follower(&[(78_000, 98_000)]);
        assert_eq!(grace_after_election_ms(member.clone(), &member, 101_000), 17_000);
    }

    #[test]
    fn a_leader_knows_that_its_own_gap_was_no_election() {
        let mut leader = leader_since_0();
        assert_eq!([450, 451].map(|ms| leader.connectivity(0, false, ms * MS)), [Steady, CutOff]);
        assert_eq!(grace_left_ms(&mut leader, 0, 800, false), 0);
        assert_eq!(leader.resumed_ns(0), 0);
        assert_eq!(grace_left_ms(&mut leader, 0, 2_000, false), 5_000);
        assert_eq!(leader.resumed_ns(0), 2_000 * MS);

        let mut elected = Blackouts::new(Timing::default());
        elected.record_following(0);
        assert_eq!(grace_after_election_ms(elected, &leader_since_0(), 1_200), 5_000);
    }

    #[test]
    fn the_time_of_a_claim_is_no_blackout_but_a_switch_that_restarts_is() {
        let limit_ms = Timing::default().blackout_min_ms();
        for (gap_ms, expected_ms) in [(1_200, 0), (limit_ms, 0), (limit_ms + 50, 5_000), (20_000, 20_000)] {
            let mut leader = leader_since_0();
            leader.record_leading_with_stand_in(0, gap_ms * MS);
            assert_eq!(grace_left_ms(&mut leader, 0, gap_ms, false), expected_ms, "{gap_ms}");
        }
    }

    #[test]
    fn an_only_voter_gives_a_grace_after_its_start_and_goes_on_planning_without_its_link() {
        let mut voter = Blackouts::new(Timing::default());
        assert_eq!(grace_left_ms(&mut voter, 1_000, 1_000, true), 5_000);
        assert_eq!(voter.connectivity(1_000 * MS, true, 7_000 * MS), Grace);
        assert_eq!(grace_left_ms(&mut voter, 1_000, 26_000, true), 20_000);
        assert_eq!(grace_left_ms(&mut follower(&[]), 100_100, 100_100, true), 0, "the vote was handed to it");
    }

    #[test]
    fn an_outage_keeps_its_age_on_another_clock() {
        let outage = Outage { from_ns: 10, until_ns: 40, was_leading: true };
        assert_eq!(outage.by_own_clock(50, 1_000), Outage { from_ns: 960, until_ns: 990, was_leading: true });
    }
}
