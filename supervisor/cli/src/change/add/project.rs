//! `thermidor add ./FOLDER`: declares a Compose project as an app, and imports its data if Docker has the project here.

use super::AddArgs;
use super::home_file::{HomeFile, unsafe_form};
use super::kept_app::has_volume_of_service;
use super::new_service::{size, with_comment};
use super::store_app::SIZE_GIB;
use crate::apps::import;
use crate::arguments::refused;
use crate::change::apply;
use crate::change::file_check::{app_name, compose_line, print_differences_of};
use crate::console::outcome::{Wait, all_run};
use crate::console::text_file;
use crate::standard_streams::quietly;
use std::path::{Path, PathBuf};
use thermidor_api::{CommandError, client, request};
use thermidor_app_data::origins::resolve;
use thermidor_app_store::{quoted, secret_name};
use thermidor_host::paths::Paths;
use thermidor_model::{ServiceName, State};
use thermidor_yaml::{COMPOSE_FILE_NAMES, Entry};

/// Whether the word after `add` is a path. The names of recipes and of a store's apps have no slash.
pub fn is_path(given: &str) -> bool {
    given.contains('/') || [".", ".."].contains(&given) || given.ends_with(".yaml") || given.ends_with(".yml")
}

pub fn add(paths: &Paths, given: &Path, args: &AddArgs) -> Result<(), CommandError> {
    let AddArgs { app: flags, file, floating, consent, .. } = args;
    flags.ensure_none_for_stores()?;
    let project = Project::at(given)?;
    let name = flags.name.clone().unwrap_or_else(|| app_name(&project.folder));
    let name =
        ServiceName::new(name).map_err(|e| refused(e).with_hint("choose another name, with `--name`"))?;
    let home_folder = folder_of(file)?;

    // The same command goes on with an import that was declined or interrupted.
    let state: State = client::call(paths, request::State)?;
    let is_declared = state.declared_app(&name).is_some_and(|app| {
        resolve(&home_folder, &app.folder).canonicalize().is_ok_and(|folder| folder == project.folder)
    });
    if is_declared && state.awaits_first_import(&name) {
        return import_and_wait(paths, &name, args);
    }

    let home_file = HomeFile::complete(paths, file, &state, consent)?;
    let (old, _) = apply::validate(file, &home_file.text)?;
    if old.services.contains_key(&name) || state.declared_service(&name).is_some() {
        let hint = if is_declared {
            "`thermidor apply` sends the changes of its project"
        } else {
            "choose another name, with `--name`"
        };
        return Err(
            CommandError::new(format!("this home has {name} already; nothing was changed")).with_hint(hint)
        );
    }

    if has_volume_of_service(&name, &state) {
        let text =
            format!("this home still has the volume {name}, with the data of a service; nothing was changed");
        return Err(CommandError::new(text).with_hint("choose another name, with `--name`"));
    }

    let (text, _) = floating.add_to(file, home_file.text.clone(), &state, consent)?;
    let mut keys = vec![compose_line(&project.path_from(&home_folder))];
    keys.extend(flags.web.iter().filter(|host| *host != "none").map(|host| format!("web: {}", quoted(host))));
    keys.extend(flags.with.iter().cloned());
    if !has_key(&keys, "environment") {
        keys.extend(kept_environment(&name, &project.compose_text()?, &state));
    }

    // Only a plan knows how much data will arrive, and the volume has to hold that. So the entry is planned twice:
    // first with the default size, then with room for twice the data if that is more.
    let status = client::call(paths, request::Status)?;
    let entry_for = |wanted_gib| {
        let size = with_comment(
            &format!("size: {}", size(name.as_str(), &state, &status, wanted_gib)),
            "it can grow, but not shrink",
        );
        let is_sized = ["size", "replication", "driver"].iter().any(|key| has_key(&keys, key));
        let mut lines = vec![format!("{name}:")];
        lines.extend(keys.iter().map(|line| format!("  {line}")));
        if !is_sized {
            lines.push(format!("  {size}"));
        }
        lines
    };

    let trial = with_app(file, &text, entry_for(SIZE_GIB))?;
    let (spec, _) = apply::validate(file, &trial)
        .map_err(|e| e.with_hint("`--with 'KEY: VALUE'` adds a line to the app's entry in home.yaml"))?;
    let arriving_bytes = quietly(|| home_file.proposal(paths, &trial, consent))?.arriving_bytes(&name);
    let lines = entry_for(SIZE_GIB.max(2 * arriving_bytes.div_ceil(1 << 30)));

    let mut proposal = home_file.proposal(paths, &with_app(file, &text, lines.clone())?, consent)?;
    let is_imported = proposal.take_import(&name);
    print_differences_of(&spec, &name);
    println!("{} gets under `apps:`\n\n  {}\n", file.display(), lines.join("\n  "));
    proposal.show(&[]);
    proposal.warn_of_firewall(paths);
    proposal.ensure_not_refused().map_err(|e| {
        e.with_hint(format!(
            "`--with 'KEY: VALUE'` adds a line to the entry of {name}, such as its `size:` or `host:`"
        ))
    })?;
    if consent.dry_run {
        return Ok(());
    }

    proposal.confirm(consent)?;
    home_file.declare(paths, proposal, &[])?;
    if is_imported { import_and_wait(paths, &name, args) } else { wait(paths, &name, args) }
}

