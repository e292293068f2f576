//! What a group of figures is, and what it gets to measure them.

use super::figures::Figure;
use anyhow::{Context, Result, ensure};
use std::path::PathBuf;
use thermidor_tests::setting;

/// A group of figures.
pub struct Group {
    /// The group's name, for `BENCH=`.
    pub name: &'static str,
    /// A short description of what it measures.
    pub about: &'static str,
    pub figures: &'static [&'static str],
    /// An environment variable that may name some of the figures, with commas. Only those are measured then.
    pub chosen_by: Option<&'static str>,
    /// Measures the figures. If it returns too few, they are stored and the group fails.
    pub run: fn(&BenchEnvironment) -> Result<Vec<Figure>>,
}

impl Group {
    /// The figures to measure in this run.
    ///
    /// # Errors
    /// If the environment names a figure that the group does not have.
    pub fn wanted_figures(&self) -> Result<Vec<&'static str>> {
        let Some(variable) = self.chosen_by else { return Ok(self.figures.to_vec()) };
        self.figures_named(&setting(variable, String::new())?).context(variable)
    }

    /// The figures in a list with commas; all if it is empty. `disk` names all figures that begin with `disk_`.
    pub(super) fn figures_named(&self, list: &str) -> Result<Vec<&'static str>> {
        let names: Vec<&str> = list.split(',').map(str::trim).filter(|name| !name.is_empty()).collect();
        let selects = |name: &str, figure: &str| {
            figure.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('_'))
        };
        for name in &names {
            let is_known = self.figures.iter().any(|figure| selects(name, figure));
            ensure!(is_known, "there is no figure `{name}`; there are: {}", self.figures.join(", "));
        }

        let is_named = |figure: &&str| names.is_empty() || names.iter().any(|name| selects(name, figure));
        Ok(self.figures.iter().copied().filter(is_named).collect())
    }
}

/// The environment of a group.
#[derive(Debug, Clone)]
pub struct BenchEnvironment {
    /// The `thermidor` that is measured.
    pub thermidor: PathBuf,
    /// A folder for the group's files, on the measured disk.
    pub scratch: PathBuf,
}

impl BenchEnvironment {
    /// Returns this environment with the earlier release's program, if `THERMIDOR_RELEASED` names it.
    ///
    /// # Errors
    /// If that program does not exist.
    pub fn released(&self) -> Result<Option<Self>> {
        let released = std::env::var_os("THERMIDOR_RELEASED").map(std::fs::canonicalize).transpose();
        let released = released.context("find the program that THERMIDOR_RELEASED names")?;
        Ok(released.map(|thermidor| Self { thermidor, ..self.clone() }))
    }

    /// Measures this program, and then the earlier release's if `THERMIDOR_RELEASED` names it.
    ///
    /// # Errors
    /// If that program does not exist, or a measurement fails.
    pub fn beside_release<T>(&self, measure: impl Fn(&Self) -> Result<T>) -> Result<(T, Option<T>)> {
        let released = self.released()?;
        let own = measure(self)?;
        let Some(released) = released else { return Ok((own, None)) };
        self.log("the earlier release:");
        let earlier = measure(&released).context("the earlier release")?;
        Ok((own, Some(earlier)))
    }

    /// Prints a progress message.
    pub fn log(&self, text: impl AsRef<str>) {
        println!("  {}", text.as_ref());
    }
}
