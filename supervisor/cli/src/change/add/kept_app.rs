//! What a home still has of a removed app of a store, and whether the store's entry can go on with that.

use std::collections::BTreeSet;
use std::path::Path;
use thermidor_api::CommandError;
use thermidor_app_store::{NewProject, secret_name};
use thermidor_model::{ServiceName, State};

/// Whether the volume of this name belongs to another service, or has data that no app has written.
pub fn has_volume_of_service(name: &ServiceName, state: &State) -> bool {
    let volume = state.volumes.get(name.as_str());
    volume.is_some_and(|volume| volume.service != *name || (volume.epoch > 0 && volume.settled.is_empty()))
}

pub struct KeptApp {
    pub secrets: BTreeSet<String>,
    has_data: bool,
}

impl KeptApp {
    /// Returns `None` if the home has neither a volume nor secrets of an app with this name.
    pub fn of(name: &ServiceName, state: &State) -> Option<Self> {
        let prefix = secret_name(name, "");
        let secrets = BTreeSet::from_iter(state.secrets.keys().filter(|it| it.starts_with(&prefix)).cloned());
        let volume = state.volumes.get(name.as_str());
        let has_data = volume.is_some_and(|volume| volume.epoch > 0);
        (volume.is_some() || !secrets.is_empty()).then_some(Self { secrets, has_data })
    }

    /// Fails unless the project has the passwords with which the data was written.
    pub fn ensure_fits(&self, project: &NewProject, name: &ServiceName) -> Result<(), CommandError> {
        if !self.secrets.is_empty() && project.kept_secrets.is_empty() {
            return Err(CommandError::new(format!(
                "this home still has secrets of another app named {name}; nothing was changed"
            ))
            .with_hint("choose another name, with `--name`"));
        }

        match project.made_up_secrets.first() {
            Some(secret) if self.has_data => Err(CommandError::new(format!(
                "this home still has the data of {name}, which would not open without the secret {secret}; nothing \
                 was changed"
            ))
            .with_hint(format!("run `thermidor secret set {secret}`, or choose another name with `--name`"))),
            _ => Ok(()),
        }
    }

    /// Fails if the app's former folder is needed and gone, or differs from what the store and the answers give now.
    pub fn ensure_folder_fits(project: &NewProject, folder: &Path) -> Result<(), CommandError> {
        let shown = folder.file_name().unwrap_or_default().display();
        let is_there = folder.symlink_metadata().is_ok();
        let fits = if is_there { project.is_in(folder) } else { !project.has_secrets_in_files };
        if fits {
            return Ok(());
        }

        // `add ./FOLDER` writes the path and the kept secrets by itself.
        let is_implied =
            |line: &&String| ["compose:", "environment:", " "].iter().any(|it| line.starts_with(it));
        let flags = project.lines.iter().filter(|line| !is_implied(line));
        let flags = String::from_iter(flags.map(|line| format!(" --with '{}'", line.replace('\'', r"'\''"))));
        let command = format!("`thermidor add ./{shown}{flags}`");
        Err(if is_there {
            CommandError::new(format!(
                "the folder {shown} has another version or other settings; nothing was changed"
            ))
            .with_hint(format!("beside home.yaml, {command} adds it as it is, with its data and secrets"))
        } else {
            CommandError::new(format!("what the home has kept of {shown} needs a password that was in its folder; nothing was changed"))
                .with_hint(format!("put that folder beside home.yaml and run {command}, or choose another name"))
        })
    }
}
