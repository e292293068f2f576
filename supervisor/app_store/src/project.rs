//! Makes a Compose project of an entry and a person's choices. It writes nothing.

use crate::compose::without_runtipi;
use crate::entry::{self, DATA, EntryFiles, StoreEntry};
use crate::error::StoreError;
use crate::host_access::{HostAccess, MediaChoice};
use crate::variables::{Substitution, Values};
use crate::yaml_text::{append, quoted};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;
use thermidor_model::ServiceName;
use thermidor_model::image_name::is_same_repository;
use thermidor_model::spec::app_paths::{below, is_rooted, resolve};
use thermidor_model::spec::{AppSpec, HomeSpec, Origin};

pub(crate) const COMPOSE_FILE: &str = "compose.yaml";
pub(crate) const ENV_FILE: &str = ".env";
const SOCKET_LINE: &str = "docker_socket: root-on-every-radiator";

/// A taken port below 1024 moves up by this much, or to the next free port after that.
const PORT_STEP: u16 = 8000;

pub struct AppChoices {
    /// The name of the app, and of its folder beside home.yaml.
    pub name: ServiceName,
    /// The app's host name, or `None` if its port is published instead.
    pub site: Option<String>,
    /// Whether its port is published beside the site.
    pub keeps_port: bool,
    /// The web server's port for HTTPS.
    pub https_port: u16,
    /// The person's answers, by variable.
    pub answers: BTreeMap<String, String>,
    /// The folder for the app's media, or `None` if they are in its own volume.
    pub media: Option<MediaChoice>,
    pub home_address: IpAddr,
    pub time_zone: String,
    /// The ports that the home uses already.
    pub taken_ports: BTreeSet<u16>,
    /// The secrets that the home has kept since the app was removed. They win over answers.
    pub kept_secrets: BTreeSet<String>,
    /// The images that the app's parts had when it was removed. They win over the entry's, which might migrate the
    /// data with no way back.
    pub kept_images: BTreeMap<String, String>,
}

impl AppChoices {
    /// The entry's secret variables that need no value, because the home has kept every secret that contains them.
    pub fn kept_variables(&self, entry: &StoreEntry) -> Result<BTreeSet<String>, StoreError> {
        if self.kept_secrets.is_empty() {
            return Ok(BTreeSet::new());
        }

        // Which secrets there are does not depend on the values.
        let mut trial = runtipi_variables(entry, self);
        for field in entry.fields() {
            let set = if field.is_secret() { Substitution::set_secret } else { Substitution::set };
            set(&mut trial, &field.env_variable, &stand_in(&field.env_variable));
        }
        trial.apply(&mut without_runtipi(&entry.compose, entry.main.as_ref(), false)?, &[])?;

        let mut kept = BTreeSet::new();
        let mut lacking = BTreeSet::new();
        for (sealed, variables) in trial.sealed_from {
            let is_kept = self.kept_secrets.contains(&secret_name(&self.name, &sealed));
            let all = if is_kept { &mut kept } else { &mut lacking };
            all.extend(variables);
        }
        Ok(&kept - &lacking)
    }
}

/// A value for a variable whose real one only the home knows.
fn stand_in(variable: &str) -> String {
    format!("kept-{variable}")
}

pub struct NewProject {
    pub(crate) files: EntryFiles,
    /// The paths in its folder that parts mount.
    pub(crate) mounted: Vec<String>,
    /// The keys of its entry in home.yaml.
    pub lines: Vec<String>,
    /// The values to seal, by the names of their secrets.
    pub secrets: BTreeMap<String, String>,
    /// The [`AppChoices::kept_secrets`] that the project uses.
    pub kept_secrets: BTreeSet<String>,
    /// The `secrets` with a value that nobody has answered: a random one, or a default.
    pub made_up_secrets: BTreeSet<String>,
    /// Whether a password is in its files, in clear.
    pub has_secrets_in_files: bool,
    /// What it gets of a radiator, which needs a person's consent.
    pub demands: BTreeSet<String>,
    /// What else a person should know.
    pub notes: Vec<String>,
}

