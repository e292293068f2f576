//! Whether a member is healthy after an upgrade: everything that worked before works again. What was broken before
//! does not count against a new version, which may be the one that fixes it.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use thermidor_api::states::{RadiatorState, ReplicaCondition, ServiceState};
use thermidor_api::status::{HomeStatus, ServiceLine};
use thermidor_api::upgrade::Software;

/// What works, as one member sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberHealth {
    quorum: bool,
    /// Whether the leader gets this member's reports.
    reports: bool,
    /// Which of daemon, guard and ingress run.
    processes: BTreeSet<String>,
    /// Volumes whose replica on this member is in sync.
    replicas: BTreeSet<String>,
    /// Services that run, anywhere.
    services: BTreeSet<String>,
    /// Services whose probe passes.
    #[serde(default)]
    answering: BTreeSet<String>,
    /// Services that could start on this member at once.
    #[serde(default)]
    ready: BTreeSet<String>,
    /// Services that lack their image for the installed version, also if an older container stands in.
    #[serde(default)]
    unready: BTreeSet<String>,
}

impl MemberHealth {
    pub fn of(software: &Software, home: &HomeStatus, member: &str) -> Self {
        let works = |state: &ReplicaCondition| {
            !matches!(state, ReplicaCondition::NotHeard | ReplicaCondition::Failed(_))
        };
        let replicas = home.volumes.iter().filter(|volume| {
            volume.replicas.iter().any(|r| r.radiator == member && r.in_sync && works(&r.state))
        });
        let ready = home.services.iter().filter(|service| service.ready.iter().any(|name| name == member));
        let answers = |line: &&ServiceLine| line.probe.as_ref().is_some_and(|p| p.healthy == Some(true));
        Self {
            quorum: home.quorum,
            reports: home.radiators.iter().any(|r| r.name == member && r.state != RadiatorState::Silent),
            processes: software.processes.keys().cloned().collect(),
            replicas: replicas.map(|volume| volume.name.clone()).collect(),
            services: home
                .services
                .iter()
                .filter(|s| s.state == ServiceState::Runs)
                .map(|s| s.name.clone())
                .collect(),
            answering: home.services.iter().filter(answers).map(|service| service.name.clone()).collect(),
            ready: ready.map(|service| service.name.clone()).collect(),
            unready: software.unready.keys().cloned().collect(),
        }
    }

    /// What works here or there, except services: one that crashes again and again runs only now and then.
    #[must_use]
    pub fn merged(&self, other: &Self) -> Self {
        Self {
            quorum: self.quorum || other.quorum,
            reports: self.reports || other.reports,
            processes: &self.processes | &other.processes,
            replicas: &self.replicas | &other.replicas,
            services: &self.services & &other.services,
            answering: &self.answering & &other.answering,
            ready: &self.ready & &other.ready,
            unready: &self.unready | &other.unready,
        }
    }

    /// The same as [`Self::regression`], without replicas and services.
    fn member_regression(&self, now: &Self) -> Option<String> {
        if let Some(process) = self.processes.difference(&now.processes).next() {
            return Some(format!("its {process} does not run"));
        }
        if self.quorum && !now.quorum {
            return Some("it does not reach the home's leader".into());
        }
        (self.reports && !now.reports).then(|| "it does not report to the home's leader".into())
    }

    /// How many bytes each replica lacks that was in sync then and is not now, by volume. Empty while the member has a
    /// problem that no resync mends.
    pub fn awaited_bytes(
        &self,
        software: &Software,
        home: &HomeStatus,
        member: &str,
    ) -> BTreeMap<String, u64> {
        let now = Self::of(software, home, member);
        if self.member_regression(&now).is_some() {
            return BTreeMap::new();
        }
        let awaited = &self.replicas - &now.replicas;
        let volumes = home.volumes.iter().filter(|volume| awaited.contains(&volume.name));
        volumes
            .filter_map(|volume| {
                let replica = volume.replicas.iter().find(|r| r.radiator == member && r.behind_bytes > 0)?;
                Some((volume.name.clone(), replica.behind_bytes))
            })
            .collect()
    }

