//! The way out of a closed line that `mail setup` offers: a friend as the home's gateway.

use super::answers::COMMAND;
use crate::change::add::home_file::{warn_of_kept_key, with_top_key};
use crate::console::question::{answer, can_ask};
use clap::Args;
use std::path::Path;
use std::time::{Duration, Instant};
use thermidor_api::status::HomeStatus;
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::gateway::MailGateway;
use thermidor_model::mail::findings::CheckFinding;
use thermidor_model::spec::HomeSpec;
use thermidor_model::{ProblemCode, State};
use thermidor_yaml::NewKey;

const FLAG: &str = "--gateway";

const OFFER_TIMEOUT: Duration = Duration::from_secs(45);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
pub struct GatewayFlag {
    /// The friend that passes mail on to this home, and sends it; asked for if the line is closed.
    #[arg(long, value_name = "FRIEND")]
    gateway: Option<String>,
}

impl GatewayFlag {
    /// Returns the text of home.yaml with `gateway:` added, if the flag or a person on a terminal names a gateway.
    pub fn add_to(
        &self,
        file: &Path,
        text: &str,
        (spec, state): (&HomeSpec, &State),
        findings: &[CheckFinding],
    ) -> Result<Option<String>, CommandError> {
        if spec.gateway.is_some() {
            if self.gateway.is_some() {
                warn_of_kept_key(file, "gateway");
            }
            return Ok(None);
        }

        let friends: Vec<&str> =
            state.friends.iter().filter(|(_, it)| it.lends()).map(|(name, _)| name.as_str()).collect();
        if self.gateway.is_none() {
            if !findings.iter().any(|finding| finding.needs_gateway) {
                return Ok(None);
            }
            eprintln!(
                "This line is closed to mail. A gateway is a way around that: a friend with a public address, or a small \
                 rented server. Run `thermidor add gateway` there, pair the two homes, and give this command `{FLAG} NAME`."
            );
            if friends.is_empty() || !can_ask() {
                return Ok(None);
            }
        }

        let question =
            format!("The friend that is this home's gateway: {} (Enter for none)", friends.join(", "));
        let chosen = answer(COMMAND, &question, FLAG, self.gateway.as_deref(), |given| match given {
            "" if self.gateway.is_none() => Ok(None),
            _ if friends.contains(&given) => Ok(Some(given.to_owned())),
            _ => Err(format!(
                "`{given}` is not a confirmed friend with an address, as `thermidor friend ls` lists them"
            )),
        })?;

        let Some(value) = chosen else { return Ok(None) };
        let key = NewKey { key: "gateway".into(), value, comment: "passes connections on to this home" };
        with_top_key(file, text, key).map(Some)
    }
}

/// Waits until the home knows what its gateway does for it, because the records depend on that. Returns `None` if the
/// home has no gateway.
pub fn wait_for_offer(paths: &Paths) -> Result<Option<MailGateway>, CommandError> {
    let began = Instant::now();
    loop {
        let state: State = client::call(paths, request::State)?;
        match state.mail_gateway() {
            Some(MailGateway { name, receives: None, .. }) if began.elapsed() > OFFER_TIMEOUT => {
                let home: HomeStatus = client::call(paths, request::Status)?;
                let problem = home.problems.into_iter().find(|problem| problem.code == ProblemCode::Gateway);
                let reason =
                    problem.map_or_else(|| format!("the gateway {name} has not answered"), |it| it.text);
                let error = CommandError::new(format!("the DNS does not lead to this home yet: {reason}"));
                return Err(error.with_hint(format!(
                    "run `thermidor add gateway` at {name}, or correct `gateway:` in home.yaml; then run this command again"
                )));
            }
            Some(MailGateway { receives: None, .. }) => std::thread::sleep(POLL_INTERVAL),
            known => return Ok(known),
        }
    }
}
