//! `thermidor mode`: shows or sets how the whole home is heated.

use crate::arguments::moment_ms;
use crate::console::output::{Format, Output, local_time, print, print_line};
use clap::Args;
use serde_json::json;
use thermidor_api::status::VERSION;
use thermidor_api::{CommandError, client, request};
use thermidor_host::clock::unix_ms;
use thermidor_host::paths::Paths;
use thermidor_model::State;
use thermidor_model::heat::{Mode, ModeOverride};

#[derive(Debug, Args)]
pub struct ModeArgs {
    /// `home`, `away`, `holiday` or `summer`; the present mode is shown if omitted.
    #[arg(value_parser = parse_mode, conflicts_with = "format")]
    mode: Option<Mode>,
    /// When to be warm again: a duration like 12h, a time like 18:00, `tomorrow`, or a date like 2026-09-15.
    #[arg(long, value_name = "TIME", requires = "mode")]
    until: Option<String>,
    #[command(flatten)]
    output: Output,
}

fn parse_mode(text: &str) -> Result<Mode, String> {
    Mode::from_name(text).ok_or_else(|| "give home, away, holiday or summer".to_string())
}

pub fn main(paths: &Paths, args: &ModeArgs) -> Result<(), CommandError> {
    let Some(mode) = args.mode else { return show(paths, args.output.format) };
    let mode = ModeOverride { mode, until_ms: args.until.as_deref().map(moment_ms).transpose()? };
    client::call(paths, request::SetMode { mode })?;

    eprintln!("Mode set to {}.", describe(mode));
    if mode.mode != Mode::Home && mode.until_ms.is_none() {
        eprintln!("`thermidor mode home` ends it.");
    }
    Ok(())
}

fn show(paths: &Paths, format: Format) -> Result<(), CommandError> {
    let state: State = client::call(paths, request::State)?;
    let current = state.mode_at(unix_ms());
    if format != Format::Table {
        return print(
            &json!({ "version": VERSION, "mode": current.mode, "until_ms": current.until_ms }),
            format,
        );
    }
    print_line(&describe(current));
    Ok(())
}

fn describe(ModeOverride { mode, until_ms }: ModeOverride) -> String {
    let effect = match mode {
        Mode::Home => "rooms and tanks have their targets",
        Mode::Away => "rooms have their `comfort.away`",
        Mode::Holiday if until_ms.is_some() => {
            "rooms and tanks are kept from freezing; before the end they are heated, and tanks disinfected if that is due"
        }
        Mode::Holiday => "rooms and tanks are only kept from freezing",
        Mode::Summer => "rooms are only kept from freezing, and tanks are heated as usual",
    };
    let end = until_ms.map_or_else(String::new, |ms| format!(" until {}", local_time(ms)));
    format!("{}{end}: {effect}", mode.name())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_holiday_with_an_end_announces_a_disinfection() {
        let holiday = |until_ms| describe(ModeOverride { mode: Mode::Holiday, until_ms });
        assert_eq!(holiday(None), "holiday: rooms and tanks are only kept from freezing");
        assert!(holiday(Some(1_800_000_000_000)).ends_with("tanks disinfected if that is due"));
    }
}
