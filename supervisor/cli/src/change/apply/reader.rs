//! Reads a home.yaml with the files and variables that it leads to, and remembers which those were.

use crate::change::home_yaml::local_files::absolute_path;
use crate::standard_streams::write_rendered;

use crate::console::text_file;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use thermidor_api::CommandError;
use thermidor_api::format::bytes;
use thermidor_api::sources::{SOURCES_MAX_BYTES, SourceFiles};
use thermidor_model::State;
use thermidor_model::spec::{HomeSpec, RecipeSpec, SHELL_FILE, UsedVariables};
use thermidor_yaml::{
    Destination, EnvFileError, FileError, HOME_FOLDER_VARIABLE, Notice, ReadFile, SpecErrors, no_files,
};

type ShellVariables = BTreeMap<String, String>;

/// Paths begin at these variables, so their values in [`SHELL_FILE`] count even where the shell has others.
const FOLDER_VARIABLES: [&str; 2] = ["HOME", HOME_FOLDER_VARIABLE];

pub struct ParsedHome {
    pub spec: HomeSpec,
    pub notices: Vec<Notice>,
    pub variables: UsedVariables,
}

enum UnreadableHome {
    EnvFile(EnvFileError),
    Spec(SpecErrors),
}

pub struct HomeReader<'a> {
    file: &'a Path,
    folder: PathBuf,
    /// The absolute path of `folder`.
    absolute_folder: String,
    shell: ShellVariables,
    /// The state of the home to which the file is to be applied.
    state: Option<&'a State>,
    /// The text of each file that was read, or the error, by its path from `folder`.
    read: RefCell<BTreeMap<String, Result<String, FileError>>>,
}

impl<'a> HomeReader<'a> {
    pub fn new(file: &'a Path) -> Result<Self, CommandError> {
        let as_text = |(name, value): (std::ffi::OsString, std::ffi::OsString)| {
            name.into_string().ok().zip(value.into_string().ok())
        };
        Self::in_shell(file, std::env::vars_os().filter_map(as_text).collect())
    }

    pub fn in_shell(file: &'a Path, mut shell: ShellVariables) -> Result<Self, CommandError> {
        let folder = file.parent().map(Path::to_path_buf).unwrap_or_default();
        let absolute_folder = std::path::absolute(folder.join("."))
            .map_err(|e| CommandError::new(format!("can't find the folder of {}: {e}", file.display())))?;
        let absolute_folder = absolute_folder.display().to_string();
        shell.insert(HOME_FOLDER_VARIABLE.to_owned(), absolute_folder.clone());

        let kept = match text_file::read(&folder.join(SHELL_FILE)) {
            Err(e) if e.kind() == ErrorKind::NotFound => Ok(ShellVariables::new()),
            text => text
                .map_err(|e| e.to_string())
                .and_then(|text| thermidor_yaml::parse_env_file(&text, &shell).map_err(|e| e.to_string())),
        };
        for (name, value) in kept.map_err(|e| CommandError::new(format!("can't read {SHELL_FILE}: {e}")))? {
            if FOLDER_VARIABLES.contains(&name.as_str()) || !shell.contains_key(&name) {
                shell.insert(name, value);
            }
        }

        Ok(Self { file, folder, absolute_folder, shell, state: None, read: RefCell::default() })
    }

    pub fn for_home(self, state: Option<&'a State>) -> Self {
        Self { state, ..self }
    }

    fn read_beside(&self, path: &str) -> Result<String, FileError> {
        let full_path = self.folder.join(path);
        let read = || text_file::read(&full_path).map_err(|e| FileError::new(&full_path, &e));
        self.read.borrow_mut().entry(path.to_owned()).or_insert_with(read).clone()
    }

    fn parse_in(
        &self,
        text: &str,
        shell: &ShellVariables,
        files: ReadFile<'_>,
    ) -> Result<ParsedHome, UnreadableHome> {
        let of_file = files(".env").map(|dotenv| thermidor_yaml::parse_env_file(&dotenv, shell));
        let mut env = of_file.ok().transpose().map_err(UnreadableHome::EnvFile)?.unwrap_or_default();
        env.extend(shell.clone());

        let destination = Destination {
            state: self.state,
            is_home_unknown: self.state.is_none(),
            is_file: &|path| Path::new(path).is_file(),
        };
        let parsed =
            thermidor_yaml::parse_for(destination, text, &self.file.display().to_string(), &env, files);
        let (spec, notices, variables) = parsed.map_err(UnreadableHome::Spec)?;
        Ok(ParsedHome { spec, notices, variables })
    }

