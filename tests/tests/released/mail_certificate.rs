//! Released versions gave each radiator its own certificate for mail.

use super::home::{ACTION_TIMEOUT, MAISON, json_output};
use anyhow::{Context, Result};
use std::collections::BTreeSet;
use thermidor_lab::command::until;
use thermidor_lab::home::Home;

const INHERITED: &str = "tls/*/pem";
const SHOWN: &str = "config/current/tls.crt";

/// The different contents that this file of mail has on the radiators.
fn contents(home: &Home, file: &str) -> Result<BTreeSet<String>> {
    let script = format!("cat $THERMIDOR_DATA/services/mail/{file}");
    MAISON.iter().map(|name| Ok(home.lab.radiator(name)?.run("sh", &["-c", &script])?)).collect()
}

/// The hint of the to-do about the certificate, if there is one.
fn to_do(home: &Home) -> Result<Option<String>> {
    let status = json_output(home, MAISON[0], "status")?;
    let items = status["verdict"]["to_do"].as_array().context("the status has no to-dos")?;
    let item = items.iter().find(|item| item["code"] == "inherited-certificate");
    Ok(item.and_then(|item| item["hint"].as_str()).map(String::from))
}

/// All radiators show one of the old certificates, until a person follows the to-do.
pub fn is_kept_until_it_is_changed_over(home: &Home) -> Result<()> {
    let inherited = contents(home, INHERITED)?;
    let all_show_one = |is_inherited: bool| {
        let shown = contents(home, SHOWN).ok()?;
        (shown.len() == 1 && shown.is_subset(&inherited) == is_inherited).then_some(())
    };
    until(ACTION_TIMEOUT, "one old certificate on all radiators", || Ok(all_show_one(true)))?;

    let hint = until(ACTION_TIMEOUT, "a to-do", || Ok(to_do(home).ok().flatten()))?;
    let command = hint.split('`').nth(1).context("the hint has no command")?;
    home.run_here(&Vec::from_iter(command.split(' ').skip(1)))?;

    until(ACTION_TIMEOUT, "one new certificate on all radiators", || Ok(all_show_one(false)))?;
    until(ACTION_TIMEOUT, "the end of the to-do", || Ok(matches!(to_do(home), Ok(None)).then_some(())))?;
    Ok(())
}
