//! What the registries of images expect: a login, and a backoff once they limit downloads. The engine does not know the
//! logins of home.yaml, nor those that root made with `docker login`, so each request for an image brings them.

use super::EngineError;
use super::image_supply::ImageSupply;
use bollard::auth::DockerCredentials;
use parking_lot::Mutex;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use thermidor_model::Backoff;
use thermidor_model::base64_bytes::SharedBytes;
use thermidor_model::failure::FailureKind;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

/// Docker Hub: the registry of all images whose names begin with no other.
const HUB: &str = "docker.io";
/// Docker Hub's name in Docker's settings.
const HUB_KEY: &str = "https://index.docker.io/v1/";

/// The first and the longest cooldown after a registry has refused a download because there were too many.
const BACKOFF: Backoff = Backoff::from_secs(60, 3600);

/// How long the program that keeps the logins may take.
const HELPER_TIMEOUT: Duration = Duration::from_secs(10);

/// What a registry that limits downloads says, in lower case. Docker reports the last for a response that is no JSON.
const LIMITED_PHRASES: [&str; 4] = ["toomanyrequests", "too many requests", "rate limit", "http 429 "];
/// What a registry that refuses an image says, in lower case.
const DENIED_PHRASES: [&str; 5] =
    ["access denied", "unauthorized", "authentication required", "no basic auth credentials", ": denied"];
/// What Docker says, in lower case, when its request to a registry's `/v2/` gets no answer.
const UNREACHABLE_PHRASES: [&str; 3] = ["dial tcp", "client.timeout exceeded", "tls handshake timeout"];

/// The folder of Docker's settings for the user that runs this program.
pub(super) fn settings_folder() -> PathBuf {
    let home = || std::env::var_os("HOME").map_or_else(|| PathBuf::from("/root"), PathBuf::from);
    std::env::var_os("DOCKER_CONFIG").map_or_else(|| home().join(".docker"), PathBuf::from)
}

/// Docker's `config.json`, as far as it is about logins.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct DockerSettings {
    /// The saved logins, by registry.
    auths: BTreeMap<String, SavedLogin>,
    /// The program that keeps the logins: `docker-credential-` and this name.
    creds_store: Option<String>,
    /// The programs that keep the logins of single registries.
    cred_helpers: BTreeMap<String, String>,
}

/// A login in Docker's settings. It is empty if a program keeps the login.
#[derive(Default, Deserialize)]
#[serde(default)]
struct SavedLogin {
    /// `user:password`
    auth: SharedBytes,
    identitytoken: Option<String>,
}

/// The output of a program that keeps logins.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HelperLogin {
    /// `<token>` if the secret is no password.
    username: String,
    secret: String,
}

impl DockerSettings {
    /// The registries for which there may be a login.
    fn registries(&self) -> BTreeSet<&str> {
        self.auths.keys().chain(self.cred_helpers.keys()).map(|key| host_of(key)).collect()
    }

    async fn login(&self, registry: &str) -> Option<DockerCredentials> {
        let (key, saved) = match self.auths.iter().find(|(key, _)| host_of(key) == registry) {
            Some((key, saved)) => (key.as_str(), Some(saved)),
            None => (key_of(registry), None),
        };

        // A credential helper counts before the login that is saved in the file.
        let own_helper = self.cred_helpers.iter().find(|(key, _)| host_of(key) == registry);
        let (key, helper) = match own_helper {
            Some((key, helper)) => (key.as_str(), Some(helper)),
            None if saved.is_some() => (key, self.creds_store.as_ref()),
            None => (key, None),
        };
        if let Some(helper) = helper {
            match query_helper(Command::new(format!("docker-credential-{helper}")), key).await {
                Ok(login) => return Some(login),
                Err(e) => tracing::warn!(registry, "docker-credential-{helper} gives no login: {e}"),
            }
        }

        let saved = saved?;
        let text = String::from_utf8_lossy(&saved.auth);
        let (username, password) = text.split_once(':')?;
        let login = password_login(key, username, password.trim_end_matches('\0'));
        Some(DockerCredentials { identitytoken: saved.identitytoken.clone(), ..login })
    }
}

fn password_login(key: &str, username: &str, password: &str) -> DockerCredentials {
    DockerCredentials {
        username: Some(username.to_owned()),
        password: Some(password.to_owned()),
        serveraddress: Some(key.to_owned()),
        ..Default::default()
    }
}