    /// The first thing that worked then and does not work now.
    pub fn regression(&self, software: &Software, home: &HomeStatus, member: &str) -> Option<String> {
        if let Some(problem) = self.outage(software, home, member) {
            return Some(problem);
        }
        let mut unready = software.failed().chain(software.preparing());
        if let Some((service, why)) = unready.find(|(service, _)| self.had_image(service)) {
            return Some(format!("{service} is not ready for this version: {why}"));
        }
        // After a start, a service counts as running for minutes although every probe fails.
        let is_awaited = |line: &&ServiceLine| line.awaits_answer && self.answering.contains(&line.name);
        if let Some(service) = home.services.iter().find(is_awaited) {
            return Some(format!("{} has not passed its probe", service.name));
        }
        let now = Self::of(software, home, member);
        let is_declared = |name: &&String| home.services.iter().any(|service| service.name == **name);
        let service = self.ready.difference(&now.ready).find(is_declared)?;
        Some(format!("it is not ready to run {service}"))
    }

    /// Whether the member only waits for images, and no attempt to get them has failed.
    pub fn is_getting_images(&self, software: &Software, home: &HomeStatus, member: &str) -> bool {
        software.preparing().any(|(service, _)| self.had_image(service))
            && !software.failed().any(|(service, _)| self.had_image(service))
            && self.outage(software, home, member).is_none()
    }

    fn had_image(&self, service: &str) -> bool {
        self.ready.contains(service) && !self.unready.contains(service)
    }

    /// The same as [`Self::regression`], without the readiness for services and their first probes.
    fn outage(&self, software: &Software, home: &HomeStatus, member: &str) -> Option<String> {
        let now = Self::of(software, home, member);
        if let Some(problem) = self.member_regression(&now) {
            return Some(problem);
        }
        let has_replica = |name: &&String| {
            let volume = home.volumes.iter().find(|volume| volume.name == **name);
            volume.is_some_and(|volume| volume.replicas.iter().any(|r| r.radiator == member))
        };
        if let Some(volume) = self.replicas.difference(&now.replicas).find(has_replica) {
            return Some(format!("its replica of {volume} is not in sync"));
        }
        let should_run =
            |name: &&String| home.services.iter().any(|s| s.name == **name && !is_down_on_purpose(s));
        let service = self.services.difference(&now.services).find(should_run)?;
        Some(format!("{service} does not run"))
    }
}

/// A daemon of an earlier version has only the leader's sentence. An installer of such a version reads nothing else, so
/// these words must stay in it.
fn is_down_on_purpose(service: &ServiceLine) -> bool {
    service.down_on_purpose.unwrap_or(false)
}

/// The closest that a member has come to being healthy. What only goes back and forth is no progress.
#[derive(Debug, Default)]
pub struct BestSoFar {
    outdated: Option<usize>,
    awaited_bytes: BTreeMap<String, u64>,
}