    /// Checks a text as the content of the file; prints every error at once, each with its line.
    pub fn parse(&self, text: &str) -> Result<ParsedHome, CommandError> {
        if let Some(error) = self.read_beside(".env").err()
            && self.folder.join(".env").is_file()
        {
            eprintln!("warning: .env is left out: {error}");
        }

        self.parse_in(text, &self.shell, &|path| self.read_beside(path)).map_err(
            |unreadable| match unreadable {
                UnreadableHome::EnvFile(error) => CommandError::new(format!("can't read .env: {error}")),
                UnreadableHome::Spec(errors) => {
                    write_rendered(&errors);
                    let name = self.file.display();
                    let count = errors.problems.len();
                    CommandError::new(format!(
                        "{name}: {count} error{}; nothing was changed",
                        if count == 1 { "" } else { "s" }
                    ))
                }
            },
        )
    }

    /// Checks a text like [`Self::parse`], but with one line for each error, and prints nothing.
    pub fn check_briefly(&self, text: &str) -> Result<(), CommandError> {
        match self.parse_in(text, &self.shell, &|path| self.read_beside(path)) {
            Ok(_) => Ok(()),
            Err(UnreadableHome::EnvFile(_)) => Err(CommandError::new("can't read .env")),
            Err(UnreadableHome::Spec(errors)) => Err(CommandError::new(errors.to_string())),
        }
    }

    pub fn has_looked_in(&self, folder: &Path) -> bool {
        self.read
            .borrow()
            .keys()
            .any(|path| absolute_path(&self.folder.join(path)).is_ok_and(|it| it.starts_with(folder)))
    }

    /// Whether the reader has failed to read one of the files that the home keeps.
    pub fn has_missed_one_of(&self, kept: &SourceFiles) -> bool {
        self.read.borrow().iter().any(|(path, text)| text.is_err() && kept.files.contains_key(path))
    }

    /// Returns what the home has to keep so that this text can be applied again elsewhere.
    pub fn sources(&self, text: &str, parsed: &ParsedHome) -> SourceFiles {
        let shell = self.needed_shell_variables(text, parsed);

        // `apply` reads key files and `.dockerignore` files only after the declaration.
        for service in parsed.spec.services.values() {
            let of_parts = service.app.iter().flat_map(|app| app.all_parts()).map(|part| &part.build);
            let builds = of_parts.chain([&service.build]).flatten();
            let key = match &service.recipe {
                Some(RecipeSpec::Mail(mail)) => {
                    mail.certificate.as_ref().and_then(|given| given.key_file.clone())
                }
                _ => None,
            };
            for path in builds.map(|build| format!("{}/.dockerignore", build.context)).chain(key) {
                // Whoever needs the file reports why it can't be read.
                self.read_beside(&path).ok();
            }
        }

        let read = self.read.borrow();
        let files = read.iter().filter(|(path, _)| !path.starts_with("/dev/"));
        let files = files.filter_map(|(path, text)| Some((path.clone(), text.clone().ok()?))).collect();

        let name = self.file.file_name().and_then(|name| name.to_str());
        let name =
            name.filter(|name| name.ends_with(".yaml") || name.ends_with(".yml")).unwrap_or("home.yaml");
        let name = name.to_owned();
        let folder = self.absolute_folder.clone();
        let variables = parsed.variables.clone();
        within_limit(SourceFiles { name, folder, files, shell, variables, replaced: Vec::new() })
    }

    /// Finds the variables of the shell that matter by reading the same files without each. The shell's other
    /// variables, such as the passwords of other programs, are none of the home's business.
    fn needed_shell_variables(&self, text: &str, parsed: &ParsedHome) -> ShellVariables {
        let read = self.read.borrow();
        let is_named =
            |name: &str| text.contains(name) || read.values().flatten().any(|text| text.contains(name));
        let mut needed = self.shell.clone();
        needed.retain(|name, _| FOLDER_VARIABLES.contains(&name.as_str()) || is_named(name));

        let files = |path: &str| read.get(path).cloned().unwrap_or_else(|| no_files(path));
        for name in Vec::from_iter(needed.keys().cloned()) {
            let mut without = needed.clone();
            without.remove(&name);
            let mut elsewhere = without.clone();
            elsewhere.entry(HOME_FOLDER_VARIABLE.to_owned()).or_insert_with(|| "/some/other/place".into());
            let other = self.parse_in(text, &elsewhere, &files);
            if other.is_ok_and(|other| other.spec == parsed.spec && other.variables == parsed.variables) {
                needed = without;
            }
        }
        needed
    }
}

/// Leaves out what does not fit, the largest file first.
fn within_limit(mut sources: SourceFiles) -> SourceFiles {
    let fits =
        |sources: &SourceFiles| serde_json::to_vec(sources).is_ok_and(|json| json.len() <= SOURCES_MAX_BYTES);
    while !fits(&sources) {
        let largest = sources.files.iter().max_by_key(|(_, text)| text.len()).map(|(path, _)| path.clone());
        match &largest {
            Some(path) => drop(sources.files.remove(path)),
            None => {
                sources.shell = Default::default();
                sources.variables = Default::default();
            }
        }
        eprintln!(
            "warning: the home keeps at most {} of source files, and so no copy of {}",
            bytes(SOURCES_MAX_BYTES as u64),
            largest.as_deref().unwrap_or("the variables")
        );
    }
    sources
}
