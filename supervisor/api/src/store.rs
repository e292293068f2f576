//! What an app store offers, and what a person chooses from it. The command line and the web page share these.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A line in the list of a store's apps.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreApp {
    pub id: String,
    pub title: String,
    pub summary: String,
}

/// The first apps that a search has found.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreListing {
    pub apps: Vec<StoreApp>,
    pub total: usize,
}

/// An entry of a store, with what it asks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreOffer {
    pub app: StoreApp,
    pub store: String,
    pub version: String,
    /// A hash of the entry's files.
    pub fingerprint: String,
    /// Whether the app has web pages.
    pub has_site: bool,
    /// Whether it mounts a media folder.
    pub has_media: bool,
    /// The names of the home's shared folders. Only the page is given them.
    pub shared_folders: Vec<String>,
    pub questions: Vec<StoreQuestion>,
}

impl StoreOffer {
    /// Joins the title and the version, which an entry may lack.
    pub fn title_and_version(&self) -> String {
        format!("{} {}", self.app.title, self.version).trim_end().to_owned()
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreQuestion {
    pub variable: String,
    pub label: String,
    pub hint: String,
    pub default: String,
    pub is_required: bool,
    pub is_secret: bool,
    /// Each possible value with its label. If it is empty, any text is allowed.
    pub choices: Vec<(String, String)>,
}

/// What the page's form says. An empty text means the default.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AppOrder {
    pub id: String,
    /// The fingerprint of the offer that was shown.
    pub fingerprint: String,
    pub name: String,
    pub web: String,
    /// The name of the shared folder with its media.
    pub media: String,
    /// The person's answers, by variable.
    pub answers: BTreeMap<String, String>,
}

/// Omits the answers, which may be passwords.
impl std::fmt::Debug for AppOrder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AppOrder").field("id", &self.id).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_version_leaves_no_gap() {
        let app = StoreApp { title: "Game".into(), ..StoreApp::default() };
        let offer = StoreOffer { app, ..StoreOffer::default() };
        assert_eq!(offer.title_and_version(), "Game");
        assert_eq!(StoreOffer { version: "2".into(), ..offer }.title_and_version(), "Game 2");
    }
}
