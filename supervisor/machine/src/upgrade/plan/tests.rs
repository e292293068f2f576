//! The switcher's step in each situation.

use super::*;
use crate::upgrade::home::{MemberView, ServiceView, VolumeView};
use crate::upgrade::record::{PausedService, ProgramLocations};
use thermidor_api::upgrade::Release;

const OLD: Version = Version { format: 12, round: 0 };
const NEW: Version = Version { format: 12, round: 1 };
const NAMES: [(NodeId, &str); 3] = [(1, "salon"), (2, "bureau"), (3, "cave")];

fn release(package: &str) -> Release {
    Release { commit: "abc".into(), package: Some(package.into()) }
}

fn progress(phase: Phase) -> Progress {
    Progress { release: release("2"), phase, left_out: BTreeSet::new(), obstacle: None }
}

fn service(name: &str) -> ServiceName {
    name.parse().unwrap()
}

fn failed() -> Phase {
    Phase::Failed { reason: "x".into() }
}

fn returning() -> Phase {
    Phase::Returning { reason: "x".into() }
}

/// Salon's view of a home of three that runs mail and a calendar, with all members in one phase.
struct Scene {
    record: SwitchRecord,
    observed: Observation,
}

impl Scene {
    fn in_phase(phase: Phase) -> Self {
        let paused = |name| (service(name), PausedService { epoch: 1, is_mail: name == "mail", parts: None });
        let record = SwitchRecord {
            progress: progress(phase.clone()),
            locations: ProgramLocations { staged: "/a".into(), installed: "/b".into(), engine: "/c".into() },
            previous: Some("1".into()),
            runs_already: false,
            from: OLD,
            to: NEW,
            stop_timeout_s: 300,
            participants: [1, 2, 3].into(),
            names: BTreeMap::new(),
            services: ["mail", "calendar"].map(paused).into(),
            reported: false,
        };

        let names = BTreeMap::from(NAMES.map(|(id, name)| (id, name.to_owned())));
        let mut home =
            HomeView { has_quorum: true, voters: names.values().cloned().collect(), ..HomeView::default() };
        home.state.members =
            NAMES.map(|(id, name)| (id, MemberView { name: name.into(), role: Role::Radiator })).into();
        home.state.services =
            ["mail", "calendar"].map(|it| (service(it), ServiceView { epoch: 1, active: Some(1) })).into();
        let volume = VolumeView {
            service: service("mail"),
            active: Some(1),
            durability: 2,
            in_sync: [1, 2, 3].into(),
        };
        home.state.volumes.insert("mail".into(), volume);

        let observed = Observation {
            me: 1,
            is_witness: false,
            members: BTreeMap::new(),
            names,
            home: Some(home),
            committed: None,
            waited: Duration::ZERO,
            slowness: 1,
        };
        NAMES.iter().fold(Self { record, observed }, |scene, (id, _)| scene.member(*id, Some(phase.clone())))
    }

    /// Sets a member that runs the old version.
    fn member(mut self, id: NodeId, phase: Option<Phase>) -> Self {
        let software =
            Software { running: Some(release("1")), switch: phase.map(progress), ..Software::default() };
        let standing = Some(Standing { version: OLD, is_ready: true, has_begun: true });
        self.observed
            .members
            .insert(id, MemberObservation { standing, software: Some(software), is_off: false });
        self
    }

    fn runs(mut self, id: NodeId, package: &str, version: Version, has_begun: bool) -> Self {
        let switch = Some(progress(if has_begun { Phase::Starting } else { Phase::Trial }));
        let software = Software { running: Some(release(package)), switch, ..Software::default() };
        let standing = Some(Standing { version, is_ready: true, has_begun });
        self.observed
            .members
            .insert(id, MemberObservation { standing, software: Some(software), is_off: false });
        self
    }

    fn silent(mut self, id: NodeId) -> Self {
        self.observed.members.insert(id, MemberObservation::default());
        self
    }

    fn off(mut self, id: NodeId) -> Self {
        self.observed.members.insert(id, MemberObservation { is_off: true, ..MemberObservation::default() });
        self
    }

    fn home(mut self, change: impl FnOnce(&mut HomeView)) -> Self {
        change(self.observed.home.as_mut().unwrap());
        self
    }

    fn stopping(self, name: &str) -> Self {
        self.home(|home| home.state.overrides.stopped.extend([service(name)]))
    }

