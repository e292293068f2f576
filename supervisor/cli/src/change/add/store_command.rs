//! `thermidor add APP` and `add --list`: the flags and questions for an app of a store.

use super::AddArgs;
use super::home_file::HomeFile;
use super::store_app::{NewApp, choices, free_name, local_site, print_origin, site_of};
use super::stores::Stores;
use crate::arguments::{refused, usage_error};
use crate::change::apply::{self, Consent};
use crate::console::outcome::{Wait, all_run};
use crate::console::output::{print_line, table};
use crate::console::question::{answer, can_ask, confirmed};
use crate::console::secret_input::{ensure_typed_again, read_hidden};
use crate::console::text_file;
use crate::standard_streams::quietly;
use clap::Args;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use thermidor_api::store::StoreQuestion;
use thermidor_api::{CommandError, client, request};
use thermidor_app_data::origins::resolve;
use thermidor_app_store::{AppChoices, FormField, MediaChoice, StoreEntry};
use thermidor_host::paths::Paths;
use thermidor_model::State;
use thermidor_model::spec::HomeSpec;
use thermidor_model::spec::app_paths::{below, clean};
use thermidor_yaml::Answers;

#[derive(Debug, Default, PartialEq, Args)]
#[command(next_help_heading = "Apps")]
pub struct StoreFlags {
    /// List the apps, or only those that match SERVICE.
    #[arg(long)]
    pub list: bool,
    /// Use this store instead of `stores:` in home.yaml: a folder, a GitHub repository, or a .tar.gz archive.
    #[arg(long, value_name = "PATH|URL")]
    pub store: Option<String>,
    /// Name of the app; that of its folder or in its store if omitted. For a backup, the name of the new place.
    #[arg(long)]
    pub name: Option<String>,
    /// Host name of the app, or `none` to publish its port. An app of a store gets NAME.local, and NAME.lan with `--yes`.
    #[arg(long, value_name = "HOST")]
    pub web: Option<String>,
    /// A further line for a Compose project's entry in home.yaml, such as 'host: [ /mnt/photos ]'; may be repeated.
    #[arg(long, value_name = "LINE")]
    pub with: Vec<String>,
    /// Answer one of the app's questions; may be repeated.
    #[arg(long, value_name = "VARIABLE=VALUE", value_parser = assignment)]
    set: Vec<(String, String)>,
    /// An env file with answers. Use it for passwords.
    #[arg(long = "answers", value_name = "PATH")]
    answers_file: Option<PathBuf>,
    /// The folder with the app's media: a disk or a NAS of the radiators, or a shared folder of home.yaml.
    #[arg(long, value_name = "PATH", value_parser = media_folder)]
    media: Option<String>,
    /// Allow what can make the app root on a radiator, such as Docker's socket. `--yes` does not allow that.
    #[arg(long)]
    allow_root: bool,
}

fn assignment(given: &str) -> Result<(String, String), &'static str> {
    given
        .split_once('=')
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .ok_or("write VARIABLE=VALUE")
}

fn media_folder(given: &str) -> Result<String, &'static str> {
    let whole = std::path::absolute(given).map_err(|_| "write an absolute path")?;
    whole.to_str().filter(|whole| !whole.contains(':')).map(clean).ok_or("write a path without a colon")
}

/// Recognises a path in a shared folder. Under `host:` it would lead to the original on one machine, and not to the
/// folder's volume.
fn media_choice(path: &str, file: &Path, home: &HomeSpec) -> Result<MediaChoice, CommandError> {
    let base = std::path::absolute(file).map_err(refused)?.join("..");
    let apps = home.services.values().filter_map(|service| service.app.as_deref());
    let shared = apps.filter(|app| app.is_folder).find_map(|app| {
        let rest = below(&clean(&resolve(&base, &app.folder).to_string_lossy()), path)?;
        Some(clean(&format!("{}/{rest}", app.folder)))
    });
    Ok(MediaChoice { is_shared: shared.is_some(), path: shared.unwrap_or_else(|| path.to_owned()) })
}

