//! The file that switches calendars and contacts on in the mail container.

use std::collections::BTreeMap;
use thermidor_model::spec::MailSpec;

pub fn calendar_files(settings: &MailSpec) -> BTreeMap<String, String> {
    settings.features.calendars.then(|| ("calendars".to_owned(), String::new())).into_iter().collect()
}
