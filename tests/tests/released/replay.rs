//! A stored log leads to the state that its own program had reached.

use super::home::{Contents, EARLY_RELEASES, MAISON, kept, unpack};
use anyhow::{Context, Result, ensure};
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeSet;
use std::fs;
use thermidor_model::State;
use thermidor_model::spec::{is_declarations_secret, is_sealed_text};
use thermidor_raft::version::rehearse;

#[test]
fn every_stored_log_leads_to_the_state_of_its_program() -> Result<()> {
    for entry in fs::read_dir(kept())? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            let release = entry.file_name().to_string_lossy().into_owned();
            replay_all(&release).with_context(|| format!("the logs of {release}"))?;
        }
    }
    Ok(())
}

fn replay_all(release: &str) -> Result<()> {
    let contents = Contents::of(release)?;
    for member in contents.members() {
        let state = replayed(release, member)?;
        ensure!(state.spec().is_some(), "{member} has no declaration");
    }

    for (member, file) in &contents.states {
        let stored = RawValue::from_string(fs::read_to_string(kept().join(release).join(file))?)?;
        let recorded = serde_json::to_value(thermidor_migrate::state(&stored)?)?;
        let replayed = serde_json::to_value(as_daemon_answers(replayed(release, member)?))?;
        let mut differences = Vec::new();
        find_differences("", &recorded, &replayed, EARLY_RELEASES.contains(&release), &mut differences);
        ensure!(differences.is_empty(), "{member}'s log leads to another state:\n{}", differences.join("\n"));
    }

    for secret in &contents.uncommitted_secrets {
        let states = MAISON.iter().map(|member| replayed(release, member)).collect::<Result<Vec<_>>>()?;
        ensure!(states.iter().any(|state| state.secrets.contains_key(secret)), "no log sets {secret}");
    }
    Ok(())
}

fn replayed(release: &str, member: &str) -> Result<State> {
    let data = tempfile::tempdir()?;
    unpack(release, member, data.path(), "./raft")?;
    rehearse(data.path()).with_context(|| format!("replay {member}'s log"))
}

/// A daemon leaves out the secrets that hold the sealed parts of the declaration.
fn as_daemon_answers(mut state: State) -> State {
    state.secrets.retain(|name, _| !is_declarations_secret(name));
    state
}

/// The sentences of the early releases are replayed in the words of 0.2.0.
fn is_wording(path: &str) -> bool {
    let is_event = path.starts_with("/events/") || path.starts_with("/memory/");
    let is_refusal = path.starts_with("/once/") && path.contains("/Refused");
    is_refusal || (is_event && path.ends_with("/text"))
}

fn find_differences(
    path: &str,
    recorded: &Value,
    replayed: &Value,
    is_early: bool,
    differences: &mut Vec<String>,
) {
    // A daemon answers with the values of sealed texts, and the log has their placeholders.
    let is_placeholder = |text: &str| text.contains('\0') || is_sealed_text(text);
    let is_sealed = path.starts_with("/declared/") && replayed.as_str().is_some_and(is_placeholder);
    let is_in_both = !recorded.is_null() && !replayed.is_null();
    if recorded == replayed || (is_in_both && (is_sealed || (is_early && is_wording(path)))) {
        return;
    }

    match (recorded, replayed) {
        (Value::Object(one), Value::Object(other)) => {
            for key in BTreeSet::from_iter(one.keys().chain(other.keys())) {
                find_differences(
                    &format!("{path}/{key}"),
                    &recorded[key],
                    &replayed[key],
                    is_early,
                    differences,
                );
            }
        }
        (Value::Array(one), Value::Array(other)) => {
            for index in 0..one.len().max(other.len()) {
                let path = format!("{path}/{index}");
                find_differences(&path, &recorded[index], &replayed[index], is_early, differences);
            }
        }
        _ => differences.push(format!("{path} was {recorded}, and is {replayed}")),
    }
}