    fn stopped(self, name: &str) -> Self {
        self.stopping(name).home(|home| {
            home.state.services.get_mut(&service(name)).unwrap().active = None;
            home.state.volumes.get_mut(name).into_iter().for_each(|volume| volume.active = None);
        })
    }

    fn with(mut self, change: impl FnOnce(&mut SwitchRecord, &mut Observation)) -> Self {
        change(&mut self.record, &mut self.observed);
        self
    }

    fn after_s(self, seconds: u64) -> Self {
        self.with(|_, observed| observed.waited = Duration::from_secs(seconds))
    }

    #[track_caller]
    fn leads_to(self, step: Step) {
        assert_eq!(next_step(&self.record, &self.observed), step);
    }
}

fn cave() -> Vec<String> {
    vec!["cave".into()]
}

#[test]
fn the_home_switches_when_every_member_that_is_on_is_ready() {
    let ready = || Scene::in_phase(Phase::Ready);
    ready().leads_to(Step::Arm([1, 2, 3].into()));
    ready().member(3, Some(Phase::Armed)).leads_to(Step::Arm([1, 2, 3].into()));
    ready().off(3).leads_to(Step::Arm([1, 2].into()));
    ready().silent(3).leads_to(Step::Blocked(Obstacle::NotReady(cave())));
    ready().member(3, None).leads_to(Step::Blocked(Obstacle::NotStaged(cave())));
    ready().member(3, Some(Phase::Rehearsing)).leads_to(Step::Blocked(Obstacle::NotReady(cave())));
    ready().member(3, Some(failed())).leads_to(Step::Blocked(Obstacle::FailedOn(cave())));
    ready()
        .with(|record, _| record.progress.release = release("3"))
        .leads_to(Step::Blocked(Obstacle::NotStaged(vec!["bureau".into(), "cave".into()])));
}

#[test]
fn the_participants_need_a_majority_and_the_data() {
    let ready = || Scene::in_phase(Phase::Ready);
    ready().home(|home| home.has_quorum = false).leads_to(Step::Blocked(Obstacle::NoMajority));
    ready()
        .with(|record, _| record.progress.left_out = ["bureau".into(), "cave".into()].into())
        .leads_to(Step::Blocked(Obstacle::NoMajority));
    let behind = |home: &mut HomeView| home.state.volumes.get_mut("mail").unwrap().in_sync = [1, 3].into();
    ready().off(3).home(behind).leads_to(Step::Blocked(Obstacle::DataElsewhere("mail".into())));
    ready().off(3).home(behind).stopped("mail").leads_to(Step::Arm([1, 2].into()));
}

#[test]
fn nothing_stops_before_all_have_recorded_the_services_and_mail_stops_last() {
    let armed = || Scene::in_phase(Phase::Armed);
    armed().leads_to(Step::BeginStopping);
    armed().member(3, Some(Phase::Ready)).leads_to(Step::Wait);
    armed()
        .member(3, Some(Phase::Ready))
        .after_s(61)
        .leads_to(Step::GoBack(GiveUp::DroppedOut("cave".into())));

    let stopping = || Scene::in_phase(Phase::Stopping);
    stopping().leads_to(Step::Stop(vec![service("calendar")]));
    stopping().stopping("calendar").leads_to(Step::Wait);
    stopping().stopped("calendar").leads_to(Step::Stop(vec![service("mail")]));
    stopping().stopped("calendar").silent(3).leads_to(Step::Wait);
    stopping().stopped("calendar").off(3).leads_to(Step::GoBack(GiveUp::DroppedOut("cave".into())));
    stopping()
        .stopped("calendar")
        .after_s(301)
        .leads_to(Step::GoBack(GiveUp::StillRunning(vec!["mail".into()])));
    stopping().stopped("calendar").stopped("mail").leads_to(Step::Try([1, 2, 3].into()));
    stopping()
        .runs(2, "2", NEW, false)
        .with(|_, observed| observed.home = None)
        .leads_to(Step::Try([1, 2, 3].into()));
}

#[test]
fn a_witness_is_not_awaited_and_follows_the_first_radiator() {
    let make_witness = |home: &mut HomeView| home.state.members.get_mut(&3).unwrap().role = Role::Witness;
    Scene::in_phase(Phase::Armed)
        .member(3, Some(Phase::Ready))
        .home(make_witness)
        .leads_to(Step::BeginStopping);

    let witness = || Scene::in_phase(Phase::Ready).with(|_, observed| observed.is_witness = true);
    witness().leads_to(Step::Wait);
    witness().runs(2, "2", NEW, false).silent(3).leads_to(Step::Try([1, 2, 3].into()));
}

