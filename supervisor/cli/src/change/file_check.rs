//! `thermidor check`: reads a home.yaml or a Compose project as `apply` would, and says what will differ from Compose.

use crate::arguments::usage_error;
use crate::change::{apply, certificates};
use crate::console::output::print_line;
use crate::every_day::checks::print_step;
use clap::Args;
use std::path::{Path, PathBuf};
use thermidor_api::CommandError;
use thermidor_app_data::origins::resolve;
use thermidor_app_store::quoted;
use thermidor_model::ServiceName;
use thermidor_model::heat::Omission;
use thermidor_model::spec::app_paths::below;
use thermidor_model::spec::{AppSpec, Arrival, HomeSpec, Origin, exact_size_text};
use thermidor_yaml::{
    COMPOSE_FILE_NAMES, SOCKET_CONSENT, differences_from_compose, radiators_in_entry, relies_on_its_machine,
    written_keys,
};

const HOME_FILE: &str = "home.yaml";

/// What errors call the home.yaml that is made up for a project.
const ASSUMED_FILE: &str = "(home.yaml)";

const PLACE_LINE: &str = "# place: { only: RADIATOR }  # if it needs or serves the programs of one machine";

const AUTO_UPDATE_LINE: &str = "auto_update: true  # replaces Watchtower";

#[derive(Debug, Args)]
pub struct FileCheckArgs {
    /// A home.yaml, a Compose file, or a folder that has one; this folder if omitted.
    file: Option<PathBuf>,
    /// Check a Compose project as if its entry in home.yaml had this line, such as 'web: wiki.lan'; may be repeated.
    #[arg(long, value_name = "LINE")]
    with: Vec<String>,
}

pub fn main(args: &FileCheckArgs) -> Result<(), CommandError> {
    let mut path = args.file.clone().unwrap_or_default();
    if args.file.is_none() || path.is_dir() {
        let has = |name: &str| path.join(name).exists();
        if !has(HOME_FILE) && (args.file.is_some() || COMPOSE_FILE_NAMES.into_iter().any(has)) {
            return check_project(&path, "", &args.with);
        }
        path.push(HOME_FILE);
    }

    let text = apply::read(&path)?;
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    if is_compose_file(&name, &text) {
        return check_project(path.parent().unwrap_or(Path::new("")), &name, &args.with);
    }
    if !args.with.is_empty() {
        let hint = format!("write the line into {}", path.display());
        return Err(usage_error("`--with` is for a Compose project").with_hint(hint));
    }
    check_home(&path, &text)
}

/// Whether a file is a Compose file. A file named home.yaml that has only `services:` merely lacks its `home:`.
fn is_compose_file(name: &str, text: &str) -> bool {
    let keys = written_keys(text, &[]);
    let has_any = |names: &[&str]| names.iter().any(|name| keys.contains(*name));
    name != HOME_FILE
        && !has_any(&["home", "radiators", "apps"])
        && (has_any(&["services", "include"]) || name.contains("compose"))
}

fn check_home(file: &Path, text: &str) -> Result<(), CommandError> {
    let (mut spec, notices) = apply::validate(file, text)?;
    notices.iter().for_each(|notice| eprintln!("warning: {}:{notice}", notice.file));
    apply::pack_contexts(file, &mut spec)?;
    certificates::read_keys(file, text, &spec)?;
    spec.own_channel_warnings(&Default::default()).iter().for_each(|message| eprintln!("warning: {message}"));

    for (name, app) in
        spec.services.iter().filter_map(|(name, service)| Some((name, service.app.as_deref()?)))
    {
        print_differences(name, &differences_of(&spec, name.as_str(), app));
    }

    let omissions = Omission::all_in(&spec, &Default::default());
    let mut refusals: Vec<_> = omissions.iter().map(|it| format!("{}: {}", it.text(), it.hint())).collect();
    refusals.extend(crate::heat::time_zone::refusal(None, &spec));
    if !refusals.is_empty() {
        refusals.iter().for_each(|message| eprintln!("! {message}"));
        let name = file.display();
        return Err(CommandError::new(format!("a home refuses {name}, unless it has these entries already")));
    }
    print_step(&format!("{} has no errors", file.display()));
    Ok(())
}

