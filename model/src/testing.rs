//! Small homes for the tests of this crate, and of crates that use it.

use crate::heat::{Inputs, ModeOverride, Prices};
use crate::name::{HomeName, NodeId, RadiatorName, ReplicaId, ServiceName, VolumeName};
use crate::restore::MAIL_DATA;
use crate::spec::{
    AppSpec, Arrival, BackupPlaceSpec, Content, DnsSpec, Heats, HomeSpec, MailSpec, MountSource, MountSpec,
    OnDegraded, Origin, PartMount, PartSpec, PlacementSpec, RadiatorSpec, RecipeSpec, SecretName,
    ServiceSpec, VolumeDriver, VolumeSpec,
};
use crate::state::{Role, Weight};
use crate::timing::Timing;
use crate::{Command, Outcome, Proposal, State};
use std::collections::BTreeMap;

/// Names of the radiators, members 1 to 8.
pub const RADIATORS: [&str; 8] =
    ["salon", "bureau", "cave", "grenier", "atelier", "cuisine", "chambre", "garage"];

pub fn mail() -> ServiceName {
    ServiceName::new("mail").expect("a name")
}

pub fn box_volume() -> VolumeName {
    VolumeName::new("box").expect("a name")
}

/// A service with an image, but without volumes or ports.
pub fn plain_service() -> ServiceSpec {
    ServiceSpec { image: Some("example/plain:1".into()), ..ServiceSpec::bare() }
}

/// A writable mount of a volume.
pub fn mount(volume: VolumeName, path: &str) -> MountSpec {
    MountSpec { volume, path: path.into(), read_only: false, subpath: None, is_unnamed: false }
}

/// [`plain_service`] with a volume.
pub fn service_on(volume: VolumeName) -> ServiceSpec {
    ServiceSpec { volumes: vec![mount(volume, "/srv")], ..plain_service() }
}

/// A mail service with a volume.
pub fn mail_on(volume: VolumeName) -> ServiceSpec {
    let settings = MailSpec {
        domain: "example.org".into(),
        hostname: "mail.example.org".into(),
        accounts: BTreeMap::new(),
        message_max_bytes: 1_000_000,
        certificate: None,
        probe_interval_s: 300,
        features: Box::default(),
    };
    ServiceSpec {
        recipe: Some(RecipeSpec::Mail(settings)),
        image: None,
        volumes: vec![mount(volume, MAIL_DATA)],
        ..plain_service()
    }
}

/// A home of three in which member 1 runs [`mail_on`] with these settings for DNS.
pub fn home_with_mail_dns(dns: Option<DnsSpec>) -> State {
    let mut state = serving_home(3, 1);
    let mut service = mail_on(box_volume());
    let Some(RecipeSpec::Mail(settings)) = &mut service.recipe else { panic!("no mail") };
    settings.features.dns = dns;
    state.declared.as_mut().expect("a declaration").spec.services.insert(mail(), service);
    state
}

/// A replicated volume.
pub fn volume_spec(size_bytes: u64, replicas: u32) -> VolumeSpec {
    VolumeSpec {
        size_bytes,
        replicas,
        durability: 2.min(replicas),
        is_replicas_given: true,
        is_durability_given: false,
        on_degraded: OnDegraded::Continue,
        driver: VolumeDriver::Replicated,
    }
}

/// Returns a regulator's inputs when nothing is measured. `minute` counts from a Monday, and `seconds` from the
/// regulator's last step.
pub fn without_readings(minute: usize, seconds: f64, reachable_w: f64) -> Inputs<'static> {
    Inputs {
        unix_ms: minute as u64 * 60_000,
        minute_of_day: (minute % 1440) as u16,
        weekday: (minute / 1440 % 7) as u16,
        seconds,
        temperature_c: None,
        may_measure_plug: false,
        outdoor_c: None,
        case_c: None,
        chip_hot: false,
        on_battery: false,
        window_open: None,
        anybody_home: None,
        mode: ModeOverride::default(),
        override_c: None,
        override_ends_ms: None,
        off: false,
        computer_w: 0.0,
        steady_w: 0.0,
        reachable_w,
        element_w: 0.0,
        element_fault: None,
        house_is_full: false,
        prices: &Prices::Unknown,
        surplus_w: 0.0,
    }
}