impl NewProject {
    pub fn of(entry: &StoreEntry, choices: &AppChoices) -> Result<Self, StoreError> {
        let name = &choices.name;
        let offer = &entry.offer;
        if choices.site.is_some() && has_login_in_labels(entry) {
            return Err(StoreError::LoginInLabels);
        }

        let (mut substitution, mut compose) = substituted(entry, choices)?;
        let mut notes = Vec::from_iter(put_in_kept_images(&mut compose, choices)?);
        let mut text = format!(
            "# {}, from {}.\n# `thermidor add` has written this file. It is yours to change.\n",
            offer.title_and_version(),
            offer.store
        );
        append(&compose, 0, &mut text);

        let mut files = data_files(entry, &mut substitution)?;
        files.insert(COMPOSE_FILE.into(), (text + "\n").into_bytes());
        if !substitution.unsealed.is_empty() {
            files.insert(ENV_FILE.into(), env_text(&substitution.unsealed).into_bytes());
            notes.push(format!(
                "It uses a password outside of `environment:`, so that is also in {name}/.env, in clear."
            ));
        }

        let app = read(name, &files)?;
        let access = HostAccess::of(&compose, &app, choices.media.as_ref())?;
        let mounted = app.contents.values().filter_map(|content| match &content.origin {
            Origin::Path(path) => below(&app.folder, path).map(str::to_owned),
            _ => None,
        });
        let mounted: Vec<String> = mounted.collect();
        notes.extend(media_note(choices.media.as_ref(), &access, &mounted).map(str::to_owned));

        let lines = vec![format!("compose: ./{name}")];
        let secrets = BTreeMap::new();
        let mut project = Self {
            files,
            mounted,
            lines,
            secrets,
            kept_secrets: BTreeSet::new(),
            made_up_secrets: BTreeSet::new(),
            has_secrets_in_files: !substitution.unsealed.is_empty() || substitution.has_rendered_secret,
            demands: access.demands,
            notes,
        };

        project.add_site(entry, choices, &mut substitution)?;
        project.add_ports(&app, &choices.taken_ports);
        let paths = Vec::from_iter(access.paths.iter().map(|path| quoted(&path.replace('$', "$$"))));
        if !paths.is_empty() {
            project.lines.push(format!("host: [ {} ]", paths.join(", ")));
        }
        if access.uses_socket {
            project.lines.push(SOCKET_LINE.to_owned());
        }
        // An external network is among the demands, to which a person agrees.
        if app.caveats.contains(&thermidor_model::spec::Caveat::NoVpn) {
            project.lines.push("accept: [ no-vpn ]".to_owned());
        }

        project.add_secrets(choices, substitution);
        Ok(project)
    }

    /// Whether this folder has the same project. Passwords in files are never known to be the same.
    pub fn is_in(&self, folder: &Path) -> bool {
        // The first line names the store's version.
        let body = |text: &[u8]| text.splitn(2, |byte| *byte == b'\n').nth(1).map(<[u8]>::to_vec);
        let written = std::fs::read(folder.join(COMPOSE_FILE));
        let is_same = written.is_ok_and(|text| body(&text) == body(&self.files[COMPOSE_FILE]));
        let has_additions = [ENV_FILE, "compose.override.yaml", "compose.override.yml"]
            .iter()
            .any(|name| folder.join(name).exists());
        is_same && !has_additions && !self.has_secrets_in_files
    }

    /// Asks for consent to the networks that the app shares with others. Its own network `KEY` is `NAME_KEY` to other
    /// apps, one of which may use that as an external network. Only a `home` that was read with this project shows
    /// that.
    pub fn demand_shared_networks(&mut self, name: &ServiceName, home: &HomeSpec) {
        let app = home.services.get(name).and_then(|service| service.app.as_deref());
        for network in app.into_iter().flat_map(|app| app.shared_networks()) {
            self.demands.insert(format!("the network {network}, which another app uses"));
        }
    }

    fn add_site(
        &mut self,
        entry: &StoreEntry,
        choices: &AppChoices,
        substitution: &mut Substitution,
    ) -> Result<(), StoreError> {
        let Some(site) = &choices.site else { return Ok(()) };
        let no_port = || StoreError::Refused("it names no port for a web site".to_owned());
        let main = entry.main.as_ref().ok_or_else(no_port)?;
        let port: u16 = substitution.expanded(&main.port)?.parse().map_err(|_| no_port())?;

        let tls = if entry.config.https {
            ", tls: true"
        } else if port % 1000 == 443 {
            // `web:` would expect TLS on some of these ports.
            ", tls: false"
        } else {
            ""
        };
        self.lines.push(format!(
            "web: {{ name: {}, part: {}, port: {port}{tls} }}",
            quoted(site),
            quoted(&main.name)
        ));
        Ok(())
    }

    fn add_ports(&mut self, app: &AppSpec, taken: &BTreeSet<u16>) {
        let mut own: BTreeSet<u16> = app.ports().map(|(_, port)| port.published).collect();
        let mut changes = Vec::new();
        for port in &own & taken {
            let free = free_port(port, &(&own | taken));
            own.remove(&port);
            own.insert(free);
            changes.push(format!("{port}: {free}"));
            self.notes.push(format!("The home uses port {port} already, so the app gets {free} instead."));
        }
        if !changes.is_empty() {
            self.lines.push(format!("ports: {{ {} }}", changes.join(", ")));
        }

        let own = Vec::from_iter(own);
        let ranges = own.chunk_by(|a, b| a + 1 == *b).map(|run| match run {
            [first, .., last] => format!("{first}-{last}"),
            _ => run[0].to_string(),
        });
        if !own.is_empty() {
            self.notes.push(format!("Published ports: {}.", Vec::from_iter(ranges).join(", ")));
        }
    }