/// Checks a Compose project. `compose` is the name of a file in the folder, or empty for the folder's usual files.
fn check_project(folder: &Path, compose: &str, lines: &[String]) -> Result<(), CommandError> {
    let file = folder.join(ASSUMED_FILE);
    let name = app_name(folder);
    let from_here: PathBuf = Path::new(".").join(folder).join(compose).components().collect();
    let compose = compose_line(&format!("./{compose}"));
    let home = assumed_home(lines);
    let text_with =
        |lines: &[String]| format!("{home}\napps:\n  {name}:\n    {compose}\n{}", indented(lines));

    // The socket's refusal would hide all else that the project needs.
    let mut needed = lines.to_vec();
    let ((mut spec, notices), refusal) = match apply::validate(&file, &text_with(lines)) {
        Ok(validated) => (validated, None),
        Err(error) => {
            let error = error
                .with_hint("`--with 'KEY: VALUE'` checks the project with a line in its entry of home.yaml");
            let socket = format!(
                "docker_socket: {SOCKET_CONSENT}  # or {{ root_on: RADIATOR }}, to manage or watch one machine's containers"
            );
            // `validate` would print the other errors again.
            let is_enough = |line: &String| {
                apply::validate_briefly(&file, &text_with(&[lines, std::slice::from_ref(line)].concat()))
                    .is_ok()
            };
            let Some(line) = [AUTO_UPDATE_LINE.to_owned(), socket].into_iter().find(is_enough) else {
                return Err(error);
            };
            needed.push(line);
            (apply::validate(&file, &text_with(&needed))?, Some(error))
        }
    };

    needed.extend(notices.iter().filter_map(|notice| notice.remedy.clone()));
    // `pull:` may be the way around a context that is too large.
    let packed = apply::pack_contexts(&file, &mut spec).map(drop);

    let prefix = format!("{name}: ");
    let reader_notices = notices.iter().map(|notice| match notice.message.trim_start_matches(&prefix) {
        message if notice.place.file == 0 => message.to_owned(),
        message => format!("{}:{}: {message}", notice.file, notice.place.line),
    });
    let mut differences: Vec<String> = reader_notices.collect();
    for app in spec.services.values().filter_map(|service| service.app.as_deref()) {
        ensure_configs_exist(folder, app)?;
        differences.extend(differences_of(&spec, &name, app));
        needed.extend(host_line(app));
        needed.extend(once_line(app));
        if relies_on_its_machine(app, &spec.services[name.as_str()]) {
            needed.push(PLACE_LINE.to_owned());
        }
    }

    print_differences(&name, &differences);
    needed.insert(0, compose_line(&from_here.to_string_lossy()));
    print_line(&format!("For a home.yaml in the current folder:\napps:\n  {name}:\n{}", indented(&needed)));

    packed?;
    if let Some(error) = refusal {
        return Err(error);
    }
    print_step(&format!(
        "{name} has no errors{}",
        if differences.is_empty() { ", and no known differences from Docker Compose" } else { "" }
    ));
    eprintln!(
        "It was checked alone. Check your home.yaml to see the networks and folders it shares with other apps."
    );
    Ok(())
}

/// The start of a home.yaml that has every radiator that the lines name.
fn assumed_home(lines: &[String]) -> String {
    let named = radiators_in_entry(&lines.join("\n"));
    let names = named.iter().map(|name| name.as_str()).filter(|name| *name != "any").chain(["any"]);
    let radiators: Vec<String> = names.map(|name| format!("{name}: {{}}")).collect();
    format!("home: any\nradiators: {{ {} }}", radiators.join(", "))
}

pub(super) fn compose_line(path: &str) -> String {
    format!("compose: {}", quoted(&path.replace('$', "$$")))
}