async fn query_helper(mut helper: Command, key: &str) -> io::Result<DockerCredentials> {
    let query = async {
        let helper = helper.arg("get").stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        // systemd sets no HOME for a system's unit, and some helpers keep their store there.
        if std::env::var_os("HOME").is_none() {
            helper.env("HOME", "/root");
        }
        let mut child = helper.spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            stdin.write_all(key.as_bytes()).await?;
        }
        child.wait_with_output().await
    };

    let output = tokio::time::timeout(HELPER_TIMEOUT, query).await;
    let output = output.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
    if !output.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&output.stdout).trim().to_owned()));
    }

    let login: HelperLogin = serde_json::from_slice(&output.stdout)?;
    Ok(if login.username == "<token>" {
        let serveraddress = Some(key.to_owned());
        DockerCredentials { identitytoken: Some(login.secret), serveraddress, ..Default::default() }
    } else {
        password_login(key, &login.username, &login.secret)
    })
}

/// The registry that a key in Docker's settings names: `ghcr.io` for `https://ghcr.io/v1/`.
fn host_of(key: &str) -> &str {
    let key = key.split_once("://").map_or(key, |(_, rest)| rest);
    match key.split('/').next().unwrap_or(key) {
        "index.docker.io" | "registry-1.docker.io" => HUB,
        host => host,
    }
}

fn key_of(registry: &str) -> &str {
    if registry == HUB { HUB_KEY } else { registry }
}

/// The registry of an image. For one that is built here, this is where most base images come from.
fn registry_of(image: &str) -> &str {
    match image.split_once('/') {
        Some((host, _)) if host.contains(['.', ':']) || host == "localhost" => host_of(host),
        _ => HUB,
    }
}

/// The time during which a registry is left alone.
#[derive(Clone, Copy)]
struct Cooldown {
    until: Instant,
    length: Duration,
}

impl Cooldown {
    /// Returns the cooldown after one more refusal, which is longer than a cooldown that has just ended.
    fn after(last: Option<Self>, now: Instant) -> Self {
        let length = match last {
            // Builds are tried again during a cooldown, and their refusals don't extend it.
            Some(last) if now < last.until => return last,
            Some(last) if now < last.until + last.length => BACKOFF.after(last.length),
            _ => BACKOFF.first,
        };
        Self { until: now + length, length }
    }
}

#[derive(Default)]
struct KnownRegistry {
    /// The login that was last used there.
    login: Option<DockerCredentials>,
    /// Whether `login` comes from home.yaml.
    is_declared: bool,
    cooldown: Option<Cooldown>,
}

pub(super) struct Registries {
    /// The folder of Docker's settings.
    settings: PathBuf,
    known: Mutex<HashMap<String, KnownRegistry>>,
    pub(super) supply: OnceLock<Arc<dyn ImageSupply>>,
}

impl Registries {
    pub(super) fn new(settings: PathBuf) -> Self {
        Self { settings, known: Mutex::default(), supply: OnceLock::new() }
    }