    fn add_secrets(&mut self, choices: &AppChoices, substitution: Substitution) {
        let Substitution { sealed, sealed_from, .. } = substitution;
        let is_answered = |variable: &String| choices.answers.get(variable).is_some_and(|it| !it.is_empty());
        if !sealed.is_empty() {
            self.lines.push("environment:".to_owned());
        }

        for (variable, value) in sealed {
            let secret = secret_name(&choices.name, &variable);
            self.lines.push(format!("  {}: secret:{secret}", quoted(&variable)));
            if choices.kept_secrets.contains(&secret) {
                self.kept_secrets.insert(secret);
                continue;
            }
            if !sealed_from[&variable].iter().all(is_answered) {
                self.made_up_secrets.insert(secret.clone());
            }
            self.secrets.insert(secret, value);
        }
    }
}

/// Puts the images with which the app was removed into `compose`. Returns a note if the entry offers other ones. Fails
/// if no image is from the same repository as before, since the kept data is then another app's.
fn put_in_kept_images(compose: &mut Value, choices: &AppChoices) -> Result<Option<String>, StoreError> {
    let mut is_same_app = choices.kept_images.is_empty();
    let mut newer = BTreeSet::new();
    for (part, kept) in &choices.kept_images {
        let Some(image) = compose["services"].get_mut(part).and_then(|part| part.get_mut("image")) else {
            continue;
        };
        let offered = image.as_str().unwrap_or_default().to_owned();
        is_same_app |= is_same_repository(&offered, kept);
        if offered != *kept {
            *image = kept.as_str().into();
            newer.insert(offered);
        }
    }

    if !is_same_app {
        return Err(StoreError::NameHasData(choices.name.to_string()));
    }
    let offered = Vec::from_iter(newer).join(", ");
    Ok((!offered.is_empty()).then(|| {
        format!("It gets the images that it had when it was removed. To update it, put {offered} into its Compose file.")
    }))
}

/// The secret that holds a variable of an app.
pub fn secret_name(app: &ServiceName, variable: &str) -> String {
    format!("apps/{app}/{}", variable.to_lowercase())
}

fn media_note(media: Option<&MediaChoice>, access: &HostAccess, mounted: &[String]) -> Option<&'static str> {
    match media {
        None => mounted.iter().any(|path| below("media", path).is_some()).then_some(
            "Its media folder starts empty, in its own volume. `--media PATH` uses a disk, a NAS or a shared folder instead.",
        ),
        Some(_) if !access.uses_media => Some("It has no media folder, so `--media` has no effect."),
        Some(media) if media.is_shared => Some("Its backup leaves out the shared folder, which needs its own."),
        Some(_) => Some("Its media, including what you upload there, are neither replicated nor backed up."),
    }
}

fn free_port(wanted: u16, taken: &BTreeSet<u16>) -> u16 {
    let next = if wanted < 1024 { wanted + PORT_STEP } else { wanted };
    [wanted].into_iter().chain(next..=u16::MAX).find(|port| !taken.contains(port)).unwrap_or(wanted)
}

/// The project's folder stands for Runtipi's `APP_DATA_DIR`, unless a part mounts all of that.
fn data_folder(entry: &StoreEntry) -> &'static str {
    let text = entry.compose.to_string();
    if text.contains("${APP_DATA_DIR}:") || text.contains("${APP_DATA_DIR}/:") { "./app" } else { "." }
}

fn substituted(entry: &StoreEntry, choices: &AppChoices) -> Result<(Substitution, Value), StoreError> {
    let mut substitution = runtipi_variables(entry, choices);
    let known = || entry.fields().iter().map(|field| field.env_variable.as_str());
    if let Some(given) = choices.answers.keys().find(|given| known().all(|name| name != *given)) {
        return Err(StoreError::UnknownQuestion {
            given: given.clone(),
            known: known().map(str::to_owned).collect(),
        });
    }

    let kept = choices.kept_variables(entry)?;
    for field in entry.fields() {
        if kept.contains(&field.env_variable) {
            substitution.set_secret(&field.env_variable, &stand_in(&field.env_variable));
            continue;
        }
        match field.value(choices.answers.get(&field.env_variable).map_or("", String::as_str))?.as_str() {
            "" => {}
            value if field.is_secret() => substitution.set_secret(&field.env_variable, value),
            value => substitution.set(&field.env_variable, value),
        }
    }

    let mut compose =
        without_runtipi(&entry.compose, entry.main.as_ref(), choices.site.is_none() || choices.keeps_port)?;
    substitution.apply(&mut compose, &[])?;
    Ok((substitution, compose))
}