fn import_and_wait(paths: &Paths, name: &ServiceName, args: &AddArgs) -> Result<(), CommandError> {
    import::after_add(paths, name, &args.consent)?;
    if args.consent.dry_run { Ok(()) } else { wait(paths, name, args) }
}

fn wait(paths: &Paths, name: &ServiceName, args: &AddArgs) -> Result<(), CommandError> {
    Wait { no_wait: args.no_wait }.until(paths, "`thermidor status` shows when the app runs.", |home| {
        all_run(home, &[name.to_string()])
    })
}

/// A Compose project on this machine, by canonical paths.
struct Project {
    folder: PathBuf,
    /// The folder, or the Compose file that was named.
    given: PathBuf,
    compose_file: PathBuf,
}

impl Project {
    fn at(path: &Path) -> Result<Self, CommandError> {
        let failed = |reason: String| {
            CommandError::new(format!("can't add {}: {reason}; nothing was changed", path.display()))
                .with_hint("give the folder of a Compose project, or its Compose file")
        };
        let canonical = path.canonicalize().map_err(|e| failed(e.to_string()))?;
        if !canonical.is_dir() {
            // Paths in a Compose file that is a link begin where the link is.
            let folder = folder_of(path)?;
            let given = folder.join(path.file_name().unwrap_or_default());
            return Ok(Self { folder, compose_file: given.clone(), given });
        }

        let compose_file =
            COMPOSE_FILE_NAMES.iter().map(|name| canonical.join(name)).find(|file| file.exists());
        let compose_file = compose_file.ok_or_else(|| failed("it has no compose.yaml".into()))?;
        Ok(Self { folder: canonical.clone(), given: canonical, compose_file })
    }

    fn path_from(&self, home_folder: &Path) -> String {
        match self.given.strip_prefix(home_folder) {
            Ok(below) => format!("./{}", below.display()),
            Err(_) => self.given.display().to_string(),
        }
    }

    fn compose_text(&self) -> Result<String, CommandError> {
        text_file::read(&self.compose_file)
            .map_err(|e| CommandError::new(format!("can't read {}: {e}", self.compose_file.display())))
    }
}

fn folder_of(file: &Path) -> Result<PathBuf, CommandError> {
    let folder = file.parent().unwrap_or(Path::new("")).join(".").canonicalize();
    folder.map_err(|e| CommandError::new(format!("can't find the folder of {}: {e}", file.display())))
}

fn has_key(lines: &[String], key: &str) -> bool {
    lines.iter().any(|line| line.split_once(':').is_some_and(|(written, _)| written == key))
}

fn with_app(file: &Path, text: &str, lines: Vec<String>) -> Result<String, CommandError> {
    let hint = "write `apps:` on a line of its own, with nothing but apps below it; each `--with` takes one 'KEY: VALUE'";
    let extended = thermidor_yaml::with_entries(text, &[Entry { section: "apps", lines }]);
    extended.map(|(text, _)| text).ok_or_else(|| unsafe_form(file, hint.into()))
}

/// Returns the `environment:` that gives a removed app's variables the secrets which the home has kept for them.
fn kept_environment(app: &ServiceName, compose: &str, state: &State) -> Vec<String> {
    let variables = compose.split('$').skip(1).filter_map(|rest| {
        rest.trim_start_matches('{').split(|c: char| !c.is_ascii_alphanumeric() && c != '_').next()
    });
    let lines = std::collections::BTreeSet::from_iter(variables).into_iter().filter_map(|variable| {
        let secret = secret_name(app, variable);
        state.secrets.contains_key(&secret).then(|| format!("  {}: secret:{secret}", quoted(variable)))
    });

    let mut lines = Vec::from_iter(lines);
    if !lines.is_empty() {
        lines.insert(0, "environment:".to_owned());
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_told_from_a_name() {
        let paths = ["./photos", "photos/", "/srv/photos", ".", "compose.yml"];
        assert!(paths.into_iter().all(is_path));
        assert!(!["mail", "paperless-ngx", "draw.io"].into_iter().any(is_path));
    }

    #[test]
    fn a_project_is_named_from_the_folder_of_home_yaml_if_it_lies_below_that() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        let folder = root.join("photos");
        std::fs::create_dir(&folder).unwrap();
        assert!(Project::at(&folder).is_err_and(|e| e.text.contains("has no compose.yaml")));

        std::fs::write(folder.join("docker-compose.yml"), "").unwrap();
        let project = Project::at(&folder).unwrap();
        assert_eq!(project.path_from(&root), "./photos");
        assert_eq!(project.path_from(&folder), "./");
        assert_eq!(project.path_from(Path::new("/elsewhere")), folder.display().to_string());
        let file = Project::at(&folder.join("docker-compose.yml")).unwrap();
        assert_eq!(file.path_from(&root), "./photos/docker-compose.yml");
    }
}
