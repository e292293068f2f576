//! What the web page shows: the status, and what the state adds to it.

use super::Viewer;
use crate::backups::BackupLine;
use crate::status::{AccountLine, HomeStatus};
use crate::verdict::{Condition, Level, Verdict};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use thermidor_model::backup_check::Question;
use thermidor_model::backup_days::DAYS_SHOWN;
use thermidor_model::name::{HomeName, UnixMs};
use thermidor_model::restore::Obstacle;
use thermidor_model::spec::web_types::published_ports;
use thermidor_model::spec::{ComfortSpec, HomeSpec, PageSpec, RecipeSpec, ServiceSpec, WEB_HTTPS};
use thermidor_model::{ServiceName, State, VolumeName};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct HomeView {
    pub viewer: Viewer,
    /// The number of the viewer's login.
    pub own_login: Option<u64>,
    pub now_ms: UnixMs,
    /// The radiator that answers.
    pub here: String,
    pub status: HomeStatus,
    pub settings: PageSpec,
    /// Whether home.yaml has `mqtt:`.
    pub has_broker: bool,
    /// The plan of each radiator in home.yaml.
    pub rooms: BTreeMap<String, RoomPlan>,
    /// The facts about each service and app in home.yaml.
    pub apps: BTreeMap<String, AppFacts>,
    /// The backups of the home and its services. Empty for the family.
    pub backups: Vec<BackupRow>,
    /// The places and friends that take backups. Empty for the family.
    pub backup_places: Vec<HomeName>,
    pub services_with_data: Vec<ServiceName>,
    /// The volumes of services that home.yaml no longer has.
    pub kept_volumes: Vec<VolumeName>,
    /// The restores that can still be cancelled. Empty for the family.
    pub pending_restores: BTreeMap<ServiceName, PendingRestore>,
    /// Why services are held after a rescue or a promotion. Empty for the family.
    pub backup_questions: BTreeMap<ServiceName, Question>,
    /// When the certificate of each mail service expires, unless the home signs it itself.
    pub certificates_end_ms: BTreeMap<String, UnixMs>,
    /// Whether somebody is told of problems.
    pub notifies: bool,
}

