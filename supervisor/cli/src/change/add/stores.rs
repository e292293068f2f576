//! The app stores that a home reads.

use super::new_service::Recipe;
use clap::ValueEnum;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use thermidor_api::CommandError;
use thermidor_api::store::StoreApp;
use thermidor_app_store::{DEFAULT_STORE, Store, StoreEntry, StoreError};
use thermidor_host::paths::Paths;
use thermidor_model::spec::nearest;

/// A list of app stores. Of two entries with one id, the entry of the earlier store counts.
pub struct Stores {
    addresses: Vec<String>,
    /// Where relative paths begin.
    base: PathBuf,
    cache: PathBuf,
}

impl Stores {
    pub fn new(paths: &Paths, addresses: Vec<String>, base: &Path) -> Self {
        Self { addresses, base: base.to_owned(), cache: paths.data.join("stores") }
    }

    /// Returns the stores that the text of a home.yaml names. `base` is the folder of that file.
    pub fn of_home(paths: &Paths, text: &str, base: &Path) -> Result<Self, CommandError> {
        let addresses = thermidor_yaml::stores_in(text).unwrap_or_else(|| vec![DEFAULT_STORE.to_owned()]);
        if addresses.is_empty() {
            return Err(CommandError::new("this home uses no app store")
                .with_hint("list one under `stores:` in home.yaml"));
        }
        Ok(Self::new(paths, addresses, base))
    }

    fn open_all(&self) -> impl Iterator<Item = Result<Store, StoreError>> {
        self.addresses.iter().map(|address| Store::open(address, &self.base, &self.cache))
    }

    /// The apps that have all these words in their names or summaries.
    pub fn search(&self, words: &str) -> Result<Vec<StoreApp>, CommandError> {
        let mut all = BTreeMap::new();
        for store in self.open_all() {
            for app in store?.apps()? {
                all.entry(app.id.clone()).or_insert(app);
            }
        }

        let words = words.to_lowercase();
        let fits = |app: &StoreApp| {
            let text = format!("{} {} {}", app.id, app.title, app.summary).to_lowercase();
            words.split_whitespace().all(|word| text.contains(word))
        };
        Ok(all.into_values().filter(fits).collect())
    }

    /// Returns the entry from the first store that has it. An error suggests a recipe or an app with a similar name.
    pub fn entry(&self, id: &str) -> Result<StoreEntry, CommandError> {
        let recipes = Recipe::value_variants().iter().filter_map(ValueEnum::to_possible_value);
        let mut known = Vec::from_iter(recipes.map(|it| it.get_name().to_owned()));
        let guess = |known: &[String]| {
            let known = || known.iter().map(String::as_str);
            known()
                .find(|name| name.starts_with(id))
                .or(nearest(id, known()))
                .map(|near| format!("did you mean `{near}`?"))
        };
        let mistyped = |error: CommandError, hint: String| CommandError { exit: 2, ..error.with_hint(hint) };

        for store in self.open_all() {
            let store = store.map_err(|error| match guess(&known) {
                Some(hint) => mistyped(error.into(), hint),
                None => error.into(),
            })?;
            if let Some(entry) = store.entry(id)? {
                return Ok(entry);
            }
        }

        known.extend(self.search("")?.into_iter().map(|app| app.id));
        let hint = guess(&known).unwrap_or_else(|| "`thermidor add --list` shows the apps".to_owned());
        Err(mistyped(CommandError::new(format!("no store has an app `{id}`; nothing was changed")), hint))
    }
}
