//! The JSON Schema of `home.yaml`, for editors. The types here only describe shapes; the file itself is read by the
//! other modules, which know positions. A test compares the keys of both.
#![allow(dead_code, reason = "the types below are only described, never built")]

mod app;
mod heating;
mod mail;
mod web;
mod work;

use app::AppOrFiles;
use heating::{Energy, Filler, Mqtt, Radiator, Sensor};
use schemars::JsonSchema;
use std::collections::BTreeMap;

/// The JSON Schema of `home.yaml`.
pub fn schema() -> serde_json::Value {
    let mut value = schemars::schema_for!(Home).to_value();
    for definition in ["Home", "Service"] {
        allow_extensions(&mut value, definition);
    }
    value
}

/// Allows `x-` keys where Compose allows them.
fn allow_extensions(schema: &mut serde_json::Value, definition: &str) {
    let place =
        if definition == "Home" { Some(schema) } else { schema.pointer_mut(&format!("/$defs/{definition}")) };
    if let Some(object) = place.and_then(|p| p.as_object_mut()) {
        object.insert("patternProperties".into(), serde_json::json!({ "^x-": true }));
    }
}

/// A home: its radiators, and the services they run.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields, title = "home.yaml")]
struct Home {
    /// Name of the home, as given to `thermidor init`.
    home: String,
    /// Its name until now, to rename a home that has no friends yet.
    formerly: Option<String>,
    /// The zone of all times of day, such as `Europe/Paris`. Default: the one that the home has, at first its machines'.
    time_zone: Option<String>,
    /// The home's floating address, with the prefix length of its network: `192.168.1.50/24`.
    address: Option<String>,
    /// `forward`: the home asks the router to forward the ports of mail, web and vault to `address`, by NAT-PMP or
    /// UPnP. Default: `manual`.
    router: Option<Router>,
    /// How the radiators heat, by name. A machine that has joined is a radiator without an entry too.
    radiators: Option<BTreeMap<String, Radiator>>,
    /// When a service may move for heat.
    placement: Option<Placement>,
    /// The services, by name.
    services: Option<BTreeMap<String, Service>>,
    /// The apps, by name: Compose projects as their authors ship them.
    apps: Option<BTreeMap<String, AppOrFiles>>,
    /// The volumes, by name.
    volumes: Option<BTreeMap<String, Option<Volume>>>,
    /// How the household hears of problems.
    notify: Option<Notify>,
    /// Items of the list "To do" that `status` leaves out.
    silence: Option<Vec<Reminder>>,
    /// The backups that every volume, shared folder and writable `host:` folder inherits.
    backup: Option<HomeBackup>,
    /// The home's MQTT broker, or only its host.
    mqtt: Option<TextOr<Mqtt>>,
    /// Where the outdoor temperature is read.
    outdoor: Option<Sensor>,
    /// Where it is read whether anybody is at home.
    presence: Option<Sensor>,
    /// What power costs, and how much of it is one's own.
    energy: Option<Energy>,
    /// Work that is done for its heat, in this order: elastic services by name, the recipe `boinc`, images, and `load`.
    filler: Option<TextOr<Vec<TextOr<Filler>>>>,
    /// Computing for the jobs of friends. Default: none.
    jobs: Option<work::Lending>,
    /// Disks, servers and buckets that take backups, by name. `thermidor add backup` prepares one and writes its entry.
    backup_places: Option<BTreeMap<String, BackupPlace>>,
    /// The backup place or friend that lets a home of two radiators survive the loss of either. SFTP and USB disks can't.
    /// `thermidor add tie-breaker` tests one and writes its name. Default: none.
    tie_breaker: Option<String>,
    /// Logins at registries of images, by host: `ghcr.io`, or `docker.io` for Docker Hub.
    registries: Option<BTreeMap<String, Registry>>,
    /// The app stores that `thermidor add` reads, in this order: folders, GitHub repositories, or URLs of `.tar.gz`
    /// archives. Default: Runtipi's.
    stores: Option<TextOr<Vec<String>>>,
    /// The home's web page; `false` closes it. Default: it opens when `thermidor page` is first run.
    page: Option<PageOrSwitch>,
    /// The friend that passes connections from the internet on to this home. Default: none.
    gateway: Option<TextOr<Gateway>>,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct Gateway {
    /// The friend's name.
    via: String,
    /// The published ports that it may reach. Default: those of mail, web and vault.
    ports: Option<Vec<u16>>,
    /// Whether outgoing mail leaves through it. Default: it does if the gateway offers that.
    sends: Option<bool>,
}

#[derive(JsonSchema)]
#[schemars(untagged)]
enum PageOrSwitch {
    Switch(bool),
    Settings(Page),
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct Page {
    /// The port on every radiator. Default: 7472.
    port: Option<u16>,
    /// Further host names at which it answers, besides `HOME.local` and the radiators' addresses.
    names: Option<TextOr<Vec<String>>>,
    /// The lowest and the highest target that the family may set, in °C. Default: `[15, 24]`.
    family_range: Option<Vec<f64>>,
    /// What it calls radiators, services and apps: `salon: Living room`.
    titles: Option<BTreeMap<String, String>>,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "lowercase")]
enum Router {
    Forward,
    Manual,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct BackupPlace {
    /// `/mnt/usb`, `sftp:USER@HOST:/PATH`, `s3:https://KEY_ID@HOST/BUCKET` or `rest:https://USER@HOST/FOLDER`.
    address: String,
    /// `secret:NAME`: the password, the bucket's secret key, or a private key for SSH.
    #[schemars(regex(pattern = "^secret:"))]
    password: Option<String>,
    /// All public keys of an SFTP server.
    host_keys: Option<Vec<String>>,
    /// The SHA-256 fingerprint of the only certificate that the server may show, such as a self-signed one.
    certificate: Option<String>,
    /// The name of another disk. The two count as one place, and each may be away for 30 days.
    takes_turns_with: Option<String>,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct HomeBackup {
    #[schemars(flatten)]
    inherited: Backup,
    /// Bytes a second that a radiator sends to all friends and servers together: `1m`, or by times of the day:
    /// `{ "07:00-23:00": 256k }`. Default: no limit.
    up: Option<TextOr<BTreeMap<String, String>>>,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct Placement {
    /// A move must gain at least this much heat, in watts. Default: 60.
    move_gain_w: Option<f64>,
    /// How long a service stays after a start or a move. Default: 30m.
    minimum_stay: Option<String>,
    /// Most moves of one service for heat in 24 hours. Default: 6.
    moves_per_day: Option<u32>,
}

#[derive(JsonSchema)]
#[schemars(untagged)]
enum TextOr<T> {
    Text(String),
    Long(T),
}

#[derive(JsonSchema)]
#[schemars(untagged)]
enum Words {
    Line(String),
    Words(Vec<String>),
}

/// A service: fields of the Compose Specification, and Thermidor's own.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct Service {
    /// A kind of service that Thermidor can set up: `jobs`, `mail`, `vault`, `web` or `yacy`.
    recipe: Option<Recipe>,
    /// Settings of the recipe.
    settings: Option<Settings>,
    /// The container image.
    image: Option<String>,
    /// A folder beside this file from which the image is built.
    build: Option<TextOr<Build>>,
    /// The command and its arguments.
    command: Option<Words>,
    /// The program that runs the command.
    entrypoint: Option<Words>,
    /// Environment variables. `secret:NAME` uses a sealed secret.
    environment: Option<Environment>,
    /// Files with environment variables.
    env_file: Option<EnvFiles>,
    /// Published TCP ports: `"8080:80"`.
    ports: Option<Vec<Port>>,
    /// Named volumes: `"data:/data"`.
    volumes: Option<Vec<TextOr<Mount>>>,
    /// How to check that the service works.
    healthcheck: Option<Health>,
    /// The user in the container: `uid` or `uid:gid`.
    user: Option<TextOrNumber>,
    /// The working directory: an absolute path in the container.
    working_dir: Option<String>,
    /// Whether Docker's init starts the program. Default: false.
    init: Option<bool>,
    /// Memory limit: `512m`.
    mem_limit: Option<TextOrNumber>,
    /// Most processors it may use.
    cpus: Option<TextOrNumber>,
    /// How long a stop may take when the service moves. Default: 10s.
    stop_grace_period: Option<String>,
    /// `no`: do not start the service again when it has ended. Default: start it again.
    restart: Option<String>,
    /// `elastic`: the service may be slowed down or sped up for its heat. Default: `steady`.
    heat: Option<HeatShape>,
    /// Whether it may reach its radiator and private addresses. Default: false, except for YaCy in `intranet`.
    lan: Option<bool>,
    /// Whether its ports answer IPv6 clients outside the LAN. Default: only those of mail, the vault and public sites.
    internet: Option<bool>,
    /// Paths in its container whose files are in no volume and may be lost, so that they keep it from no move for heat.
    disposable: Option<TextOr<Vec<String>>>,
    /// Whether its replies wait until the replicas have what it has written. Default: true, except for mail, the vault and
    /// `web`.
    hold_replies: Option<bool>,
    /// The radiators on which it may run.
    place: Option<PlaceShape>,
    /// The keys in which its backups differ from the home's, or `none`.
    backup: Option<TextOr<Backup>>,
    /// The names under which browsers reach it by HTTPS.
    web: Option<web::Sites>,
    /// Ignored.
    container_name: Option<String>,
    /// Ignored.
    labels: Option<serde_json::Value>,
    /// Ignored.
    logging: Option<serde_json::Value>,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct Backup {
    /// Interval between backups. Default: 1h.
    every: Option<String>,
    /// Places and friends that keep a full copy each. Required unless it is inherited, or there is `spread`.
    to: Option<Vec<String>>,
    /// 4 to 16 friends that keep a share each. Any two of them may be lost.
    spread: Option<Vec<String>>,
    /// What is left out: names such as `thumbs` or `*.tmp`, and paths in the container or under `host:`.
    exclude: Option<Vec<String>>,
    /// How long backups are kept: `90d`, `8w` or `5y`, or a period for each step. Default: 2y.
    keep: Option<TextOr<BackupKeep>>,
    /// Times of the day at which a backup may begin: `22:00-06:00`. Default: at any time.
    windows: Option<Vec<String>>,
    /// Interval between test restores, which do not touch the service, or `never`. Default: 7d.
    drill: Option<String>,
    /// Pause before a failed backup is tried again if the failure passes automatically (a friend is away). It doubles
    /// each time, and is also the pause after a start. Default: 2m.
    retry: Option<String>,
    /// What the service does while its volumes are captured. Default: paused if it has several volumes and all are
    /// replicated, else running.
    r#while: Option<BackupWhile>,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct BackupKeep {
    /// How long every backup is kept. Default: 2d.
    all: Option<String>,
    /// How long one a day is kept. Default: 31d.
    daily: Option<String>,
    /// How long one a week is kept. Default: 92d.
    weekly: Option<String>,
    /// How long one a month is kept. Default: 2y.
    monthly: Option<String>,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "lowercase")]
enum BackupWhile {
    Running,
    Paused,
    Stopped,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "lowercase")]
enum Recipe {
    Jobs,
    Mail,
    Vault,
    Web,
    Yacy,
}

#[derive(JsonSchema)]
#[schemars(untagged)]
enum Settings {
    Mail(Box<mail::MailSettings>),
    Vault(VaultSettings),
    Web(web::WebSettings),
    Yacy(work::YacySettings),
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct VaultSettings {
    /// Space for each friend: `50g`.
    lend: String,
    /// Where friends reach this home: `maison.example.org:7746`. Default: the home's `address`.
    addresses: Option<Vec<String>>,
    /// Other terms for some friends, by name.
    friends: Option<BTreeMap<String, VaultTerms>>,
    /// The friends whose gateway this home is, by name. Each is reached at the vault's port, and at the ports named here.
    passes: Option<BTreeMap<String, Option<PassageOrPorts>>>,
}

#[derive(JsonSchema)]
#[schemars(untagged)]
enum PassageOrPorts {
    Ports(Vec<u16>),
    Settings(Passage),
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct Passage {
    /// The TCP ports that lead to this friend.
    ports: Option<Vec<u16>>,
    /// How many connections a day it may open to other mail servers; `true` is 500. Default: none.
    sends: Option<SwitchOrCount>,
}

#[derive(JsonSchema)]
#[schemars(untagged)]
enum SwitchOrCount {
    Switch(bool),
    Count(u32),
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct VaultTerms {
    /// Space for this friend.
    lend: Option<String>,
    /// Upload limit in bytes a second: `2m`, or by times of the day: `{ "07:00-23:00": 256k }`.
    up: Option<TextOr<BTreeMap<String, String>>>,
    /// Download limit in bytes a second.
    down: Option<String>,
    /// Times of the day at which it may send backups: `22:00-06:00`. Default: at any time.
    hours: Option<Vec<String>>,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct Build {
    /// The folder, relative to this file.
    context: Option<String>,
    /// Path of the Dockerfile in the folder.
    dockerfile: Option<String>,
    /// Build arguments.
    args: Option<Environment>,
}

#[derive(JsonSchema)]
#[schemars(untagged)]
enum Environment {
    Map(BTreeMap<String, Option<Scalar>>),
    List(Vec<String>),
}

#[derive(JsonSchema)]
#[schemars(untagged)]
enum Scalar {
    Text(String),
    Number(f64),
    Boolean(bool),
}

#[derive(JsonSchema)]
#[schemars(untagged)]
enum TextOrNumber {
    Text(String),
    Number(f64),
}

#[derive(JsonSchema)]
#[schemars(untagged)]
enum EnvFiles {
    One(String),
    Many(Vec<TextOr<EnvFile>>),
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct EnvFile {
    /// The file, relative to this one.
    path: String,
    /// Whether the file must exist. Default: true.
    required: Option<bool>,
}

#[derive(JsonSchema)]
#[schemars(untagged)]
enum Port {
    Short(String),
    Long(PortLong),
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct PortLong {
    /// Port in the container.
    target: TextOrNumber,
    /// Port on the home's address.
    published: TextOrNumber,
    /// Only `tcp`.
    protocol: Option<String>,
    /// Whether the service expects a PROXY protocol v2 header on this port.
    proxy_protocol: Option<bool>,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct Mount {
    /// Only `volume`.
    r#type: Option<String>,
    /// The volume's name.
    source: String,
    /// Absolute path in the container.
    target: String,
    /// Whether the container may only read it.
    read_only: Option<bool>,
    /// How the volume is mounted.
    volume: Option<MountOptions>,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct MountOptions {
    /// A folder in the volume that is mounted instead of its root. It is created if it is missing.
    subpath: Option<String>,
    /// Ignored.
    nocopy: Option<bool>,
    /// Ignored.
    labels: Option<serde_json::Value>,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct Health {
    /// `["CMD", ...]`, `["CMD-SHELL", line]`, `["NONE"]` or one line of shell.
    test: Option<Words>,
    /// Default: the image's, else 30s.
    interval: Option<String>,
    /// Default: the image's, else 30s.
    timeout: Option<String>,
    /// Default: the image's, else 0s.
    start_period: Option<String>,
    /// Ignored, with a warning.
    start_interval: Option<String>,
    /// Default: the image's, else 3.
    retries: Option<u32>,
    /// Turns off the image's own check.
    disable: Option<bool>,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "lowercase")]
enum HeatShape {
    Steady,
    Elastic,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct PlaceShape {
    /// The only radiators it may run on; others may still keep replicas of its volumes. Default: all.
    only: Option<Vec<String>>,
    /// Radiators it may not run on.
    never: Option<Vec<String>>,
}

/// A volume: the data of one service.
#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct Volume {
    /// Size: `50g`. Default: 10g.
    size: Option<TextOrNumber>,
    /// Number of radiators that hold the data. Default: 3, or all if there are fewer.
    replicas: Option<u32>,
    /// With fewer replicas in sync than this the volume is degraded. Default: 2, or `replicas` if that is less.
    durability: Option<u32>,
    /// What to do while fewer than `durability` replicas are in sync. Default: `continue`.
    on_degraded: Option<Degraded>,
    /// `none`: a plain folder on one radiator.
    replication: Option<Replication>,
    /// `shared`: a folder on a file system that all radiators mount, at `path`.
    driver: Option<Driver>,
    /// With `driver: shared`: the folder, below the mountpoint.
    path: Option<String>,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "lowercase")]
enum Driver {
    /// Compose's default; ignored.
    Local,
    Shared,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "lowercase")]
enum Degraded {
    Continue,
    Stop,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "lowercase")]
enum Replication {
    None,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct Notify {
    /// Mail addresses that get the notifications; it needs `smtp`.
    to: Option<Recipients>,
    /// The sender. Default: `smtp.user` if that is a mail address, else `thermidor@` and the server's host. If that host
    /// is an IP address, it is `thermidor@HOME.home.arpa`.
    from: Option<String>,
    /// The mail server that sends them.
    smtp: Option<Smtp>,
    /// The URL of a topic of ntfy, such as `https://ntfy.sh/TOPIC`, or `secret:NAME`.
    ntfy: Option<TextOr<NotifyUrl>>,
    /// A URL that gets each message as JSON, or `secret:NAME`.
    webhook: Option<TextOr<NotifyUrl>>,
    /// A URL that is fetched every minute while the services run, or `secret:NAME`.
    heartbeat: Option<TextOr<NotifyUrl>>,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct NotifyUrl {
    /// The URL, or `secret:NAME`.
    url: String,
    /// `secret:NAME`: an access token, sent as `Authorization: Bearer`.
    #[schemars(regex(pattern = "^secret:"))]
    token: Option<String>,
}

#[derive(JsonSchema)]
#[schemars(rename_all = "lowercase")]
enum Reminder {
    Backup,
    Kit,
    Notify,
    Address,
    Undeclared,
    Target,
    Heating,
    Failover,
    Apps,
    Certificate,
    Dns,
}

#[derive(JsonSchema)]
#[schemars(untagged)]
enum Recipients {
    One(String),
    Many(Vec<String>),
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct Registry {
    /// Login name.
    user: String,
    /// `secret:NAME`: the password or an access token.
    #[schemars(regex(pattern = "^secret:"))]
    password: String,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct Smtp {
    /// Host name.
    host: String,
    /// 465 uses TLS from the start, any other port STARTTLS. Default: 465.
    port: Option<u16>,
    /// Whether TLS is required. Default: true.
    tls: Option<bool>,
    /// Login name.
    user: Option<String>,
    /// `secret:NAME`.
    #[schemars(regex(pattern = "^secret:"))]
    password: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reminder_can_be_silenced() {
        let schema = schemars::schema_for!(Reminder);
        let words = thermidor_model::spec::Reminder::ALL.map(|it| it.as_str());
        assert_eq!(schema.get("enum"), Some(&serde_json::json!(words)));
    }
}
