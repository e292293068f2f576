//! The variables of a Compose project. A variable that home.yaml gives as `secret:NAME` has a marker as its value. No
//! file can contain that marker, so it is recognised wherever the variable is used.

use crate::diagnostics::{Findings, Place};
use crate::env_file::{EnvFileError, parse_env_file, parse_env_file_after};
use crate::interpolate::{VariableError, escape_lone_dollars, expand, expand_counted, is_cut_hash, report};
use crate::service::SpecInputs;
use crate::yaml_tree::{Node, entries_mut};
use std::collections::BTreeMap;
use thermidor_model::spec::{EnvValue, SecretName};

pub(super) type Variables = BTreeMap<String, String>;

/// How many colons are tried as the end of a mount's source.
const COLONS_MAX: usize = 32;

const UNSET: &str = "not set, so empty: %; set them in the project's .env or in the app's `environment:`, or name another file with its `env_file:`";

const NO_ENV_FILE: &str = "there is no .env, but %: copy it to .env and fill it in";

/// Extends the help for a variable that is not set with the `example` of the project's missing `.env`, if there is
/// one.
pub(super) fn with_example(help: &str, example: Option<&str>) -> String {
    match example {
        Some(path) => format!("{help}; {}", NO_ENV_FILE.replace('%', path)),
        None => help.to_string(),
    }
}

/// Returns the variables in the source of a mount, as it is written, that have neither a value nor a default.
pub(super) fn unset_in_source(mount: &str, variables: &Variables) -> Vec<String> {
    // A text that ends within `${A:-b}` does not expand.
    let ends = mount.match_indices(':').map(|(end, _)| end).chain([mount.len()]);
    let source =
        ends.take(COLONS_MAX).find_map(|end| expand(&escape_lone_dollars(&mount[..end]), variables, 0).ok());
    source.map(|source| source.unset).unwrap_or_default()
}

pub(super) fn secret_marker(name: &SecretName) -> String {
    format!("\0{}\0", name.0)
}

/// The variables of the process that every project sees.
pub(super) fn process_variables(inputs: &SpecInputs<'_>) -> Variables {
    // The caller has added the variables of the `.env` beside home.yaml, and has reported that file's errors.
    let of_home = (inputs.files)(".env")
        .ok()
        .and_then(|text| parse_env_file(&text, inputs.env).ok())
        .unwrap_or_default();

    let mut variables = inputs.env.clone();
    variables.retain(|name, value| !name.starts_with("COMPOSE_") && of_home.get(name) != Some(&*value));

    // Compose is run in the project's folder.
    variables.insert("PWD".into(), ".".into());
    variables
}

/// The value of `${PWD}` in an included or extended file. It is a spelling of `.` by which paths that begin in the
/// project's folder can be told from paths that begin in that file's folder. An absolute path would tie their places
/// in the volume to one machine.
pub(super) const PROJECT_FOLDER: &str = "././.";

/// The variables that an included or extended file inherits.
pub(super) fn for_other_file(outer: &Variables) -> Variables {
    let mut variables = outer.clone();
    if outer.get("PWD").is_some_and(|folder| folder == ".") {
        variables.insert("PWD".into(), PROJECT_FOLDER.into());
    }
    variables
}

/// Replaces the variables in every value, but not in keys. `example` is the path of an example for a missing `.env`.
pub(super) fn interpolate(
    node: &mut Node,
    variables: &Variables,
    example: Option<&str>,
    findings: &mut Findings,
) {
    node.for_each_text(&mut |text, place| {
        if text.contains('$') {
            match expand_counted(&escape_lone_dollars(text), variables, findings) {
                Ok(expanded) if is_cut_hash(text, &expanded) => {
                    findings
                        .error(place, "a piece of this hash would be taken for a variable")
                        .help("write each $ of it as $$");
                }
                Ok(expanded) => {
                    findings.variables.record(text, variables, &expanded.unset);
                    if let Some(path) = example
                        && !expanded.unset.is_empty()
                    {
                        findings.sum_up(place, NO_ENV_FILE, path);
                    }
                    for name in expanded.unset {
                        findings.sum_up(place, UNSET, name);
                    }
                    *text = expanded.text;
                }
                Err(VariableError::Required { name, message }) => {
                    let detail = if message.is_empty() { String::new() } else { format!(": {message}") };
                    findings.error(place, format!("${{{name}}} must be set{detail}")).help(with_example(
                        "set it in the project's .env, or in the app's `environment:` in home.yaml; the app's \
                         `env_file: PATH` does what Compose's `--env-file` does",
                        example,
                    ));
                }
                Err(failure) => report(failure, place, findings),
            }
        }
    });
}

