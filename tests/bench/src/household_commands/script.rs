//! Reads `commands.txt`, and checks that it leaves out none of the program's commands.

use anyhow::{Context, Result, bail, ensure};

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/household_commands/commands.txt");

/// The program generates this page from its own commands.
const REFERENCE: &str = include_str!("../../../../docs/reference/commands.md");

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScriptSection {
    History,
    Restore,
    Read,
    Screen,
    Change,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScriptLine {
    pub section: ScriptSection,
    /// A line for the shell, or the path of a screen.
    pub text: String,
    /// What the line's output must contain.
    pub expected: String,
    pub is_timed: bool,
}

#[derive(Debug, Default)]
pub struct CommandScript {
    pub lines: Vec<ScriptLine>,
    /// Commands with commas, a colon, and why they are not timed.
    pub untimed: Vec<String>,
}

impl CommandScript {
    pub fn read() -> Result<Self> {
        let text = std::fs::read_to_string(PATH).with_context(|| format!("read {PATH}"))?;
        let script = Self::parse(&text)?;
        let missing = script.missing(&documented_commands());
        ensure!(missing.is_empty(), "{PATH} lacks these commands: {}", missing.join(", "));
        Ok(script)
    }

    fn parse(text: &str) -> Result<Self> {
        let (timed, untimed) = text.split_once("[untimed]\n").context("the section [untimed] is missing")?;
        let mut script = Self { lines: Vec::new(), untimed: content(untimed).map(str::to_owned).collect() };

        let mut section = None;
        for line in content(timed) {
            match line {
                "[history]" => section = Some(ScriptSection::History),
                "[restore]" => section = Some(ScriptSection::Restore),
                "[read]" => section = Some(ScriptSection::Read),
                "[screen]" => section = Some(ScriptSection::Screen),
                "[change]" => section = Some(ScriptSection::Change),
                _ if line.starts_with('[') => bail!("there is no section {line}"),
                _ => {
                    let (text, expected) = line.split_once(" => ").unwrap_or((line, ""));
                    script.lines.push(ScriptLine {
                        section: section.with_context(|| format!("`{line}` is in no section"))?,
                        text: text.trim_start_matches("- ").to_owned(),
                        expected: expected.to_owned(),
                        is_timed: !text.starts_with("- "),
                    });
                }
            }
        }
        Ok(script)
    }

    /// Returns the commands that are neither timed nor named as untimed.
    fn missing<'a>(&self, commands: &[&'a str]) -> Vec<&'a str> {
        let is_timed = |command: &str| {
            let call = format!("thermidor {command} ");
            self.lines.iter().any(|line| line.is_timed && format!("{} ", line.text).contains(&call))
        };
        let lists = self.untimed.iter().filter_map(|line| line.split(':').next());
        let untimed: Vec<&str> = lists.flat_map(|list| list.split(", ")).collect();
        commands.iter().copied().filter(|command| !is_timed(command) && !untimed.contains(command)).collect()
    }
}

fn content(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
}

/// All commands, without the groups that hold them.
fn documented_commands() -> Vec<&'static str> {
    let headings = REFERENCE.lines().filter(|line| line.starts_with("##"));
    let names: Vec<&str> = headings.map(|line| line.trim_start_matches(['#', ' '])).collect();
    let is_group = |name: &str| names.iter().any(|other| other.starts_with(&format!("{name} ")));
    names.iter().copied().filter(|name| !is_group(name)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_timed_or_named_as_untimed() {
        assert!(documented_commands().contains(&"mail account ls"));
        CommandScript::read().unwrap();
    }

    #[test]
    fn neither_a_preparation_nor_a_longer_name_times_a_command() {
        let text =
            "[read]\nthermidor restart app => runs\n- thermidor stop app\n[untimed]\ninit, join: once\n";
        let script = CommandScript::parse(text).unwrap();
        assert_eq!(script.lines[0].expected, "runs");
        assert_eq!(script.missing(&["restart", "rest", "stop", "join", "leave"]), ["rest", "stop", "leave"]);
    }
}
