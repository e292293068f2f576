//! The shape of an entry of `apps:`.

use super::{Backup, Degraded, HeatShape, PlaceShape, Replication, Scalar, TextOr, TextOrNumber};
use schemars::JsonSchema;
use std::collections::BTreeMap;

#[derive(JsonSchema)]
#[schemars(untagged)]
pub(super) enum AppOrFiles {
    /// A Compose file, or a folder that has one.
    One(String),
    /// Compose files, of which a later one changes the earlier ones.
    Many(Vec<String>),
    Long(Box<App>),
    Folder(Box<SharedFolder>),
}

/// A replicated folder that apps share. All that mount it, or a path in it, run on one radiator.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
pub(super) struct SharedFolder {
    /// Makes this entry a folder that apps share, instead of an app; relative to this file.
    folder: String,
    /// Size of its volume: `40g`. Default: 25g.
    size: Option<TextOrNumber>,
    /// Number of radiators that hold its data. Default: 3, or all if there are fewer.
    replicas: Option<u32>,
    /// With fewer replicas in sync than this its volume is degraded. Default: 2, or `replicas` if that is less.
    durability: Option<u32>,
    /// What to do while fewer than `durability` replicas are in sync. Default: `continue`.
    on_degraded: Option<Degraded>,
    /// The radiators on which it may run.
    place: Option<PlaceShape>,
    /// The keys in which its backups differ from the home's, or `none`.
    backup: Option<TextOr<Backup>>,
}

/// An app: a Compose project with one volume, which moves as a whole.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
pub(super) struct App {
    /// A Compose file, several, or a folder that has one; relative to this file.
    compose: TextOr<Vec<String>>,
    /// The active profiles. Default: `COMPOSE_PROFILES` of the project's `.env`.
    profiles: Option<TextOr<Vec<String>>>,
    /// Services of inactive profiles whose own builds and files are added to the app, for `thermidor run`.
    on_demand: Option<TextOr<Vec<String>>>,
    /// Jobs that set up the app's data. Once they have completed, later starts of the app skip them.
    once: Option<TextOr<Vec<String>>>,
    /// Services with both `image` and `build` whose image is pulled instead of built.
    pull: Option<TextOr<Vec<String>>>,
    /// Files with the project's variables, instead of its `.env`; relative to this file.
    env_file: Option<TextOr<Vec<String>>>,
    /// Variables for the Compose files, which win over all others. `secret:NAME` uses a sealed secret.
    environment: Option<BTreeMap<String, Scalar>>,
    /// Paths of the Compose file that stay folders of the radiator. The app runs only where they have their disk and
    /// their files.
    host: Option<TextOr<Vec<TextOr<HostPath>>>>,
    /// Networks to share with the apps that have one of the same `name`, although none marks it as `external`.
    share_networks: Option<TextOr<Vec<String>>>,
    /// Allows Docker's socket, which makes the app root on every radiator on which it runs.
    docker_socket: Option<SocketAccess>,
    /// Updates it every night to the newest images of its tags, and rolls back if that fails. Default: false.
    auto_update: Option<bool>,
    /// Publishes a port of the Compose file at another one, or not at all: `{ 80: 8081, 443: none }`.
    ports: Option<BTreeMap<String, TextOrNumber>>,
    /// The names under which the home's web server shows it.
    web: Option<super::web::Sites>,
    /// Size of its volume: `40g`. Default: 25g.
    size: Option<TextOrNumber>,
    /// Number of radiators that hold its data. Default: 3, or all if there are fewer.
    replicas: Option<u32>,
    /// With fewer replicas in sync than this its volume is degraded. Default: 2, or `replicas` if that is less.
    durability: Option<u32>,
    /// What to do while fewer than `durability` replicas are in sync. Default: `continue`.
    on_degraded: Option<Degraded>,
    /// `none`: its volume is a plain folder on one radiator.
    replication: Option<Replication>,
    /// Whether its replies wait until the replicas have what it has written. Default: true.
    hold_replies: Option<bool>,
    /// Each write waits until the replicas have it, which is slow. For apps whose replies can't be held. Default: false.
    sync_writes: Option<bool>,
    /// `elastic`: the app may be slowed down or sped up for its heat. Default: `steady`.
    heat: Option<HeatShape>,
    /// The radiators on which it may run.
    place: Option<PlaceShape>,
    /// The keys in which its backups differ from the home's, or `none`.
    backup: Option<TextOr<Backup>>,
    /// Whether it may reach its radiator and private addresses. Default: true.
    lan: Option<bool>,
    /// Whether its ports answer IPv6 clients outside the LAN. Default: false.
    internet: Option<bool>,
    /// Paths in its containers whose files are in no volume and may be lost, so that they keep it from no move for heat.
    disposable: Option<TextOr<Vec<String>>>,
    /// Differences from Compose that are otherwise refused.
    accept: Option<Accepted>,
}

#[derive(JsonSchema)]
#[schemars(untagged)]
enum Accepted {
    One(Caveat),
    Many(Vec<Caveat>),
}

#[derive(JsonSchema)]
#[schemars(rename_all = "kebab-case")]
enum Caveat {
    NoVpn,
    NoMiddlewares,
    OwnCopies,
    FixedEnvFile,
    EmptyFolders,
}

/// A path that stays a folder of the radiator.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct HostPath {
    /// As the Compose file has it.
    path: String,
    /// Every radiator has the same files there, as with a NAS, so the app may move for heat although it writes to them.
    /// Default: false.
    shared: Option<bool>,
}

#[derive(JsonSchema)]
#[schemars(untagged)]
enum SocketAccess {
    Everywhere(SocketConsent),
    OneEngine(OneEngine),
}

/// For an app that manages or watches the containers of one machine.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct OneEngine {
    /// The only radiator on which the app runs. The parts of all apps then get Compose's container names.
    root_on: String,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "kebab-case")]
enum SocketConsent {
    RootOnEveryRadiator,
}
