//! A Compose project on the disk, given to both readers.

use super::{ours, theirs};
use anyhow::{Context, Result, bail};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::process::Command;
use thermidor_yaml::{HOME_FOLDER_VARIABLE, parse, parse_env_file};

/// The folder that `~` stands for in both readers.
const HOME: &str = "/home/anna";

pub struct Project {
    /// The project's folder, as an absolute path without links.
    pub folder: PathBuf,
    /// The Compose files, relative to the folder. `.` stands for the files with the usual names.
    files: Vec<String>,
    profiles: Vec<String>,
    env_file: Option<String>,
    /// The environment of both readers.
    pub variables: BTreeMap<String, String>,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    Equal,
    Different(Vec<String>),
    /// Only Thermidor refuses the project.
    Refused(String),
    OracleRefuses {
        reason: String,
        is_accepted: bool,
    },
}

impl Verdict {
    pub fn summary(&self) -> &'static str {
        match self {
            Self::Equal => "accepted and equal",
            Self::Different(_) => "accepted, but different",
            Self::Refused(_) => "refused",
            Self::OracleRefuses { is_accepted: true, .. } => "refused by Docker Compose only",
            Self::OracleRefuses { is_accepted: false, .. } => "refused by both",
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let details = match self {
            Self::Equal => String::new(),
            Self::Different(lines) => lines.join("\n"),
            Self::Refused(reason) | Self::OracleRefuses { reason, .. } => reason.clone(),
        };
        f.write_str(self.summary())?;
        details.lines().try_for_each(|line| write!(f, "\n    {line}"))
    }
}

impl Project {
    pub fn of(file: &Path) -> Result<Self> {
        Ok(Self {
            folder: file.parent().context("its folder")?.to_owned(),
            files: vec![file.file_name().context("its name")?.to_string_lossy().into_owned()],
            profiles: Vec::new(),
            env_file: None,
            variables: BTreeMap::from([("HOME".to_owned(), HOME.to_owned())]),
        })
    }

    /// Applies one line of a project's `options` section.
    pub fn set(&mut self, line: &str) -> Result<()> {
        let words = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
        match line.split_once(": ") {
            Some(("compose", files)) => self.files = words(files),
            Some(("profiles", profiles)) => self.profiles = words(profiles),
            Some(("env_file", file)) => self.env_file = Some(file.to_owned()),
            _ => bail!("`{line}` is no option"),
        }
        Ok(())
    }

    pub fn name(&self) -> String {
        self.folder.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    pub fn names_the_socket(&self) -> bool {
        let mut texts = self.files.iter().filter_map(|file| std::fs::read(self.folder.join(file)).ok());
        texts.any(|bytes| String::from_utf8_lossy(&bytes).contains("docker.sock"))
    }

    /// A home.yaml in the folder above. Its entry has no more than the files, and the one line that the socket needs.
    fn home_yaml(&self) -> String {
        let path = |file: &String| format!("./{}/{file}", self.name()).trim_end_matches("/.").to_owned();
        let mut entry = match &self.files[..] {
            [one] => json!({ "compose": path(one) }),
            several => json!({ "compose": several.iter().map(path).collect::<Vec<_>>() }),
        };
        if !self.profiles.is_empty() {
            entry["profiles"] = json!(self.profiles);
        }
        if let Some(file) = &self.env_file {
            entry["env_file"] = json!(path(file));
        }
        if self.names_the_socket() {
            entry["docker_socket"] = json!("root-on-every-radiator");
        }

        format!(
            "home: maison\nradiators: {{ salon: {{ heats: room, power: 250 }} }}\napps:\n  app: {entry}\n"
        )
    }

    fn oracle_command(&self, oracle: &Path) -> Command {
        let mut command = Command::new(oracle);
        command.current_dir(&self.folder).env_clear().envs(&self.variables);
        command.args(self.files.iter().filter(|file| *file != ".").map(|file| format!("--file={file}")));
        command.args(self.profiles.iter().map(|profile| format!("--profile={profile}")));
        command.args(self.env_file.iter().map(|file| format!("--env-file={file}")));
        command.args(["config", "--format", "json"]);
        command
    }

    /// Returns the variables together with those of the env file. A missing or invalid file adds none; the readers
    /// report what follows from that.
    fn variables_with_env_file(&self) -> BTreeMap<String, String> {
        let path = self.folder.join(self.env_file.as_deref().unwrap_or(".env"));
        let text = std::fs::read_to_string(path).unwrap_or_default();
        let mut all = parse_env_file(&text, &self.variables).unwrap_or_default();
        all.extend(self.variables.clone());
        all
    }

    pub fn compare(&self, oracle: &Path) -> Result<Verdict> {
        let above = self.folder.parent().context("the folder above")?;
        let read = |path: &str| {
            std::fs::read_to_string(above.join(path))
                .map_err(|e| thermidor_yaml::FileError::new(path.as_ref(), &e))
        };
        let mut variables = self.variables.clone();
        variables.insert(HOME_FOLDER_VARIABLE.to_owned(), above.display().to_string());
        let parsed = parse(&self.home_yaml(), "home.yaml", &variables, &read);

        let printed = self.oracle_command(oracle).output().context("start Docker Compose")?;
        if !printed.status.success() {
            let reason = String::from_utf8_lossy(&printed.stderr);
            let errors: Vec<&str> = reason.lines().filter(|line| !line.contains("level=warning")).collect();
            return Ok(Verdict::OracleRefuses { reason: errors.join("\n"), is_accepted: parsed.is_ok() });
        }

        let (home, notices) = match parsed {
            Ok(parsed) => parsed,
            Err(errors) => return Ok(Verdict::Refused(errors.to_string())),
        };
        let app = home.services.get("app").and_then(|service| service.app.as_ref()).context("the app")?;

        // Docker Compose prints a Compose file, in which `$` is doubled.
        let mut config: Value = serde_json::from_str(&String::from_utf8(printed.stdout)?.replace("$$", "$"))?;
        // It does not print the values of secrets that come from variables.
        config["variables"] = json!(self.variables_with_env_file());

        let has_notice = |key: &str| notices.iter().any(|notice| notice.message.contains(key));
        let theirs = theirs::facts(&config, &has_notice)?;
        let differences = ours::facts(app, above, Path::new(HOME)).differences(&theirs);
        Ok(if differences.is_empty() { Verdict::Equal } else { Verdict::Different(differences) })
    }
}