fn indented(lines: &[String]) -> String {
    lines.iter().flat_map(|line| ["    ", line, "\n"]).collect()
}

fn differences_of(home: &HomeSpec, name: &str, app: &AppSpec) -> Vec<String> {
    let mut all = differences_from_compose(app, &home.services[name]);
    let volume = home.volumes.get(name).filter(|it| !it.driver.is_folder() && !app.contents.is_empty());
    all.extend(
        volume.map(|it| format!("its volume holds {}; `size:` changes that", exact_size_text(it.size_bytes))),
    );
    all
}

/// Suggests a `host:` line. It is commented out, because only the user knows which folders are the app's own data.
fn host_line(app: &AppSpec) -> Option<String> {
    let paths = app.contents.values().filter_map(|content| match &content.origin {
        Origin::Path(path)
            if content.arrival != Arrival::File && (!content.read_only || below(".", path).is_none()) =>
        {
            Some(quoted(&path.replace('$', "$$")))
        }
        _ => None,
    });
    let list = paths.collect::<Vec<_>>().join(", ");
    (!list.is_empty())
        .then(|| format!("# host: [ {list} ]  # only those that other programs use; not replicated"))
}

/// Suggests a `once:` line. It is commented out, because a migration has to run again after an update.
fn once_line(app: &AppSpec) -> Option<String> {
    let jobs: Vec<&str> = app.parts.keys().map(String::as_str).filter(|name| app.is_job(name)).collect();
    (app.once.is_empty() && !jobs.is_empty()).then(|| {
        format!("# once: [ {} ]  # only jobs that must not be repeated; no migrations", jobs.join(", "))
    })
}

/// Returns the folder's name if an app may have it, and otherwise `app`.
pub(super) fn app_name(folder: &Path) -> String {
    let absolute = folder.join(".").canonicalize().unwrap_or_default();
    let name = absolute
        .file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .to_lowercase()
        .replace(['_', '.', ' '], "-");
    let is_free = ServiceName::new(&name).is_ok() && !["web", "home", "null"].contains(&name.as_str());
    if is_free { name } else { "app".to_owned() }
}

fn ensure_configs_exist(folder: &Path, app: &AppSpec) -> Result<(), CommandError> {
    let files = app.contents.values().filter(|content| content.arrival == Arrival::File);
    let missing: Vec<&str> = files
        .filter_map(|content| match &content.origin {
            Origin::Path(path) if matches!(resolve(folder, path).try_exists(), Ok(false)) => {
                Some(path.as_str())
            }
            _ => None,
        })
        .collect();

    match missing.as_slice() {
        [] => Ok(()),
        [path] => Err(CommandError::new(format!("{path} is missing, and a config or secret needs it"))
            .with_hint("create it, or correct `file:`")),
        all => Err(CommandError::new(format!(
            "{} are missing, and configs or secrets need them",
            all.join(", ")
        ))
        .with_hint("create them, or correct `file:`")),
    }
}

pub(super) fn print_differences_of(home: &HomeSpec, name: &ServiceName) {
    if let Some((service, app)) = home.services.get(name).and_then(|it| Some((it, it.app.as_deref()?))) {
        print_differences(name, &differences_from_compose(app, service));
    }
}

fn print_differences(name: &impl std::fmt::Display, differences: &[String]) {
    if !differences.is_empty() {
        print_line(&format!("{name}, compared with Docker Compose:\n  - {}", differences.join("\n  - ")));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_apply_refuses_in_any_home_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        for (line, is_valid) in [
            ("energy: { surplus: { command: [x], factor: 1 } }", true),
            ("energy: { surplus: { command: [x] } }", false),
            ("time_zone: CEST", false),
        ] {
            let text =
                format!("home: maison\nradiators: {{ salon: {{ heats: room, power: 250 }} }}\n{line}\n");
            assert_eq!(check_home(&dir.path().join(HOME_FILE), &text).is_ok(), is_valid, "{line}");
        }
    }
}
