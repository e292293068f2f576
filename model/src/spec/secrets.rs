//! The secrets to which a home.yaml refers.

use super::suggest::nearest;
use super::{EnvValue, FillerSpec, HomeSpec, RecipeSpec, SecretName, SensorSpec, ServiceSpec, SwitchSpec};
use crate::problem::{Problem, ProblemCode, ProblemSubject};
use std::collections::{BTreeMap, BTreeSet};

impl HomeSpec {
    /// The secrets by name, each with the paths that refer to it, such as `notify.smtp.password`.
    pub fn secrets(&self) -> BTreeMap<&str, Vec<String>> {
        let of_services = self.services.iter().flat_map(|(name, service)| {
            let at = move |(key, secret)| (format!("services.{name}.{key}"), secret);
            of_service(service).into_iter().map(at)
        });
        let of_apps = self.services.iter().flat_map(|(name, service)| {
            let secrets: BTreeSet<&SecretName> = service.app.iter().flat_map(|app| app.secrets()).collect();
            secrets.into_iter().map(move |secret| (format!("apps.{name}.environment"), secret))
        });
        let of_notify = self.notify.iter().flat_map(|notify| notify.secrets());
        let of_sensors = self.sensors().into_iter().flat_map(|(path, sensor)| {
            of_sensor(sensor).into_iter().map(move |(key, secret)| (format!("{path}.{key}"), secret))
        });
        let mut used: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for (path, secret) in
            of_services.chain(of_apps).chain(of_notify).chain(of_sensors).chain(of_heating(self))
        {
            used.entry(&secret.0).or_default().push(path);
        }
        for (name, secret) in
            self.backup_places.iter().filter_map(|(name, it)| Some((name, it.password.as_ref()?)))
        {
            used.entry(&secret.0).or_default().push(format!("backup_places.{name}.password"));
        }
        for (host, login) in &self.registries {
            used.entry(&login.password.0).or_default().push(format!("registries.{host}.password"));
        }
        used
    }

    /// For each secret that is referred to and not among the `known` ones: where, and what to do.
    pub fn missing_secrets(&self, known: &BTreeSet<&str>) -> Vec<Problem> {
        let missing = self.secrets().into_iter().filter(|(name, _)| !known.contains(name));
        let words = |(name, paths): (&str, Vec<String>)| {
            let meant = nearest(name, known.iter().copied());
            let meant = meant.map_or_else(String::new, |near| format!(" (did you mean `secret:{near}`?)"));
            let text = format!("`{}`: there is no secret {name}{meant}", paths.join("`, `"));
            let users = paths.iter().filter_map(|path| match Vec::from_iter(path.split('.'))[..] {
                ["apps" | "services", service, ..] => {
                    Some(ProblemSubject::Service { name: service.to_owned() })
                }
                _ => None,
            });
            Problem::new(ProblemCode::SecretMissing, text)
                .affecting(users)
                .about(ProblemSubject::Secret { name: name.to_owned() })
                .advise(": ", format!("run `thermidor secret set {name}`"))
        };
        missing.map(words).collect()
    }

    /// What to say about a secret to which nothing refers.
    pub fn unused_secret(&self, name: &str) -> Option<String> {
        let used = self.secrets();
        if used.contains_key(name) {
            return None;
        }
        let meant = nearest(name, used.into_keys());
        let meant = meant.map_or_else(String::new, |near| format!("; did you mean {near}?"));
        Some(format!("nothing in home.yaml refers to `secret:{name}`{meant}"))
    }
}

/// The secrets among named values, each with its path below `key`.
fn of_values<'a>(key: &str, values: &'a BTreeMap<String, EnvValue>) -> Vec<(String, &'a SecretName)> {
    let secrets = values.iter().filter_map(|(name, value)| match value {
        EnvValue::Secret(secret) => Some((format!("{key}.{name}"), secret)),
        EnvValue::Plain(_) => None,
    });
    secrets.collect()
}

fn of_service(service: &ServiceSpec) -> Vec<(String, &SecretName)> {
    let mut used = of_values("environment", &service.environment);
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
    let of_provider = service.dns_provider().into_iter().flat_map(|provider| &provider.secrets);
    used.extend(of_provider.map(|(key, secret)| (format!("settings.dns.{key}"), secret)));
    used
}

fn of_sensor(sensor: &SensorSpec) -> Vec<(String, &SecretName)> {
    let SensorSpec::Http { token, headers, .. } = sensor.source() else { return Vec::new() };
    let of_headers = of_values("http.headers", headers);
    token.iter().map(|secret| ("http.token".to_string(), secret)).chain(of_headers).collect()
}

/// Those of the broker, of filler and of elements.
fn of_heating(spec: &HomeSpec) -> Vec<(String, &SecretName)> {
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
            used.extend(of_values(&format!("filler.{}.environment", worker.name), &worker.environment));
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