pub fn add(paths: &Paths, id: &str, args: &AddArgs) -> Result<(), CommandError> {
    let AddArgs { app: flags, file, floating, consent, .. } = args;
    if !flags.with.is_empty() {
        return Err(usage_error(format!("`--with` is for a Compose project, as in `thermidor add ./{id}`")));
    }

    let state: State = client::call(paths, request::State)?;
    let home_file = HomeFile::complete(paths, file, &state, consent)?;
    let (old, _) = apply::validate(file, &home_file.text)?;
    let entry = flags.stores(paths, &home_file).and_then(|stores| stores.entry(id)).map_err(|error| {
        if Path::new(id).is_dir() {
            return error
                .with_hint(format!("for the Compose project in that folder, run `thermidor add ./{id}`"));
        }
        error
    })?;
    let name = free_name(flags.name.as_deref().unwrap_or_default(), id, file, &old, &state)?;
    print_origin(&entry);

    let may_ask = can_ask() && !consent.yes;
    // Scripts rely on the name that they have always got.
    let default = if may_ask { local_site(&name, &state) } else { format!("{name}.lan") };
    let keeps_port = !may_ask && flags.web.is_none() && entry.has_site_and_port_in_scripts();
    let unasked = if keeps_port { default.as_str() } else { "" };
    let asks_for_site = may_ask && entry.offer.has_site;
    let given = if asks_for_site { flags.web.as_deref() } else { flags.web.as_deref().or(Some(unasked)) };
    let site = answer("add", &format!("Host name, or `none` [{default}]"), "--web", given, |given| {
        site_of(given, &default, &entry)
    })?;
    let kept = choices(name.clone(), site.clone(), BTreeMap::new(), &old, &state)?.kept_variables(&entry)?;
    let answers = flags.answers(&entry, may_ask, &kept)?;

    let (text, _) = floating.add_to(file, home_file.text.clone(), &state, consent)?;
    let (old, _) = apply::validate(file, &text)?;
    let media = flags.media.as_deref().map(|path| media_choice(path, file, &old)).transpose()?;
    let choices = AppChoices { media, keeps_port, ..choices(name, site.clone(), answers, &old, &state)? };
    let mut app = NewApp::of(paths, &entry, choices, (&text, &old), &state)?;
    flags.ensure_consent(app.demands(file)?, consent)?;

    let propose = || -> Result<_, CommandError> {
        Ok((app.folder_beside(file)?, home_file.proposal(paths, &app.text, consent)?))
    };
    // The folder is gone again during the question, so Ctrl-C leaves nothing of this app behind.
    let (_, shown) = propose()?;
    app.show(paths, &shown);
    if consent.dry_run {
        return shown.ensure_not_refused();
    }
    shown.confirm(consent)?;

    let (folder, proposal) = quietly(propose)?;
    if proposal.difference.to_string() != shown.difference.to_string() {
        return Err(CommandError::new("the plan has changed meanwhile; nothing was changed")
            .with_hint("run this again"));
    }
    app.declare(paths, proposal, Some((&home_file, folder)))?;

    if let Some(site) = site {
        eprintln!("`thermidor web` shows what your devices need to open {site}.");
    }
    let wait = Wait { no_wait: args.no_wait }.only_if_watched();
    wait.until(paths, "`thermidor status` shows when the app runs.", |home| {
        all_run(home, &[app.name.to_string()])
    })
}

impl StoreFlags {
    pub fn ensure_none_for_stores(&self) -> Result<(), CommandError> {
        let for_projects = Self {
            name: self.name.clone(),
            web: self.web.clone(),
            with: self.with.clone(),
            ..Self::default()
        };
        if *self == for_projects {
            return Ok(());
        }
        Err(usage_error(
            "of the options for apps, a Compose project takes `--name`, `--web` and `--with`".to_owned(),
        ))
    }

