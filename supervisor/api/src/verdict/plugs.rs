//! Which plug may be pulled, and when.

use super::condition::SILENT_MIN_MS;
use super::{Condition, Plugs, is_unreachable, with_usual_remedy};
use crate::format::listed;
use crate::states::{RadiatorState, RadiatorUse};
use crate::status::{HomeStatus, RadiatorLine};
use thermidor_model::spec::OnDegraded;
use thermidor_model::state::Volume;
use thermidor_model::{Problem, ProblemCode, ProblemSubject, State};

pub(super) fn only_voter(home: &HomeStatus) -> Option<&str> {
    let mut voters = home.radiators.iter().filter(|line| line.votes);
    let first = voters.next()?;
    voters.next().is_none().then_some(first.name.as_str())
}

/// Whether a member does not answer, whether or not it is expected to.
pub(super) fn is_off(line: &RadiatorLine) -> bool {
    is_unreachable(line) || line.unheard_ms.is_some_and(|ms| ms >= SILENT_MIN_MS)
}

/// The services that stop without this member, whoever votes, while those in `gone` have no power.
fn services_that_need<'a>(state: &'a State, member: &str, gone: &[String]) -> Vec<&'a str> {
    let is_this_member = |node| state.name_of(node) == member;
    let needs_its_copy = |volume: &Volume| {
        let needed = if volume.on_degraded == OnDegraded::Stop { volume.durability as usize } else { 1 };
        let remaining = volume.in_sync.iter().filter(|node| !gone.contains(&state.name_of(**node)));
        remaining.count() <= needed && volume.in_sync.iter().copied().any(is_this_member)
    };

    let needing = state.services.iter().filter(|(name, service)| {
        service.active.is_some_and(is_this_member) || state.volumes_of(name).any(|(_, it)| needs_its_copy(it))
    });
    needing.map(|(name, _)| name.as_str()).collect()
}

impl Plugs {
    pub(super) fn of(home: &HomeStatus, state: &State) -> Option<Self> {
        if home.tie_breaker.as_ref().is_some_and(|tie| tie.armed) {
            return Some(Self::while_armed(home, state));
        }

        if state.members.len() <= 1 {
            return None;
        }

        let voter = only_voter(home)?;
        let mut plugs = Self { keep_on: vec![voter.to_owned()], ..Self::default() };
        let mut gone: Vec<_> =
            home.radiators.iter().filter(|it| is_off(it)).map(|it| it.name.clone()).collect();
        let answers = |line: &&RadiatorLine| {
            line.power_w.is_some() || (line.state == RadiatorState::On && !is_unreachable(line))
        };

        for line in home.radiators.iter().filter(|line| !line.votes).filter(answers) {
            let services = services_that_need(state, &line.name, &gone);
            if services.is_empty() && line.backup_disks.is_empty() {
                plugs.spare.push(line.name.clone());
                gone.push(line.name.clone());
                continue;
            }
            plugs.keep(line, services);
        }
        Some(plugs)
    }

    /// With an armed tie-breaker neither vote is needed, so a radiator stays on only for what can't do without it.
    fn while_armed(home: &HomeStatus, state: &State) -> Self {
        // Without a floating address, clients point at one machine.
        let strands_clients = |name: &str| {
            let mut services = state.spec().into_iter().flat_map(|spec| &spec.services);
            home.address.is_none()
                && services.any(|(known, it)| known.as_str() == name && !it.ports.is_empty())
        };
        let is_bound = |name: &&str| {
            let line = home.services.iter().find(|line| line.name == *name);
            line.is_some_and(|line| {
                (!line.can_fail_over || strands_clients(name))
                    && Condition::of(home, line) != Condition::Stopped
            })
        };

        let mut plugs = Self { armed: true, ..Self::default() };
        for line in home.radiators.iter().filter(|line| line.votes) {
            let services =
                Vec::from_iter(services_that_need(state, &line.name, &[]).into_iter().filter(is_bound));
            if services.is_empty() && line.backup_disks.is_empty() {
                plugs.spare.push(line.name.clone());
            } else {
                plugs.keep(line, services);
            }
        }

        plugs.depend_on_two.sort();
        plugs.depend_on_two.dedup();
        plugs
    }

    fn keep(&mut self, line: &RadiatorLine, services: Vec<&str>) {
        self.keep_on.push(line.name.clone());
        self.depend_on_two.extend(services.into_iter().map(str::to_owned));
        if !line.backup_disks.is_empty() {
            self.with_backup_disk.push(line.name.clone());
        }
    }

    /// Returns advice such as "Keep salon on. You can switch bureau off."
    pub fn text(&self) -> String {
        if self.keep_on.is_empty() {
            return format!("You can switch {} off, but not both.", self.spare.join(" or "));
        }

        let services = match &self.depend_on_two[..] {
            [] => None,
            bound if self.armed => Some(format!("{} can't fail over", listed(bound))),
            [one] => Some(format!("{one} stops if one of them is off")),
            many => Some(format!("{} stop if one of them is off", listed(many))),
        };
        let disks = self.with_backup_disk.iter().map(|name| format!("{name} has a backup disk"));
        let reasons = Vec::from_iter(services.into_iter().chain(disks));

        let explanation =
            if reasons.is_empty() { String::new() } else { format!(": {}", reasons.join(", and ")) };
        let spare = (!self.spare.is_empty()).then(|| format!(" You can switch {} off.", listed(&self.spare)));
        format!("Keep {} on{explanation}.{}", listed(&self.keep_on), spare.unwrap_or_default())
    }
}

