//! The secrets to which a home.yaml refers.

use super::suggest::nearest;
use super::{EnvValue, FillerSpec, HomeSpec, RecipeSpec, SecretName, SensorSpec, ServiceSpec, SwitchSpec};
use crate::problem::{Problem, ProblemCode, ProblemSubject};
use std::collections::{BTreeMap, BTreeSet};

impl HomeSpec {
    /// The secrets by name, each with the paths that refer to it, such as `notify.smtp.password`.
    pub fn secrets(&self) -> BTreeMap<&str, Vec<String>> {
        let mut references = Vec::new();
        for (name, service) in &self.services {
            for (key, secret) in service_secrets(service) {
                references.push((format!("services.{name}.{key}"), secret));
            }
        }
        for (name, service) in &self.services {
            let secrets: BTreeSet<&SecretName> = service.app.iter().flat_map(|app| app.secrets()).collect();
            references.extend(secrets.into_iter().map(|secret| (format!("apps.{name}.environment"), secret)));
        }

        references.extend(self.notify.iter().flat_map(|notify| notify.secrets()));
        for (path, sensor) in self.sensors() {
            for (key, secret) in sensor_secrets(sensor) {
                references.push((format!("{path}.{key}"), secret));
            }
        }
        references.extend(heating_secrets(self));

        for (name, place) in &self.backup_places {
            if let Some(secret) = &place.password {
                references.push((format!("backup_places.{name}.password"), secret));
            }
        }
        for (host, login) in &self.registries {
            references.push((format!("registries.{host}.password"), &login.password));
        }

        let mut used: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for (path, secret) in references {
            used.entry(&secret.0).or_default().push(path);
        }
        used
    }

    /// Returns a problem for each secret that is referred to and is not among the `known` secrets.
    pub fn missing_secrets(&self, known: &BTreeSet<&str>) -> Vec<Problem> {
        let missing = self.secrets().into_iter().filter(|(name, _)| !known.contains(name));
        missing.map(|(name, paths)| missing_secret_problem(name, &paths, known)).collect()
    }

    /// Returns a warning if nothing refers to this secret.
    pub fn unused_secret(&self, name: &str) -> Option<String> {
        let used = self.secrets();
        if used.contains_key(name) {
            return None;
        }
        let meant = match nearest(name, used.into_keys()) {
            Some(near) => format!("; did you mean {near}?"),
            None => String::new(),
        };
        Some(format!("nothing in home.yaml refers to `secret:{name}`{meant}"))
    }
}

/// Returns the problem of a missing secret, to which home.yaml refers at `paths`.
fn missing_secret_problem(name: &str, paths: &[String], known: &BTreeSet<&str>) -> Problem {
    let meant = match nearest(name, known.iter().copied()) {
        Some(near) => format!(" (did you mean `secret:{near}`?)"),
        None => String::new(),
    };
    let text = format!("`{}`: there is no secret {name}{meant}", paths.join("`, `"));

    let users = paths.iter().filter_map(|path| {
        let keys: Vec<_> = path.split('.').collect();
        match keys[..] {
            ["apps" | "services", service, ..] => Some(ProblemSubject::Service { name: service.to_owned() }),
            _ => None,
        }
    });
    Problem::new(ProblemCode::SecretMissing, text)
        .affecting(users)
        .about(ProblemSubject::Secret { name: name.to_owned() })
        .advise(": ", format!("run `thermidor secret set {name}`"))
}

/// The secrets among named values, each with its path below `key`.
fn secrets_among<'a>(key: &str, values: &'a BTreeMap<String, EnvValue>) -> Vec<(String, &'a SecretName)> {
    let secrets = values.iter().filter_map(|(name, value)| match value {
        EnvValue::Secret(secret) => Some((format!("{key}.{name}"), secret)),
        EnvValue::Plain(_) => None,
    });
    secrets.collect()
}

fn service_secrets(service: &ServiceSpec) -> Vec<(String, &SecretName)> {
    let mut used = secrets_among("environment", &service.environment);
    match &service.recipe {
        Some(RecipeSpec::Mail(mail)) => {
            for (name, account) in &mail.accounts {
                used.push((format!("settings.accounts.{name}.password"), &account.password));
            }
            let certificate = mail.certificate.iter();
            used.extend(certificate.map(|given| ("settings.certificate.key".to_string(), &given.key)));
            let logins = mail.features.relays.iter().filter_map(|relay| relay.login.as_ref());
            used.extend(logins.map(|login| ("settings.relay.password".to_string(), &login.password)));
        }
        Some(RecipeSpec::Yacy(yacy)) => {
            used.extend(yacy.password.iter().map(|secret| ("settings.password".to_string(), secret)));
        }
        Some(RecipeSpec::Vault(_) | RecipeSpec::Web(_) | RecipeSpec::Jobs) | None => {}
    }

    let provider_secrets = service.dns_provider().into_iter().flat_map(|provider| &provider.secrets);
    used.extend(provider_secrets.map(|(key, secret)| (format!("settings.dns.{key}"), secret)));
    used
}

fn sensor_secrets(sensor: &SensorSpec) -> Vec<(String, &SecretName)> {
    let SensorSpec::Http { token, headers, .. } = sensor.source() else { return Vec::new() };
    let header_secrets = secrets_among("http.headers", headers);
    token.iter().map(|secret| ("http.token".to_string(), secret)).chain(header_secrets).collect()
}

/// Returns the secrets of the broker, of filler and of elements.
fn heating_secrets(spec: &HomeSpec) -> Vec<(String, &SecretName)> {
    let password = spec.heating.mqtt.iter().filter_map(|mqtt| mqtt.password.as_ref());
    let mut used: Vec<_> = password.map(|secret| ("mqtt.password".to_string(), secret)).collect();

    for filler in &spec.heating.filler {
        if let FillerSpec::Boinc { project, key } = filler {
            used.extend([
                ("filler.settings.project".to_string(), project),
                ("filler.settings.key".to_string(), key),
            ]);
        }
        if let FillerSpec::Worker(worker) = filler {
            used.extend(secrets_among(&format!("filler.{}.environment", worker.name), &worker.environment));
        }
    }

    for (name, radiator) in &spec.radiators {
        let switch = radiator.heating.element.as_ref().map(|element| &element.switch);
        if let Some(SwitchSpec::Http { token: Some(token), .. }) = switch {
            used.push((format!("radiators.{name}.element.http.token"), token));
        }
    }
    used
}
