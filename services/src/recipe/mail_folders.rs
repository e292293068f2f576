//! The file of `services/mail/features/folders.sh`.

use thermidor_model::spec::MailSpec;

pub fn dots_in_folders_file(settings: &MailSpec) -> Option<(String, String)> {
    settings.features.dots_in_folders.then(|| ("dots-in-folders".to_owned(), String::new()))
}