#[test]
fn a_member_whose_program_was_replaced_by_hand_holds_nobody_back_and_draws_no_witness_along() {
    let without_switcher = |_: &mut SwitchRecord, observed: &mut Observation| {
        observed.members.get_mut(&3).unwrap().software.as_mut().unwrap().switch = None
    };
    let scene = || Scene::in_phase(Phase::Ready).runs(3, "2", NEW, false).with(without_switcher);

    scene().leads_to(Step::Arm([1, 2].into()));
    scene().with(|_, observed| observed.is_witness = true).leads_to(Step::Wait);
}

#[test]
fn a_witness_that_goes_back_waits_for_no_member_that_refuses_it() {
    let scene = Scene::in_phase(returning()).silent(2).with(|_, observed| observed.is_witness = true);
    scene.leads_to(Step::Finish(Vec::new()));
}

#[test]
fn a_trial_ends_with_its_time_or_with_another_members_failure() {
    let trial = || Scene::in_phase(Phase::Trial).runs(1, "2", NEW, false).runs(2, "2", NEW, false).silent(3);
    trial().after_s(29).leads_to(Step::Wait);
    trial().after_s(31).leads_to(Step::GoBack(GiveUp::NotUp(cave())));
    trial().after_s(31).with(|_, observed| observed.slowness = 2).leads_to(Step::Wait);
    trial()
        .member(3, Some(returning()))
        .leads_to(Step::GoBack(GiveUp::FailedOn { member: "cave".into(), reason: "x".into() }));
}

#[test]
fn a_version_that_has_begun_wins_in_every_phase() {
    let later = Version { round: 5, ..NEW };
    for phase in [Phase::Rehearsing, Phase::Ready, Phase::Armed, Phase::Stopping, Phase::Trial, returning()] {
        let scene = || Scene::in_phase(phase.clone()).after_s(1000);
        scene().runs(2, "2", later, true).leads_to(Step::GoForward(later));
        scene().silent(1).with(|_, observed| observed.committed = Some(NEW)).leads_to(Step::GoForward(NEW));

        let other_program = scene().runs(2, "3", NEW, true);
        assert!(!matches!(next_step(&other_program.record, &other_program.observed), Step::GoForward(_)));
    }
}

#[test]
fn services_start_again_once_nobody_stops_them_but_not_those_that_a_person_has_stopped() {
    let both = || Step::Finish(vec![service("mail"), service("calendar")]);
    let scene = |phase| Scene::in_phase(phase).stopped("mail").stopped("calendar");
    scene(Phase::Starting).silent(3).leads_to(both());
    scene(returning()).off(3).leads_to(both());
    scene(returning()).home(|home| home.has_quorum = false).leads_to(Step::Wait);
    scene(returning()).member(3, Some(Phase::Stopping)).leads_to(Step::Wait);
    scene(returning()).silent(3).leads_to(Step::Wait);

    let has_run = |home: &mut HomeView| home.state.services.get_mut(&service("calendar")).unwrap().epoch = 2;
    scene(Phase::Starting).home(has_run).leads_to(both());
    scene(Phase::Starting)
        .home(has_run)
        .member(2, Some(Phase::Done))
        .leads_to(Step::Finish(vec![service("mail")]));
}

#[test]
fn nothing_is_stopped_before_the_tie_breaker_is_disarmed() {
    let step = |scene: Scene| next_step(&scene.record, &scene.observed);
    let armed =
        || Scene::in_phase(Phase::Armed).home(|home| home.state.tie_round = Some(serde::de::IgnoredAny));
    assert!(armed().record.disarms_tie_breaker());
    assert_eq!(step(armed()), Step::Wait);
    assert_eq!(step(armed().after_s(61)), Step::GoBack(GiveUp::TieBreakerStays));
    assert_eq!(step(armed().home(|home| home.state.tie_round = None)), Step::BeginStopping);

    let mut waiting = Scene::in_phase(Phase::Ready).record;
    assert!(!waiting.disarms_tie_breaker(), "it may wait for days");
    waiting.progress.left_out.insert("cave".into());
    assert!(waiting.disarms_tie_breaker());
}
