//! `token:` and `headers:` of an HTTP sensor.

use super::diagnostics::Findings;
use super::environment::secret_name;
use super::fields::{Fields, text};
use super::yaml_tree::Node;
use super::{EnvValue, HomeSpec, SecretName, SensorSpec};
use crate::state::State;
use std::collections::BTreeMap;

/// From this feature level on, every member keeps these keys.
const KNOWN_FROM: u32 = 3;

/// Reads both keys. What is wrong is reported and left out.
pub(super) fn read(
    fields: &mut Fields<'_>,
    findings: &mut Findings,
) -> (Option<SecretName>, BTreeMap<String, EnvValue>) {
    let token_node = fields.take("token");
    let token = token_node.and_then(|node| secret(node, &fields.at("token"), findings));
    let path = fields.at("headers");
    let given =
        fields.take_entry("headers").and_then(|(key, node)| Fields::of(node, key.place, &path, findings));
    let mut headers = BTreeMap::new();
    for (key, node) in given.map_or_else(Vec::new, |mut given| given.take_all()) {
        let (name, at) = (&key.text, format!("{path}.{}", key.text));
        let is_login = name.eq_ignore_ascii_case("authorization");
        if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_')) {
            findings
                .error(key.place, format!("`{path}`: `{name}` is not a valid name of a header"))
                .help("use letters, digits and -, as in `X-Api-Key`");
        } else if let (true, Some(token)) = (is_login, token_node) {
            findings
                .error(key.place, format!("`{}` has both `token` and the header `{name}`", fields.path))
                .also(token.place, "the token is here")
                .help("keep one of them");
        } else {
            headers.extend(header(node, &at, is_login, findings).map(|value| (name.clone(), value)));
        }
    }
    (token, headers)
}

fn header(node: &Node, path: &str, is_login: bool, findings: &mut Findings) -> Option<EnvValue> {
    let given = text(node, path, findings)?;
    if is_login || given.starts_with("secret:") {
        return secret(node, path, findings).map(EnvValue::Secret);
    }
    if given.contains(char::is_control) {
        findings.error(node.place, format!("`{path}` must be a single line"));
        return None;
    }
    Some(EnvValue::Plain(given.to_string()))
}

/// A value that must be given as `secret:NAME`.
fn secret(node: &Node, path: &str, findings: &mut Findings) -> Option<SecretName> {
    let given = text(node, path, findings)?;
    if given.starts_with("secret:") {
        return secret_name(given, node.place, findings);
    }
    findings.conceal(node.place);
    findings.error(node.place, format!("`{path}` must not be in the file")).help(
        "run `thermidor secret set sensor` and write `secret:sensor`; `token: secret:sensor` sends it after `Bearer`",
    );
    None
}

/// The secrets to which a sensor refers, each with its key.
pub(super) fn secrets(sensor: &SensorSpec) -> Vec<(String, &SecretName)> {
    let SensorSpec::Http { token, headers, .. } = sensor else { return Vec::new() };
    let of_headers = headers.iter().filter_map(|(name, value)| match value {
        EnvValue::Secret(secret) => Some((format!("http.headers.{name}"), secret)),
        EnvValue::Plain(_) => None,
    });
    token.iter().map(|secret| ("http.token".to_string(), secret)).chain(of_headers).collect()
}

/// Why these keys can't be used yet, during an upgrade.
pub(super) fn unknown_to_a_member(new: &HomeSpec, state: &State) -> Option<String> {
    let (name, _) = new.radiators.iter().find(|(_, radiator)| {
        matches!(&radiator.sensor, Some(SensorSpec::Http { token, headers, .. }) if token.is_some() || !headers.is_empty())
    })?;
    (state.home.is_some() && state.feature_level < KNOWN_FROM).then(|| {
        format!(
            "`radiators.{name}.sensor`: a radiator with an older version does not know `token` and `headers`: upgrade \
             those that `thermidor status` names"
        )
    })
}