/// A declaration with the service `mail`.
pub fn home_spec(radiators: usize) -> HomeSpec {
    let radiator = RadiatorSpec {
        heats: Heats::Room,
        power_w: 250.0,
        sensor: None,
        comfort: None,
        heating: Default::default(),
    };
    let volume = volume_spec(64 << 20, 3.min(radiators as u32));

    HomeSpec {
        home: HomeName::new("maison").expect("a name"),
        address: None,
        radiators: RADIATORS[..radiators]
            .iter()
            .map(|name| (RadiatorName::new(*name).expect("a name"), radiator.clone()))
            .collect(),
        unlisted: Default::default(),
        placement: PlacementSpec::default(),
        services: [(mail(), service_on(box_volume()))].into(),
        volumes: [(box_volume(), volume)].into(),
        notify: None,
        silence: Default::default(),
        router_forwards: false,
        backup: Default::default(),
        backup_up: Vec::new(),
        backup_places: Default::default(),
        tie_breaker: None,
        registries: Default::default(),
        page: None,
        gateway: None,
        heating: Default::default(),
        formerly: None,
        time_zone: None,
    }
}

/// An app in the folder `wiki`, whose one part `web` may write to these contents. `folder/X` comes from `./X`.
pub fn app_with_contents(contents: &[(&str, Arrival)]) -> AppSpec {
    let mut app = AppSpec { project: "wiki".into(), folder: "wiki".into(), ..AppSpec::default() };
    let mut part = PartSpec { image: Some("example/web:1".into()), ..PartSpec::default() };

    for (number, &(at, arrival)) in contents.iter().enumerate() {
        let origin = match at.strip_prefix("folder") {
            Some(path) => Origin::Path(format!(".{path}")),
            None => Origin::Nothing,
        };
        app.contents.insert(at.into(), Content { origin, read_only: false, arrival });
        let source = MountSource::Volume { at: at.into(), seed: false };
        part.mounts.push(PartMount { source, path: format!("/mnt/{number}"), read_only: false });
    }

    app.parts.insert("web".into(), part);
    app
}

/// [`home_spec`] with one radiator, and with an app too.
pub fn home_with_app(name: &str, app: AppSpec) -> HomeSpec {
    let mut spec = home_spec(1);
    let volume = VolumeName::new(name).expect("a name");
    let volumes = vec![mount(volume.clone(), "/")];
    let service =
        ServiceSpec { image: None, volumes, own_network: true, app: Some(app.into()), ..plain_service() };

    spec.services.insert(ServiceName::new(name).expect("a name"), service);
    spec.volumes.insert(volume, volume_spec(64 << 20, 1));
    spec
}

/// Applies a command that must not be refused, and checks the invariants.
pub fn done(state: &mut State, command: Command) -> Outcome {
    let outcome = state.apply(&Proposal { at_ms: 1_000_000, command });
    assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
    assert_eq!(state.check(), Vec::<String>::new());
    outcome
}

/// Records an event.
pub fn record(state: &mut State, at_ms: u64, fact: impl Into<crate::event::Fact>) {
    state.record(at_ms, fact);
}

/// The fact of the last event.
pub fn last_fact(state: &State) -> &crate::event::Fact {
    &state.events.back().expect("an event").fact
}

/// Opens a problem of which the household has been notified.
pub fn report_problem(state: &mut State, at_ms: u64, problem: &crate::Problem) {
    let notified = crate::problem::Notified::Sent;
    state.problems.insert(
        problem.id(),
        crate::problem::OpenProblem { notified, ..crate::problem::OpenProblem::new(problem, at_ms) },
    );
}

/// A home with this many radiators, members 1, 2, ..., and without a declaration.
pub fn joined(radiators: usize) -> State {
    let mut state = State::default();
    done(
        &mut state,
        Command::Found {
            home: HomeName::new("maison").expect("a name"),
            radiator: RadiatorName::new(RADIATORS[0]).expect("a name"),
            address: ([10, 0, 0, 1], 7470).into(),
            authority_pem: String::new(),
            timing: Timing::default(),
        },
    );

    for name in &RADIATORS[1..radiators] {
        join(&mut state, name, Role::Radiator);
    }
    state
}

/// A command that only records an event, by which [`markers`] finds it again.
pub fn marker(text: impl Into<String>) -> Command {
    let event = crate::event::ServiceEvent::FolderAccepted {
        app: mail(),
        path: text.into(),
        radiator: String::new(),
    };
    Command::Record { fact: Box::new(event.into()) }
}