/// What home.yaml and people want of a room or a tank.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RoomPlan {
    pub comfort: Option<ComfortSpec>,
    /// The target that a person has set, in °C.
    pub held_c: Option<f64>,
    pub has_sensor: bool,
    pub element_w: f64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AppKind {
    Mail,
    Search,
    /// It serves other services or other homes: the web server, the vault, the jobs' manager.
    Background,
    Other,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct AppFacts {
    pub kind: AppKind,
    /// Where a browser opens it.
    pub url: Option<String>,
    /// Its published ports, such as `8081` and `53/udp`.
    pub ports: Vec<String>,
    /// Whether it is a project under `apps:`.
    pub is_project: bool,
    pub is_backed_up: bool,
    /// Whether `update --undo` would be accepted.
    #[serde(default)]
    pub can_undo_update: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BackupRow {
    pub line: BackupLine,
    /// Whether a backup was made on each of the last days; `None` before the first day that the home has recorded.
    pub days: [Option<bool>; DAYS_SHOWN],
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PendingRestore {
    /// A mailbox, a path in the container, or all files.
    pub part: String,
    pub obstacle: Option<Obstacle>,
    /// Whether its service is held on an older replica meanwhile.
    pub replaces_replica: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct MailboxView {
    pub service: ServiceName,
    pub host: String,
    /// The port and the kind of TLS of IMAP, of SMTP, and of Sieve if it is on.
    pub servers: Vec<(u16, String)>,
    pub calendars_url: Option<String>,
    pub webmail_url: Option<String>,
    /// Mail's own page, which has Apple's profile.
    pub profile_url: Option<String>,
    /// The account that has the viewer's name.
    pub own: Option<AccountLine>,
    /// The labels of its app passwords.
    pub app_passwords: Vec<String>,
    /// All accounts. Empty for the family.
    pub accounts: Vec<AccountLine>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Health {
    Failing,
    Unknown,
    Changing,
    Running,
    Stopped,
}

/// What anybody in the LAN may know. It has no temperature and no mode, which tell whether somebody is at home.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct HomeSummary {
    pub level: Level,
    pub quorum: bool,
    pub machines: usize,
    pub unreachable: usize,
    /// The worst health among the mail services; `None` if there is none.
    pub mail: Option<Health>,
    /// The worst health among all other services, and how many have it.
    pub apps: Option<(Health, usize)>,
}

impl From<Condition> for Health {
    fn from(condition: Condition) -> Self {
        match condition {
            Condition::Running => Self::Running,
            Condition::Stopped | Condition::Completed => Self::Stopped,
            Condition::Unknown => Self::Unknown,
            _ if condition.is_failure() => Self::Failing,
            _ => Self::Changing,
        }
    }
}

impl HomeSummary {
    pub fn of(home: &HomeStatus, apps: &BTreeMap<String, AppFacts>, now: UnixMs) -> Self {
        let healths = |of_mail: bool| {
            let is_mail = |name| apps.get(name).is_some_and(|app: &AppFacts| app.kind == AppKind::Mail);
            let lines = home.services.iter().filter(|line| is_mail(&line.name) == of_mail);
            Vec::from_iter(lines.map(|line| Health::from(Condition::of(home, line))))
        };

        let members = home.radiators.iter().filter(|line| line.address.is_some());
        let others = healths(false);
        Self {
            level: Verdict::in_status(home, now).level,
            quorum: home.quorum,
            machines: members.clone().count(),
            unreachable: members.filter(|line| crate::verdict::is_unreachable(line)).count(),
            mail: healths(true).into_iter().min(),
            apps: others.iter().min().map(|worst| (*worst, others.iter().filter(|it| *it == worst).count())),
        }
    }
}

impl HomeView {
    pub fn of(state: &State, status: HomeStatus, viewer: Viewer, here: String, now_ms: UnixMs) -> Self {
        let spec = state.spec();
        let rooms = spec.iter().flat_map(|spec| &spec.radiators).map(|(name, radiator)| {
            let plan = RoomPlan {
                comfort: radiator.comfort.clone(),
                held_c: state.overrides.target_at(name, now_ms),
                has_sensor: radiator.sensor.is_some(),
                element_w: radiator.heating.element.as_ref().map_or(0.0, |element| element.power_w),
            };
            (name.to_string(), plan)
        });

        let certificates = state.mail_services().filter_map(|(name, mail)| {
            let chain =
                mail.certificate.as_ref().map(|own| own.chain_pem.as_str()).or(state.acme_chain(name))?;
            Some((name.to_string(), thermidor_services::recipe::certificate::ends_ms(chain).ok()?))
        });

        let places = state.friends_and_places().filter(|name| state.takes_backups(name));
        let may_inspect = viewer.has(super::Right::Inspect);
        let kept =
            state.volumes.iter().filter(|(_, volume)| state.declared_service(&volume.service).is_none());

        Self {
            kept_volumes: kept.map(|(name, _)| name.clone()).collect(),
            pending_restores: if may_inspect { pending_restores(state) } else { BTreeMap::new() },
            backup_questions: if may_inspect { backup_questions(state) } else { BTreeMap::new() },
            backup_places: if may_inspect { places.cloned().collect() } else { Vec::new() },
            services_with_data: spec.into_iter().flat_map(|it| it.services_with_data()).cloned().collect(),
            backups: if may_inspect { backup_rows(state, now_ms) } else { Vec::new() },
            viewer,
            own_login: None,
            now_ms,
            here,
            notifies: spec.is_some_and(|spec| spec.notifies_from_outside(state, &status.own_secret_channels)),
            status,
            settings: spec.and_then(|spec| spec.page.clone()).unwrap_or_default(),
            has_broker: spec.is_some_and(|spec| spec.heating.mqtt.is_some()),
            rooms: rooms.collect(),
            apps: AppFacts::of_home(state, now_ms),
            certificates_end_ms: certificates.collect(),
        }
    }

    pub fn summary(&self) -> HomeSummary {
        HomeSummary::of(&self.status, &self.apps, self.now_ms)
    }
}

fn pending_restores(state: &State) -> BTreeMap<ServiceName, PendingRestore> {
    let pending = |service: &ServiceName| {
        let restore = state.restores.get(service).filter(|restore| restore.stage.is_before_the_swap())?;
        let pending = PendingRestore {
            part: state.restored_part(service, &restore.options),
            obstacle: restore.obstacle.clone(),
            replaces_replica: state.backup_check(service).is_some(),
        };
        Some((service.clone(), pending))
    };
    state.services.keys().filter_map(pending).collect()
}

fn backup_questions(state: &State) -> BTreeMap<ServiceName, Question> {
    let question =
        |service: &ServiceName| Some((service.clone(), state.backup_check(service)?.question.clone()?));
    state.services.keys().filter_map(question).collect()
}

/// The backups that home.yaml asks for, and that of the home itself.
fn backup_rows(state: &State, now_ms: UnixMs) -> Vec<BackupRow> {
    use thermidor_model::backup::Subject;
    let services = state.spec().into_iter().flat_map(|spec| &spec.services);
    let mut pairs = std::collections::BTreeSet::new();
    for (name, service) in services {
        let friends = service.backup.iter().flat_map(|backup| backup.places());
        pairs.extend(friends.map(|friend| (Subject::Service(name.clone()), friend)));
    }

    let of_home = state.backups.iter().filter(|(subject, _)| !matches!(subject, Subject::Service(_)));
    pairs.extend(
        of_home.flat_map(|(subject, records)| records.keys().map(|friend| (subject.clone(), friend.clone()))),
    );

    let row = |(subject, friend): (Subject, HomeName)| {
        let days = state.backup_days.of(&subject, &friend, now_ms);
        BackupRow { line: BackupLine::in_state(state, &subject, &friend), days }
    };
    pairs.into_iter().map(row).collect()
}

impl AppFacts {
    pub fn of_home(state: &State, now_ms: UnixMs) -> BTreeMap<String, Self> {
        let Some(home) = state.spec() else { return BTreeMap::new() };
        let facts = |(name, service): (&ServiceName, &ServiceSpec)| {
            let way_back = state.updates.get(name).and_then(|update| update.way_back(now_ms));
            let can_undo_update = way_back.is_some() && !state.is_restoring(name);
            (name.to_string(), Self::of(home, service, can_undo_update))
        };
        home.services.iter().map(facts).collect()
    }

    fn of(home: &HomeSpec, service: &ServiceSpec, can_undo_update: bool) -> Self {
        let kind = match &service.recipe {
            Some(RecipeSpec::Mail(_)) => AppKind::Mail,
            Some(RecipeSpec::Yacy(_)) => AppKind::Search,
            Some(_) => AppKind::Background,
            None => AppKind::Other,
        };

        let ports = home.web_server().into_iter().flat_map(|(_, server, _)| &server.ports);
        let port = ports.filter(|port| port.target == WEB_HTTPS).map(|port| port.published).next();
        let port = port.filter(|port| *port != WEB_HTTPS).map(|port| format!(":{port}")).unwrap_or_default();
        let url = service
            .web
            .iter()
            .min_by_key(|site| site.path.len())
            .map(|site| format!("https://{}{port}{}/", site.name, site.path));

        let ports = published_ports(service)
            .into_iter()
            .map(|(_, it)| format!("{}{}", it.published, if it.udp { "/udp" } else { "" }));
        let is_project = service.app.as_ref().is_some_and(|app| !app.is_folder);

        Self {
            kind,
            url,
            ports: ports.collect(),
            is_project,
            is_backed_up: service.backup.is_some(),
            can_undo_update,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::backup::{BackupSpec, Subject};
    use thermidor_model::testing::{mail, serving_home};

    #[test]
    fn the_row_of_a_backup_names_the_folders_that_its_last_snapshot_lacks() {
        let mut state = serving_home(1, 1);
        let disk = HomeName::new("disk").unwrap();
        let folders = ["/mnt/new", "/mnt/old"].map(str::to_owned).into();
        let service = state.declared.as_mut().unwrap().spec.services.get_mut(&mail()).unwrap();
        service.backup = Some(BackupSpec { to: vec![disk.clone()], folders, ..BackupSpec::default() });
        let record = state.backups.entry(Subject::Service(mail())).or_default().entry(disk).or_default();
        record.made = Some(1);
        record.folders.insert("/mnt/old".into());

        let rows = backup_rows(&state, 2);
        assert!(rows[0].line.is_partial());
        assert_eq!(rows[0].line.missing, ["/mnt/new"]);
    }
}
