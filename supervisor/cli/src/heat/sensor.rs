//! `thermidor sensor test`: each sensor's last message, and what was understood of it.

use crate::console::output::{Format, Output, print_line, print_list};
use clap::Subcommand;
use thermidor_api::sensors::{RadiatorSensors, SensorTest};
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::RadiatorName;
use thermidor_model::spec::units::rounded_duration;

/// The most characters of a message that the text shows; `-o json` has more of it.
const SHOWN_MAX_CHARS: usize = 600;

#[derive(Debug, Subcommand)]
pub enum SensorCommand {
    /// Show each sensor's last message, and what was understood.
    Test {
        /// Only the sensors that this radiator reads.
        radiator: Option<RadiatorName>,
        #[command(flatten)]
        output: Output,
    },
}

pub fn main(
    paths: &Paths,
    SensorCommand::Test { radiator, output }: SensorCommand,
) -> Result<(), CommandError> {
    let all = client::call(paths, request::TestSensors { radiator })?;
    let is_failing = |test: &&SensorTest| test.value.is_none() || test.problem.is_some();
    let failing = all.iter().flat_map(|it| &it.sensors).filter(is_failing).count();
    let is_complete = all.iter().all(|it| it.error.is_none());

    match (output.format, text(&all)) {
        (Format::Table, text) if text.is_empty() => eprintln!("home.yaml declares no sensor to read."),
        (Format::Table, text) => print_line(&text),
        (format, _) => print_list(all, format)?,
    }

    match failing {
        0 if is_complete => Ok(()),
        0 => Err(CommandError::new("not every radiator has answered")),
        _ => Err(CommandError::new("not every sensor has a reading that counts")
            .with_hint("correct the sensor's line with `thermidor edit`, or wait for its next message")),
    }
}

/// All radiators read the home's own sensors, which are shown again only if they differ.
fn text(all: &[RadiatorSensors]) -> String {
    let mut parts = Vec::new();
    let mut shown = Vec::new();
    for RadiatorSensors { radiator, sensors, error } in all {
        parts.extend(error.iter().map(|reason| format!("{radiator} can't be asked: {reason}")));
        for test in sensors {
            let is_of_home =
                test.key.starts_with("energy.") || ["outdoor", "presence"].contains(&test.key.as_str());
            let outcome = (&test.key, test.value.is_some(), &test.problem);
            if !is_of_home || !shown.contains(&outcome) {
                parts.push(sensor_text(radiator, test));
                shown.push(outcome);
            }
        }
    }
    parts.join("\n\n")
}

fn sensor_text(radiator: &RadiatorName, test: &SensorTest) -> String {
    let age = test.age_s.map(|s| format!("{} ago", rounded_duration(s * 1000)));
    let message = test.message.as_deref().map(|message| {
        let message = message.trim();
        let more = if message.chars().count() > SHOWN_MAX_CHARS { " …" } else { "" };
        message.chars().take(SHOWN_MAX_CHARS).chain(more.chars()).collect()
    });
    let field = match (&test.ignored, &test.field) {
        (Some(_), _) => ", from an earlier message".to_owned(),
        (None, field) => field.as_ref().map(|field| format!(", from {field}")).unwrap_or_default(),
    };

    let is_in_problem =
        |reason: &&String| test.problem.as_ref().is_some_and(|trouble| trouble.contains(*reason));
    let lines = [
        ("source", Some(test.source.clone()).filter(|source| !source.is_empty())),
        ("heard", age),
        ("message", message),
        ("ignored", test.ignored.as_ref().filter(|reason| !is_in_problem(reason)).cloned()),
        (
            "understood",
            Some(test.value.as_ref().map_or("nothing".to_owned(), |value| format!("{value}{field}"))),
        ),
        ("warning", test.warning.clone()),
        ("problem", test.problem.clone()),
    ];

    // A device's message must not steer the terminal.
    let plain = |text: String| text.replace(char::is_control, " ");
    let lines = lines.into_iter().filter_map(|(name, text)| Some(format!("\n  {name:<11} {}", plain(text?))));
    format!("{radiator}: {}{}", test.key, lines.collect::<String>())
}