/// The variables that Runtipi gives every app.
fn runtipi_variables(entry: &StoreEntry, choices: &AppChoices) -> Substitution {
    let site = choices.site.as_deref();
    let address = choices.home_address.to_string();
    let port = entry.config.port.unwrap_or(PORT_STEP);
    let port = if site.is_some() { port } else { free_port(port, &choices.taken_ports) };
    let domain = match (site, choices.https_port) {
        (Some(site), 443) => site.to_owned(),
        (Some(site), port) => format!("{site}:{port}"),
        (None, _) => std::net::SocketAddr::new(choices.home_address, port).to_string(),
    };

    let media = match &choices.media {
        Some(media) if is_rooted(&media.path) => media.path.clone(),
        Some(media) => format!("../{}", media.path),
        None => "./media".to_owned(),
    };

    let mut substitution = Substitution::default();
    for (name, value) in [
        ("APP_ID", choices.name.as_str()),
        ("APP_NAME", choices.name.as_str()),
        ("APP_DATA_DIR", data_folder(entry)),
        ("APP_PORT", &port.to_string()),
        ("APP_DOMAIN", &domain),
        ("APP_LOCAL_DOMAIN", &domain),
        ("APP_HOST", site.unwrap_or(&address)),
        ("APP_PROTOCOL", if site.is_some() { "https" } else { "http" }),
        ("APP_EXPOSED", if site.is_some() { "true" } else { "false" }),
        ("LOCAL_DOMAIN", "lan"),
        ("INTERNAL_IP", &address),
        ("ROOT_FOLDER_HOST", "./runtipi"),
        ("MEDIA_FOLDER", &media),
        ("TZ", &choices.time_zone),
    ] {
        substitution.set(name, value);
    }
    substitution
}

/// Whether Traefik's labels, in any of the store's formats, put a login or filter before the site. Labels are dropped.
fn has_login_in_labels(entry: &StoreEntry) -> bool {
    const KINDS: [&str; 5] =
        [".basicauth.", ".digestauth.", ".forwardauth.", ".ipallowlist.", ".ipwhitelist."];

    let files = entry.files.iter().filter(|(path, _)| path.starts_with("docker-compose."));
    files.map(|(_, content)| String::from_utf8_lossy(content).to_lowercase()).any(|text| {
        let mut labels = text.lines().filter(|line| !line.trim_start().starts_with('#'));
        labels.any(|line| {
            line.contains("traefik.http.middlewares.") && KINDS.iter().any(|it| line.contains(*it))
        })
    })
}

fn data_files(entry: &StoreEntry, substitution: &mut Substitution) -> Result<EntryFiles, StoreError> {
    let mut files = EntryFiles::new();
    let folder = data_folder(entry);
    for (path, content) in entry.files.iter().filter(|(path, _)| path.starts_with(DATA)) {
        let (path, content) =
            match path.strip_suffix(".template").filter(|plain| !plain.ends_with(['/', '.'])) {
                Some(plain) => (plain, substitution.rendered(entry::text(&entry.files, path)?)?.into_bytes()),
                None => (path.as_str(), content.clone()),
            };
        files.insert(resolve(folder, path), content);
    }
    Ok(files)
}

fn env_text(values: &Values) -> String {
    let escaped = |value: &str| value.replace('\\', r"\\").replace('"', "\\\"").replace('$', r"\$");
    values.iter().map(|(name, value)| format!("{name}=\"{}\"\n", escaped(value))).collect()
}

/// Reads the project as `apply` will, but with no file other than its own.
fn read(name: &ServiceName, files: &EntryFiles) -> Result<AppSpec, StoreError> {
    let home = format!(
        "home: any\nradiators: {{ any: {{}} }}\napps: {{ \"{name}\": {{ compose: ./{name}, {SOCKET_LINE} }} }}\n"
    );
    let own = |path: &str| match below(name.as_str(), path).and_then(|path| files.get(path)) {
        Some(bytes) => Ok(String::from_utf8_lossy(bytes).into_owned()),
        None => thermidor_yaml::no_files(path),
    };
    let (mut spec, _) = thermidor_yaml::parse(&home, "home.yaml", &BTreeMap::new(), &own)?;
    let app = spec.services.remove(name).and_then(|service| service.app);
    app.map(|app| *app).ok_or_else(|| StoreError::Refused("it has no services".to_owned()))
}