    fn stores(&self, paths: &Paths, file: &HomeFile<'_>) -> Result<Stores, CommandError> {
        match &self.store {
            Some(store) => Ok(Stores::new(paths, vec![store.clone()], Path::new(""))),
            None => Stores::of_home(paths, &file.text, file.path.parent().unwrap_or(Path::new(""))),
        }
    }

    pub fn print_list(&self, paths: &Paths, file: &Path, query: &str) -> Result<(), CommandError> {
        let home_file = HomeFile::of(file, &client::call(paths, request::State)?)?;
        let apps = self.stores(paths, &home_file)?.search(query)?;
        if apps.is_empty() {
            eprintln!("No app matches `{query}`.")
        } else {
            print_line(&table(["APP", "DESCRIPTION"], apps.into_iter().map(|app| [app.id, app.summary])))
        }
        Ok(())
    }

    fn ensure_consent(&self, demands: Option<String>, consent: &Consent) -> Result<(), CommandError> {
        let Some(demands) = demands else { return Ok(()) };
        eprintln!("warning: {demands}");
        if self.allow_root || consent.dry_run || confirmed("Allow that?")? {
            return Ok(());
        }
        Err(CommandError::new("this access needs your consent; nothing was changed")
            .with_hint("if you trust the store and the app's images, add `--allow-root`"))
    }

    /// Collects the answers to the app's questions. Without `asks_all`, only the required questions are asked. The
    /// variables in `kept` are never asked for.
    fn answers(
        &self,
        entry: &StoreEntry,
        asks_all: bool,
        kept: &BTreeSet<String>,
    ) -> Result<BTreeMap<String, String>, CommandError> {
        let mut answers = self.answers_file.as_deref().map(read_answers).transpose()?.unwrap_or_default();
        answers.extend(self.set.iter().cloned());

        let mut missing = Vec::new();
        for (field, question) in entry.fields().iter().filter_map(|field| Some((field, field.question()?))) {
            let is_known = answers.contains_key(&question.variable) || kept.contains(&question.variable);
            if is_known || !(asks_all || question.is_required) {
                continue;
            }
            if can_ask() {
                answers.insert(question.variable.clone(), ask(field, &question)?);
            } else {
                missing.push(format!("{} ({})", question.variable, question.label));
            }
        }

        if missing.is_empty() {
            return Ok(answers);
        }
        Err(usage_error(format!("the app needs {}; nothing was changed", missing.join(", ")))
            .with_hint("without a terminal, pass `--set VARIABLE=VALUE`, or `--answers FILE` for passwords"))
    }
}

fn read_answers(path: &Path) -> Result<BTreeMap<String, String>, CommandError> {
    let failed = |reason: String| CommandError::new(format!("can't read {}: {reason}", path.display()));
    let text = text_file::read(path).map_err(|e| failed(e.to_string()))?;
    let answers = thermidor_yaml::parse_answers_file(&text).map_err(|e| failed(e.to_string()))?;

    let unresolved = unresolved_answers(&text, &answers);
    if !unresolved.is_empty() {
        let file = path.display();
        let names = unresolved.join(", ");
        let reason = format!("in {file}, the value of {names} names a variable that this file does not set");
        return Err(CommandError::new(format!("{reason}; nothing was changed")).with_hint(
            "the shell's variables don't count there: write the value itself, between single quotes",
        ));
    }
    answer_warnings(&text, &answers).iter().for_each(|warning| eprintln!("warning: {warning}"));
    Ok(answers.values)
}

/// The answers whose writer has expected a variable's value, and would get nothing or the variable's name.
fn unresolved_answers<'a>(text: &str, answers: &'a Answers) -> Vec<&'a str> {
    let unresolved = answers.written.iter().filter(|(name, written)| {
        let taken = answers.values.get(*name).map_or("", String::as_str);
        let is_emptied = taken.is_empty() && !written.is_empty();
        let is_quoted = text.contains(&format!("'{written}'"));
        is_emptied || (taken == written.as_str() && taken.contains("${") && !is_quoted)
    });
    unresolved.map(|(name, _)| name.as_str()).collect()
}