impl BestSoFar {
    /// Takes the number of outdated processes and [`MemberHealth::awaited_bytes`]; returns whether that is a step forward.
    pub fn improve(&mut self, outdated: usize, awaited_bytes: BTreeMap<String, u64>) -> bool {
        let mut is_better = self.outdated.is_none_or(|fewest| outdated < fewest);
        if is_better {
            // Each restart may begin another resync.
            *self = Self { outdated: Some(outdated), ..Self::default() };
        }
        for (volume, bytes) in awaited_bytes {
            let lowest = self.awaited_bytes.entry(volume).or_insert(bytes);
            is_better |= bytes < *lowest;
            *lowest = bytes.min(*lowest);
        }
        is_better
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::telemetry::{Observed, ProbeReport, Readiness};
    use thermidor_model::testing::{mail, serving_home};
    use thermidor_planner::placement::{Now, plan};

    fn healthy() -> HomeStatus {
        let mut home = HomeStatus::of(&serving_home(3, 1), None);
        home.quorum = true;
        home.services[0].state = ServiceState::Runs;
        home.services[0].ready = vec!["salon".into(), "bureau".into()];
        home.volumes[0].replicas.iter_mut().for_each(|replica| replica.state = ReplicaCondition::Following);
        home
    }

    fn after(change: impl FnOnce(&mut HomeStatus)) -> Option<String> {
        let mut home = healthy();
        change(&mut home);
        let software = Software::default();
        let since = |then: &HomeStatus| {
            MemberHealth::of(&software, then, "salon").regression(&software, &home, "salon")
        };
        assert_eq!(since(&home), None, "it was like that before");
        since(&healthy())
    }

    #[test]
    fn a_guard_that_does_not_start_counts_also_without_services() {
        let (home, with_guard) =
            (healthy(), Software { processes: [("guard".into(), 7)].into(), ..Software::default() });
        let problem =
            MemberHealth::of(&with_guard, &home, "cave").regression(&Software::default(), &home, "cave");
        assert_eq!(problem.unwrap(), "its guard does not run");
    }

    #[test]
    fn a_service_that_ran_only_now_and_then_does_not_count() {
        let (software, mut crashed) = (Software::default(), healthy());
        crashed.services[0].state = ServiceState::Starts;
        let before = MemberHealth::of(&software, &healthy(), "salon")
            .merged(&MemberHealth::of(&software, &crashed, "salon"));
        assert_eq!(before.regression(&software, &crashed, "salon"), None);
    }

    #[test]
    fn only_what_worked_before_counts_against_a_new_version() {
        assert_eq!(after(|home| home.quorum = false).unwrap(), "it does not reach the home's leader");
        let silent = after(|home| home.radiators[0].state = RadiatorState::Silent);
        assert_eq!(silent.unwrap(), "it does not report to the home's leader");
        assert_eq!(after(|home| home.services[0].state = ServiceState::Sick).unwrap(), "mail does not run");
        let behind = after(|home| home.volumes[0].replicas[0].in_sync = false);
        assert_eq!(behind.unwrap(), "its replica of box is not in sync");
        let without_process = after(|home| home.volumes[0].replicas[0].state = ReplicaCondition::NotHeard);
        assert_eq!(without_process.unwrap(), "its replica of box is not in sync");
    }

    #[test]
    fn a_restarted_service_must_pass_its_probe_if_it_did_before() {
        let (software, mut probed, mut restarted) = (Software::default(), healthy(), healthy());
        probed.services[0].probe = Some(ProbeReport {
            healthy: Some(true),
            age_ms: 0,
            trouble: String::new(),
            legs: Vec::new(),
            is_refusal: false,
        });
        restarted.services[0].awaits_answer = true;
        let before = MemberHealth::of(&software, &probed, "salon");
        let problem = before.regression(&software, &restarted, "salon");
        assert_eq!(problem.unwrap(), "mail has not passed its probe");
        assert_eq!(before.regression(&software, &probed, "salon"), None);
        assert_eq!(after(|home| home.services[0].awaits_answer = true), None, "it had not passed before");
    }

    #[test]
    fn a_member_must_be_ready_for_each_service_as_before() {
        assert_eq!(after(|home| home.services[0].ready.clear()).unwrap(), "it is not ready to run mail");
        assert_eq!(after(|home| home.services[0].ready.truncate(1)), None, "that is another member");
    }

    #[test]
    fn a_missing_image_counts_although_the_old_container_stands_in_and_only_its_first_build_is_progress() {
        let with = |ready| Software { unready: [("mail".into(), ready)].into(), ..Software::default() };
        let building = with(Readiness::Preparing("it is being built".into()));
        let failed = with(Readiness::Failed("no mirror".into()));
        let (mut home, before) = (healthy(), MemberHealth::of(&Software::default(), &healthy(), "bureau"));
        let problem = before.regression(&failed, &home, "bureau");
        assert_eq!(problem.unwrap(), "mail is not ready for this version: no mirror");
        assert!(before.regression(&building, &home, "bureau").is_some());
        assert!(before.is_getting_images(&building, &home, "bureau"));
        assert!(!before.is_getting_images(&failed, &home, "bureau"));

        let lacked_it_before = MemberHealth::of(&failed, &home, "bureau");
        assert_eq!(lacked_it_before.regression(&failed, &home, "bureau"), None);
        home.services[0].state = ServiceState::Down;
        assert!(!before.is_getting_images(&building, &home, "bureau"), "mail must not be down for a build");
    }

    #[test]
    fn the_health_that_an_earlier_version_has_recorded_is_read() {
        let earlier =
            r#"{"quorum":true,"reports":true,"processes":[],"replicas":["box"],"services":["mail"]}"#;
        let before: MemberHealth = serde_json::from_str(earlier).unwrap();
        assert_eq!(before.regression(&Software::default(), &healthy(), "salon"), None);
    }

    #[test]
    fn other_members_and_what_was_removed_meanwhile_do_not_count() {
        assert_eq!(after(|home| home.volumes[0].replicas[1].in_sync = false), None);
        assert_eq!(after(|home| home.radiators[1].state = RadiatorState::Silent), None);
        assert_eq!(after(|home| home.services.clear()), None);
        assert_eq!(after(|home| home.volumes.clear()), None);
    }

    #[test]
    fn a_service_that_is_down_on_purpose_does_not_count_whatever_the_leader_says() {
        let mut state = serving_home(3, 1);
        state.overrides.stopped.insert(mail());
        let stopped = after(|home| {
            let ready = home.services[0].ready.clone();
            home.services[0] = ServiceLine { ready, ..HomeStatus::of(&state, None).services.remove(0) };
        });
        assert_eq!(stopped, None);
        let crashed = after(|home| {
            home.services[0].state = ServiceState::Down;
            home.services[0].reason = "mail is down: salon: its build was stopped by command".into();
        });
        assert_eq!(crashed.unwrap(), "mail does not run");
    }

    #[test]
    fn without_the_key_a_service_that_was_stopped_by_command_does_not_count() {
        let mut state = serving_home(3, 1);
        state.overrides.stopped.insert(mail());
        let observed = Observed { leader: 1, ..Observed::default() };
        for (active, word) in [(Some(1), ServiceState::Stops), (None, ServiceState::Down)] {
            state.services.get_mut(&mail()).unwrap().active = active;
            let planned = plan(&state, &observed, Now { unix_ms: 0, minute_of_day: 0, weekday: 0 });
            let stopped = after(|home| {
                home.services[0].state = word.clone();
                home.services[0].down_on_purpose = None;
                home.services[0].reason.clone_from(&planned.reasons[&mail()].sentence);
            });
            assert_eq!(stopped, None, "{word}");
        }
    }

    #[test]
    fn without_the_key_a_service_that_has_ended_and_stays_so_does_not_count() {
        let ended = after(|home| {
            home.services[0].down_on_purpose = None;
            home.services[0].state = ServiceState::Down;
            home.services[0].reason =
                "mail stays on salon: it has ended, and is not started again (`restart: no`)".into();
        });
        assert_eq!(ended, None);
    }

    #[test]
    fn a_resync_that_begins_again_and_again_makes_no_progress() {
        let mut best = BestSoFar::default();
        let mut improve =
            |outdated: usize, bytes: u64| best.improve(outdated, [("box".to_owned(), bytes)].into());
        let steps = [90, 50, 90, 70, 50, 40].map(|bytes| improve(1, bytes));
        assert_eq!(steps, [true, true, false, false, false, true]);
        assert_eq!([90, 70].map(|bytes| improve(0, bytes)), [true, true], "another process has restarted");
    }

    #[test]
    fn only_a_resync_that_the_member_waits_for_gives_it_more_time() {
        let (software, mut resyncing) = (Software::default(), healthy());
        resyncing.volumes[0].replicas[0].in_sync = false;
        resyncing.volumes[0].replicas[0].behind_bytes = 7;
        let awaited = |then: &HomeStatus, now: &HomeStatus| {
            MemberHealth::of(&software, then, "salon").awaited_bytes(&software, now, "salon")
        };
        assert_eq!(awaited(&healthy(), &resyncing), BTreeMap::from([("box".to_owned(), 7)]));
        assert!(awaited(&resyncing, &resyncing).is_empty(), "it was behind before");
        resyncing.radiators[0].state = RadiatorState::Silent;
        assert!(awaited(&healthy(), &resyncing).is_empty(), "no resync mends that");
    }
}