/// The variables of an env file that is named at `place`.
pub(super) fn read_env_text(
    path: &str,
    text: &str,
    place: Place,
    outer: &Variables,
    earlier: &Variables,
    findings: &mut Findings,
) -> Variables {
    if refuse_nul(path, text, place, findings) {
        return Variables::new();
    }

    let (variables, error) = match parse_env_file_after(text, outer, earlier) {
        Ok(content) => {
            for line in text.lines().filter(|line| !line.trim_start().starts_with('#')) {
                findings.variables.record_set(line, outer);
            }
            findings.variables.record("", outer, &content.unset);
            for name in content.unset {
                findings.sum_up(place, UNSET, name);
            }
            (content.variables, content.cut_hash)
        }
        Err(error) => (Variables::new(), Some(error)),
    };

    if let Some(error) = error {
        report_line(path, text, error, findings);
    }
    variables
}

/// Reports a file that contains NUL, with which secrets are marked, and returns whether it does.
pub(super) fn refuse_nul(path: &str, text: &str, place: Place, findings: &mut Findings) -> bool {
    let contains_nul = text.contains('\0');
    if contains_nul {
        findings.error(place, format!("{path} is not text: it contains the character NUL"));
    }
    contains_nul
}

/// Reports a wrong line of an env file. Such files hold passwords, so only the name in the line is shown.
fn report_line(path: &str, text: &str, error: EnvFileError, findings: &mut Findings) {
    let line = text.trim_start_matches('\u{feff}').lines().nth(error.line - 1).unwrap_or_default();
    let line = match line.split_once(['=', ':']) {
        Some((name, _)) => format!("{name}=***"),
        None => "***".to_string(),
    };

    let shown = format!("{}{line}\n", "\n".repeat(error.line - 1));
    let file = findings.add_file(path, &shown);
    findings.error(Place::in_file(file, &shown, (error.line, 1), None, line.len()), error.message);
}

/// The value of a variable in a container, or of a secret's file.
pub(super) fn env_value(text: &str, place: Place, findings: &mut Findings) -> EnvValue {
    let segments: Vec<&str> = text.split('\0').collect();
    match segments[..] {
        ["", name, ""] => return EnvValue::Secret(SecretName(name.to_string())),
        [_, name, ..] => refuse_secret(name, place, findings),
        _ if text.starts_with("secret:") => findings.sum_up(
            place,
            "% is passed on as written; only the app's `environment:` in home.yaml refers to sealed secrets",
            "a value that begins with `secret:`",
        ),
        _ => {}
    }
    EnvValue::Plain(text.to_string())
}

/// Reports every secret in the values below a node.
pub(super) fn refuse_secrets(node: &mut Node, findings: &mut Findings) {
    node.for_each_text(&mut |text, place| *text = without_secret(std::mem::take(text), place, findings));
}

/// Like [`refuse_secrets`] for a service, but skips its `environment:`, whose values are checked when they are read.
pub(super) fn refuse_secrets_of_service(service: &mut Node, findings: &mut Findings) {
    for (key, value) in entries_mut(service) {
        if key.text != "environment" && !key.text.starts_with("x-") {
            refuse_secrets(value, findings);
        }
    }
}

/// Reports a secret in a text, and leaves its name in its place.
pub(super) fn without_secret(mut text: String, place: Place, findings: &mut Findings) -> String {
    if let Some(name) = text.split('\0').nth(1) {
        refuse_secret(name, place, findings);
    }
    text.retain(|c| c != '\0');
    text
}

fn refuse_secret(name: &str, place: Place, findings: &mut Findings) {
    findings.error(place, format!("`secret:{name}` can't be used here: the home would have to store it in clear")).help(
        "a sealed secret can be the whole value of a container's variable, or the `environment:` of a Compose secret; \
         seal the whole value, or give this variable in the project's .env",
    );
}