/// Names the answers that may not be what the writer of `text` meant.
fn answer_warnings(text: &str, answers: &Answers) -> Vec<String> {
    let mut all = Vec::new();
    for (name, value) in &answers.written {
        if text.contains(&format!("{name}={value} #")) {
            all.push(format!("a comment follows the answer {name}; use quotes if the # belongs to it"));
        }
        if answers.values.get(name) != Some(value) {
            all.push(format!("the answer {name} is expanded; use single quotes to keep it as it is written"));
        }
    }
    all
}

fn ask(field: &FormField, question: &StoreQuestion) -> Result<String, CommandError> {
    if !question.hint.is_empty() {
        eprintln!("\n{}", question.hint);
    }

    let labels = Vec::from_iter(question.choices.iter().map(|(_, label)| label.as_str())).join(", ");
    let mut prompt =
        if labels.is_empty() { question.label.clone() } else { format!("{} ({labels})", question.label) };
    let named = question.choices.iter().find(|(value, _)| *value == question.default);
    match named.map_or(&question.default, |(_, label)| label).as_str() {
        _ if question.is_required => {}
        "" => prompt.push_str(" (optional)"),
        default => prompt.extend([" [", default, "]"]),
    }

    if !question.is_secret {
        return answer("add", &prompt, "--set", None, |typed| {
            field.value(typed).map(|_| typed.to_owned()).map_err(|e| e.to_string())
        });
    }
    loop {
        let typed = read_hidden(&format!("{prompt}: "))?;
        match field.value(&typed) {
            // The end of the input is an empty answer too.
            checked if typed.is_empty() => return Ok(checked.map(|_| typed)?),
            Ok(_) => {
                ensure_typed_again(&typed)?;
                return Ok(typed);
            }
            Err(reason) => eprintln!("{reason}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubtful_answers_are_named_without_their_values() {
        let text = "CUT=warm #1\nDOUBLE=a$$b\nESCAPED=\"a\\$b\"\nPLAIN=a$b#c\nQUOTED='warm$$ #${A}'\n";
        assert_eq!(
            answer_warnings(text, &thermidor_yaml::parse_answers_file(text).unwrap()),
            [
                "a comment follows the answer CUT; use quotes if the # belongs to it",
                "the answer DOUBLE is expanded; use single quotes to keep it as it is written",
                "the answer ESCAPED is expanded; use single quotes to keep it as it is written",
            ]
        );
    }

    #[test]
    fn an_answer_that_expects_a_variable_of_the_shell_is_refused() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for written in ["$PW", "${PW}", "\"$PW\"", "${HOME}/a"] {
            std::fs::write(file.path(), format!("USER=anne\nPW={written}\n")).unwrap();
            let error = read_answers(file.path()).unwrap_err();
            assert!(error.text.contains("the value of PW names a variable"), "{written}: {error}");
        }
    }

    #[test]
    fn answers_are_an_env_file_in_which_no_password_is_cut() {
        let cases = [
            ("Sommer$Regen42", "Sommer$Regen42"),
            (r#""Sommer$Regen42$$""#, "Sommer$Regen42$$"),
            ("'a$$b'", "a$$b"),
            ("a$$b", "a$b"),
            (r#""one\ntwo""#, "one\ntwo"),
            ("$USER", "anne"),
            ("$OTHER", "a$b"),
            ("${UNSET:-none}", "none"),
            ("$apr1$salt$hash", "$apr1$salt$hash"),
            ("'${UNSET}'", "${UNSET}"),
            ("", ""),
        ];
        let file = tempfile::NamedTempFile::new().unwrap();
        for (written, meant) in cases {
            std::fs::write(file.path(), format!("USER=anne\nOTHER=a$b\nPW=$c\nPW={written}\n")).unwrap();
            assert_eq!(read_answers(file.path()).unwrap()["PW"], meant, "{written}");
        }
    }
}
