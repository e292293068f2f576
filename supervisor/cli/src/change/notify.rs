//! `thermidor notify test`, and the web page's form for ntfy.

use crate::change::edit::{change_for_page, takes_something_away, terminal_only_error};
use crate::change::home_yaml;
use crate::every_day::checks::{print_obstacle, print_step};
use clap::Subcommand;
use thermidor_api::notify::{Channel, ChannelTest};
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::State;
use thermidor_model::spec::PAGE_NTFY_SECRET;
use thermidor_yaml::{Entry, NewKey, with_entries, with_keys};

#[derive(Debug, Subcommand)]
pub enum NotifyCommand {
    /// Send a test message by each channel of `notify:`.
    Test,
}

pub fn main(paths: &Paths, NotifyCommand::Test: NotifyCommand) -> Result<(), CommandError> {
    let results = client::wait_for(paths, request::NotifyTest)?;
    for ChannelTest { channel, error } in &results {
        match (channel, error) {
            (_, Some(reason)) => print_obstacle(&format!("{channel}: {reason}")),
            (Channel::Heartbeat, None) => print_step("heartbeat: the monitor has answered"),
            (_, None) => {
                print_step(&format!("{channel}: the server has accepted the message; check that it arrives"))
            }
        }
    }

    match results.iter().filter(|result| result.error.is_some()).count() {
        0 => Ok(()),
        failed => Err(CommandError::new(format!("{failed} of {} channels failed", results.len()))
            .with_hint("correct `notify:` with `thermidor edit`")),
    }
}

/// Stores an ntfy topic once it has accepted a test message. Nothing that was typed gets into home.yaml.
pub fn set_ntfy(paths: &Paths, url: String, token: Option<String>) -> Result<(), CommandError> {
    let state: State = client::call(paths, request::State)?;
    let present = home_yaml::declared(&state)?.spec.notify.as_ref().and_then(|notify| notify.ntfy.as_ref());
    if present.is_some_and(|ntfy| !ntfy.is_from_page()) {
        return Err(terminal_only_error(
            "home.yaml names a topic of its own, which the page may not replace",
        ));
    }

    let url = client::wait_for(paths, request::TryNtfy { url, token })?;
    client::call(paths, request::SetSecret { name: PAGE_NTFY_SECRET.to_owned(), value: Some(url) })?;
    if present.is_none() {
        change_for_page(paths, true, takes_something_away, |declared| {
            with_ntfy(&declared.text)
                .ok_or_else(|| terminal_only_error("the page can't add to this form of `notify:`"))
        })?;
    }

    print_step("ntfy is set up, and has accepted a test message; check that it arrives");
    Ok(())
}

fn with_ntfy(text: &str) -> Option<String> {
    let key = NewKey { key: "ntfy".into(), value: format!("secret:{PAGE_NTFY_SECRET}"), comment: "" };
    let section = Entry { section: "notify", lines: vec![key.line()] };
    with_keys(text, &["notify"], &[key]).or_else(|| Some(with_entries(text, &[section])?.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ntfy_joins_the_other_channels() {
        for notify in ["", "notify: { webhook: secret:hook }\n", "notify:\n  webhook: secret:hook\n"] {
            let home = format!("home: maison\n{notify}radiators:\n  salon: {{ heats: room, power: 35 }}\n");
            let text = with_ntfy(&home).unwrap();
            let read =
                thermidor_yaml::parse(&text, "home.yaml", &Default::default(), &thermidor_yaml::no_files);
            let channels = read.unwrap().0.notify.unwrap();
            assert!(channels.ntfy.unwrap().is_from_page(), "{text}");
            assert_eq!(channels.webhook.is_none(), notify.is_empty(), "{text}");
        }
    }
}
