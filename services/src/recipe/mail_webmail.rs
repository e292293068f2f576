//! The file that switches webmail on in the mail container.

use std::collections::BTreeMap;
use thermidor_model::spec::MailSpec;

pub fn webmail_files(settings: &MailSpec) -> BTreeMap<String, String> {
    settings.features.webmail.then(|| ("webmail".to_owned(), String::new())).into_iter().collect()
}