/// The texts of the [`marker`]s among the events, oldest first.
pub fn markers(state: &State) -> Vec<&str> {
    use crate::event::{Fact, ServiceEvent};
    let texts = state.events.iter().filter_map(|event| match &event.fact {
        Fact::Service(ServiceEvent::FolderAccepted { path, .. }) => Some(path.as_str()),
        _ => None,
    });
    texts.collect()
}

/// Lets a machine join, and returns its number.
pub fn join(state: &mut State, name: &str, role: Role) -> NodeId {
    let number = state.next_node;
    done(state, Command::Invite { token_hash: name.into(), expires_ms: 2_000_000 });
    let join = Command::Join {
        token_hash: name.into(),
        name: RadiatorName::new(name).expect("a name"),
        address: ([10, 0, 0, number as u8], 7470).into(),
        role,
    };
    assert_eq!(done(state, join), Outcome::Joined(number));
    number
}

/// The command that declares `spec` after what is declared now.
pub fn declare(state: &State, spec: HomeSpec) -> Command {
    Command::Declare {
        revision_was: state.declared.as_ref().map_or(0, |declared| declared.revision),
        text: String::new(),
        spec: Box::new(spec),
        keep_overrides: false,
        not_grown: BTreeMap::new(),
        sealed: BTreeMap::new(),
    }
}

/// [`joined`] with `mail` declared and nothing placed yet.
pub fn home_of(radiators: usize) -> State {
    let mut state = joined(radiators);
    let declared = declare(&state, home_spec(radiators));
    done(&mut state, declared);
    state
}

/// [`home_of`] with in-sync replicas of `box` on all radiators, and `mail` active on member `active` in epoch 1.
pub fn serving_home(radiators: usize, active: NodeId) -> State {
    let mut state = home_of(radiators);
    let standbys = (1..=radiators as NodeId).filter(|node| *node != active);
    for node in std::iter::once(active).chain(standbys.clone()) {
        let set_was = state.volumes[&box_volume()].set_version;
        done(&mut state, Command::AddReplica { volume: box_volume(), set_was, node, id: ReplicaId(node) });
    }

    let sets = [(box_volume(), state.volumes[&box_volume()].set_version)].into();
    let cause = crate::command::ActivationReason::Start;
    let reason = crate::placement::StartReason::Placed { wanted_w: None };
    done(&mut state, Command::Activate { service: mail(), epoch_was: 0, to: active, sets, cause, reason });

    for node in standbys {
        let volume = &state.volumes[&box_volume()];
        let epoch = volume.epoch;
        let set_was = volume.set_version;
        done(
            &mut state,
            Command::JoinSet { volume: box_volume(), epoch, set_was, node, id: ReplicaId(node) },
        );
    }
    state
}

/// Declares the rest-server `nas`, with the password `secret:backup/nas`, as the tie-breaker. `mail` gets its recipe,
/// and so is the principal service.
pub fn declare_tie_breaker(state: &mut State) {
    let name = HomeName::new("nas").expect("a name");
    let spec = &mut state.declared.as_mut().expect("a declaration").spec;
    let place = BackupPlaceSpec::at("rest:https://nas".parse().expect("an address"));
    let password = Some(SecretName("backup/nas".into()));
    spec.backup_places.insert(name.clone(), BackupPlaceSpec { password, ..place });
    spec.tie_breaker = Some(name);
    spec.services.insert(mail(), mail_on(box_volume()));
}

/// [`serving_home`] with three radiators, whose service has `restart: no` and is active on the first.
pub fn home_with_job() -> State {
    let mut state = serving_home(3, 1);
    let job = ServiceSpec { restart: false, ..service_on(box_volume()) };
    state.declared.as_mut().expect("a declaration").spec.services.insert(mail(), job);
    state
}

/// Records that the service of [`home_with_job`] has completed.
pub fn complete(state: &mut State) {
    let run = state.open_job_run(&mail()).expect("a job that is active");
    done(state, Command::RecordCompletion { service: mail(), run });
}

/// Records so many events that the list keeps none from before.
pub fn flood(state: &mut State) {
    for _ in 0..crate::state::EVENTS_MAX {
        state.record(
            0,
            crate::event::Fact::Migrated { weight: Weight::Routine, text: "a job has ended".into() },
        );
    }
}