    fn settings(&self) -> DockerSettings {
        let path = self.settings.join("config.json");
        let read = match std::fs::read(&path) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return DockerSettings::default(),
            read => read.and_then(|text| Ok(serde_json::from_slice(&text)?)),
        };
        read.unwrap_or_else(|e| {
            tracing::warn!(path = %path.display(), "can't read the logins at registries: {e}");
            DockerSettings::default()
        })
    }

    /// The logins of home.yaml. They count before those of `docker login`.
    fn declared(&self) -> BTreeMap<String, DockerCredentials> {
        let logins = self.supply.get().map(|supply| supply.logins()).unwrap_or_default();
        let logins = logins.into_iter().map(|(registry, (user, password))| {
            let login = password_login(key_of(&registry), &user, &password);
            (registry, login)
        });
        logins.collect()
    }

    /// The login for pulling an image.
    pub(super) async fn login(&self, image: &str) -> Option<DockerCredentials> {
        let registry = registry_of(image);
        let declared = self.declared().remove(registry);
        let login = if declared.is_some() { declared } else { self.settings().login(registry).await };
        self.record_login(registry, login.as_ref());
        login
    }

    /// All logins, for a build: its base images may come from anywhere.
    pub(super) async fn logins(&self) -> Option<HashMap<String, DockerCredentials>> {
        let settings = self.settings();
        let mut logins = HashMap::new();
        for registry in settings.registries() {
            if let Some(login) = settings.login(registry).await {
                logins.insert(key_of(registry).to_owned(), login);
            }
        }

        logins.extend(
            self.declared().into_iter().map(|(registry, login)| (key_of(&registry).to_owned(), login)),
        );
        self.record_login(HUB, logins.get(HUB_KEY));
        if logins.is_empty() { None } else { Some(logins) }
    }

    /// Records the login that is used. Another login ends a cooldown, because registries count downloads by account.
    fn record_login(&self, registry: &str, login: Option<&DockerCredentials>) {
        let is_declared = self.declared().contains_key(registry);
        let mut all = self.known.lock();
        let known = all.entry(registry.to_owned()).or_default();
        if known.login.as_ref() != login {
            *known = KnownRegistry { login: login.cloned(), is_declared, cooldown: None };
        }
    }

    /// Fails while the registry of an image is left alone.
    pub(super) fn check(&self, image: &str, now: Instant) -> Result<(), EngineError> {
        let registry = registry_of(image);
        let all = self.known.lock();
        match all.get(registry) {
            Some(known) if known.cooldown.is_some_and(|cooldown| now < cooldown.until) => {
                let reason = limit_text(registry, known);
                Err(EngineError::Registry {
                    image: image.to_owned(),
                    reason,
                    kind: FailureKind::RegistryLimit,
                })
            }
            _ => Ok(()),
        }
    }

    /// Adds advice to the error of a registry. A registry that limits downloads is then left alone for a while.
    pub(super) fn explain(&self, image: &str, error: EngineError, now: Instant) -> EngineError {
        // What a build has printed is no response of the registry.
        let (EngineError::Refused { reason: message, .. } | EngineError::Image { reason: message, .. }) =
            error.without_output()
        else {
            return error;
        };

        let lower = message.to_lowercase();
        let contains_any = |phrases: &[&str]| phrases.iter().any(|phrase| lower.contains(phrase));
        let registry = registry_of(image);
        let mut all = self.known.lock();
        let known = all.entry(registry.to_owned()).or_default();

        let (kind, reason) = if error.is_status(429) || contains_any(&LIMITED_PHRASES) {
            known.cooldown = Some(Cooldown::after(known.cooldown, now));
            (FailureKind::RegistryLimit, limit_text(registry, known))
        } else if contains_any(&DENIED_PHRASES) {
            (
                FailureKind::RegistryLogin,
                format!("{}. The answer was: {message}", denied_text(registry, known)),
            )
        } else if lower.contains("/v2/") && contains_any(&UNREACHABLE_PHRASES) {
            let advice = "check this radiator's internet connection and DNS. It keeps trying";
            (
                FailureKind::RegistryUnreachable,
                format!("the registry can't be reached: {advice}. Docker said: {message}"),
            )
        } else {
            return error;
        };
        EngineError::Registry { image: image.to_owned(), reason, kind }
    }
}

fn title(registry: &str) -> &str {
    if registry == HUB { "Docker Hub" } else { registry }
}

/// The command that logs in at a registry.
fn login_command(registry: &str) -> String {
    if registry == HUB { "docker login".into() } else { format!("docker login {registry}") }
}

fn limit_text(registry: &str, known: &KnownRegistry) -> String {
    let title = title(registry);
    let advice = match known.login {
        Some(_) if known.is_declared => "The account of `registries:` has used up its limit".to_owned(),
        Some(_) => "The account with which root is logged in has used up its limit".to_owned(),
        None => "An account under `registries:` in home.yaml raises the limit".to_owned(),
    };
    format!(
        "{title} allows no more downloads for now. It is asked again after pauses of up to an hour. {advice}"
    )
}

fn denied_text(registry: &str, known: &KnownRegistry) -> String {
    let title = title(registry);
    let command = login_command(registry);
    match known.login {
        Some(_) if known.is_declared => format!(
            "{title} refuses it to the account of `registries:` in home.yaml: check the image's name, the user and the \
             secret"
        ),
        Some(_) => format!(
            "{title} refuses it to the account with which root is logged in on this radiator: check the image's name, \
             or run `{command}` as root again"
        ),
        None => format!(
            "it does not exist, or {title} wants a login: check the image's name, or add an account under \
             `registries:` in home.yaml"
        ),
    }
}

/// Docker's settings with these logins, and with a further folder of plugins.
pub(super) fn settings_with(
    logins: &HashMap<String, DockerCredentials>,
    plugins: &Path,
) -> serde_json::Value {
    let saved = logins.iter().map(|(key, login)| {
        let user = login.username.as_deref().unwrap_or_default();
        let password = login.password.as_deref().unwrap_or_default();
        let auth =
            login.username.is_some().then(|| SharedBytes::from(format!("{user}:{password}").into_bytes()));
        (key, serde_json::json!({ "auth": auth, "identitytoken": login.identitytoken }))
    });
    let auths: BTreeMap<_, _> = saved.collect();
    serde_json::json!({ "auths": auths, "cliPluginsExtraDirs": [plugins.to_string_lossy()] })
}

#[cfg(test)]
mod tests;