/// Returns the warning to show before a radiator is unplugged, if fewer than three members would be left to vote.
pub fn failover_warning(home: &HomeStatus, radiator: &str) -> Option<String> {
    let has_power = |line: &&RadiatorLine| {
        !matches!(line.state, RadiatorState::PoweredOff | RadiatorState::Expected) && !is_off(line)
    };
    let on: Vec<_> = home.radiators.iter().filter(has_power).collect();
    let stays = |line: &&&RadiatorLine| line.name != radiator && line.heats != RadiatorUse::Witness;
    let silent_witness =
        home.radiators.iter().find(|it| it.heats == RadiatorUse::Witness && is_unreachable(it));
    let two_stay = on.iter().filter(stays).count() == 2;

    let advice = match (&home.tie_breaker, silent_witness) {
        (Some(tie), _) if two_stay => {
            format!(
                "Failover returns once the tie-breaker {} is armed, which `thermidor status` shows",
                tie.place
            )
        }
        (Some(_), _) => "The tie-breaker needs two radiators".to_owned(),
        (None, _) if !two_stay => "Failover needs two radiators that are on".to_owned(),
        (None, Some(witness)) => format!("Failover returns once the witness {} answers", witness.name),
        (None, None) => {
            "To keep failover, run `thermidor add tie-breaker`, or add a witness with `thermidor invite --witness`"
                .to_owned()
        }
    };

    let ends_failover = home.quorum && on.len() <= 3 && on.iter().any(|line| line.name == radiator);
    ends_failover.then(|| format!("there is no failover while {radiator} has no power. {advice}"))
}

/// Returns what a radiator still waits for after `off`. The `staying` services can't leave it, and stop only for a
/// power-off.
pub fn not_off_yet(home: &HomeStatus, radiator: &str, power_off: bool, staying: &[String]) -> Option<String> {
    let votes = power_off && home.radiators.iter().any(|line| line.name == radiator && line.votes);
    let mut here = home.services.iter().filter(|line| line.active.as_deref() == Some(radiator));
    match here.find(|line| power_off || !staying.contains(&line.name)) {
        Some(line) if staying.contains(&line.name) => Some(format!("{} is stopping", line.name)),
        Some(line) => Some(format!("{} is leaving {radiator}", line.name)),
        None if !home.quorum => Some("the home has no leader".to_owned()),
        None if power_off && is_address_leaving(home, radiator) => {
            Some("the floating address has not reached another radiator".to_owned())
        }
        None => votes.then(|| match only_copies_on(home, radiator)[..] {
            [] => format!("{radiator} is giving up its vote"),
            ref volumes => format!(
                "{radiator} still votes, and no other radiator that is on has an up-to-date copy of {}. Copies catch up \
                 only while their service runs",
                listed(volumes)
            ),
        }),
    }
}

/// While the address has no holder, the former one still serves its clients. The last radiator keeps it.
fn is_address_leaving(home: &HomeStatus, radiator: &str) -> bool {
    let can_take_it = |line: &RadiatorLine| {
        line.state == RadiatorState::On
            && line.heats != RadiatorUse::Witness
            && !is_unreachable(line)
            && line.problems.iter().all(|problem| problem.code != ProblemCode::Guard)
    };
    let working = home.address.as_ref().filter(|it| it.trouble.is_none());
    working.is_some_and(|it| it.holder.as_deref().is_none_or(|holder| holder == radiator))
        && home.radiators.iter().any(can_take_it)
}

/// The volumes of which this radiator has an up-to-date copy, and no other one that is on.
fn only_copies_on<'a>(home: &'a HomeStatus, radiator: &str) -> Vec<&'a str> {
    let counts =
        |name: &&str| *name == radiator || home.radiators.iter().any(|it| it.name == *name && !is_off(it));
    let only_here = home.volumes.iter().filter(|volume| {
        let current = volume.replicas.iter().filter(|it| it.in_sync).map(|it| it.radiator.as_str());
        current.filter(counts).eq([radiator])
    });
    only_here.map(|volume| volume.name.as_str()).collect()
}

/// Returns the clause that continues "you can unplug it" if the radiator has a backup disk, or data that no other
/// radiator has. Otherwise the clause is empty.
pub fn unplugging_caveat(home: &HomeStatus, radiator: &str) -> String {
    let volumes = only_copies_on(home, radiator);
    let data = (!volumes.is_empty())
        .then(|| format!("the home then has no up-to-date copy of {}", listed(&volumes)));

    let disks = home.radiators.iter().filter(|it| it.name == radiator).flat_map(|it| &it.backup_disks);
    let backups = disks.map(|disk| format!("{disk} gets no backups until you plug it into another radiator"));

    let losses = Vec::from_iter(data.into_iter().chain(backups));
    if losses.is_empty() { String::new() } else { format!(", but {}", losses.join(", and ")) }
}

/// Returns a problem for each radiator that answers after `off --power-off`.
pub(super) fn still_off(home: &HomeStatus) -> impl Iterator<Item = Problem> {
    let back =
        home.radiators.iter().filter(|it| it.state == RadiatorState::PoweredOff && it.power_w.is_some());
    back.map(|RadiatorLine { name, .. }| {
        let text = format!("{name} has power, but is switched off by command");
        let radiator = ProblemSubject::Radiator { name: name.clone() };
        with_usual_remedy(Problem::new(ProblemCode::RadiatorStillOff, text).about(radiator))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_that_cannot_leave_is_awaited_only_if_it_has_to_stop() {
        let state = thermidor_model::testing::serving_home(3, 1);
        let home = HomeStatus { quorum: true, ..HomeStatus::of(&state, None) };
        let staying = ["mail".to_owned()];
        assert_eq!(not_off_yet(&home, "salon", false, &[]).unwrap(), "mail is leaving salon");
        assert_eq!(not_off_yet(&home, "salon", false, &staying), None);
        assert_eq!(not_off_yet(&home, "salon", true, &staying).unwrap(), "mail is stopping");
    }
}
