//! The folders and the engine that the daemon uses. `systemctl edit thermidor` sets them for the unit alone, so neither
//! apt nor a shell has them in its environment.

use super::UNITS;
use crate::apps::compose_project::engine_socket;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use thermidor_host::paths::{DATA_DEFAULT, Paths};

pub struct Locations {
    pub paths: Paths,
    /// The socket of the container engine.
    pub engine: PathBuf,
}

impl Locations {
    /// Takes what this command was given, and the rest from the daemon's unit, which must still be there.
    pub fn of_daemon(given: &Paths) -> Self {
        let output = Command::new("systemctl")
            .args(["show", "--property=Environment", "--value", UNITS[0].0])
            .output();
        // Without systemd there is no unit.
        let line = output.map(|done| done.stdout).unwrap_or_default();
        Self::from_unit(given, &String::from_utf8_lossy(&line), |name| std::env::var(name).ok())
    }

    fn from_unit(given: &Paths, environment: &str, own_variable: impl Fn(&str) -> Option<String>) -> Self {
        let mut unit = parse_variables(environment);
        let data = unit.remove("THERMIDOR_DATA").unwrap_or_else(|| DATA_DEFAULT.to_owned());
        let mut paths = Paths::of(Path::new(&data));
        if given.data != Path::new(DATA_DEFAULT) && given.data != paths.data {
            // The unit runs another radiator.
            unit.clear();
            paths = given.clone();
        }

        let value = |name: &str| own_variable(name).or_else(|| unit.get(name).cloned());
        if let Some(run) = value("THERMIDOR_RUN") {
            paths.run = run.into();
        }
        Self { paths, engine: engine_socket(value("THERMIDOR_DOCKER").as_deref()) }
    }
}

/// Reads `A=b "C=d e"`, which systemctl quotes as for a shell.
fn parse_variables(line: &str) -> BTreeMap<String, String> {
    let mut words = Vec::new();
    let mut word = String::new();
    let mut is_quoted = false;
    let mut characters = line.trim_end().chars();
    while let Some(character) = characters.next() {
        match character {
            '"' => is_quoted = !is_quoted,
            '\\' => word.extend(characters.next()),
            ' ' if !is_quoted => words.push(std::mem::take(&mut word)),
            _ => word.push(character),
        }
    }
    words.push(word);

    let pairs = words.iter().filter_map(|word| word.split_once('='));
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNIT: &str =
        "\"THERMIDOR_DATA=/srv/my \\$heat\" THERMIDOR_RUN=/run/heat THERMIDOR_DOCKER=unix:///run/p.sock\n";

    fn given(data: &str) -> Paths {
        Paths { data: data.into(), run: "/run/given".into() }
    }

    #[test]
    fn folders_and_engine_are_taken_from_the_unit() {
        for data in [DATA_DEFAULT, "/srv/my $heat"] {
            let Locations { paths, engine } = Locations::from_unit(&given(data), UNIT, |_| None);
            assert_eq!(
                [paths.data, paths.run, engine],
                ["/srv/my $heat", "/run/heat", "/run/p.sock"].map(PathBuf::from)
            );
        }
        let plain = Locations::from_unit(&given(DATA_DEFAULT), "\n", |_| None);
        assert_eq!(plain.paths.data, Path::new(DATA_DEFAULT));
    }

    #[test]
    fn what_the_command_was_given_goes_before_the_unit() {
        let own = |name: &str| (name == "THERMIDOR_DOCKER").then(|| "/run/own.sock".to_owned());
        assert_eq!(Locations::from_unit(&given(DATA_DEFAULT), UNIT, own).engine, Path::new("/run/own.sock"));
        let Locations { paths, engine } = Locations::from_unit(&given("/srv/other"), UNIT, |_| None);
        assert_eq!([paths.data, paths.run], ["/srv/other", "/run/given"].map(PathBuf::from));
        assert_ne!(engine, Path::new("/run/p.sock"));
    }
}
