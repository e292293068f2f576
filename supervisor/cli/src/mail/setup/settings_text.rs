//! The settings of a mail service in the text of home.yaml. Keys are only added: one that is there is a person's choice.

use crate::change::add::home_file::{unsafe_form, warn_of_kept_key};
use crate::change::apply;
use clap::ValueEnum;
use std::path::Path;
use thermidor_api::CommandError;
use thermidor_model::ServiceName;
use thermidor_model::spec::HomeSpec;
use thermidor_yaml::NewKey;

/// What `mail setup` switches on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum MailSwitch {
    /// A certificate from Let's Encrypt.
    Certificate,
    /// Signatures on outgoing mail.
    Dkim,
    /// The spam filter.
    SpamFilter,
    /// Filters that people manage in their mail programs.
    Sieve,
    /// Pages with which mail programs set themselves up.
    Pages,
    /// Calendars and contacts.
    Calendars,
    /// Security updates without a command.
    AutoUpdate,
}

impl MailSwitch {
    /// Returns the switch's key for home.yaml. A switch that is off is written too, so that a later run leaves it off.
    pub fn key(self, is_on: bool) -> NewKey {
        let (key, comment) = match self {
            Self::Certificate => ("certificate", "acme: by Let's Encrypt; home: by this home"),
            Self::Dkim => ("dkim", "signs what is sent"),
            Self::SpamFilter => ("spam_filter", "learns from the folder Junk"),
            Self::Sieve => ("sieve", "filters and vacation, on port 4190"),
            Self::Pages => ("pages", "mail programs set themselves up"),
            Self::Calendars => ("calendars", "and contacts"),
            Self::AutoUpdate => ("auto_update", "Debian's security updates"),
        };
        let value = match (self, is_on) {
            (Self::Certificate, true) => "acme".to_owned(),
            (Self::Certificate, false) => "home".to_owned(),
            _ => is_on.to_string(),
        };
        NewKey { key: key.into(), value, comment }
    }
}

pub struct SettingsText<'a> {
    file: &'a Path,
    service: &'a ServiceName,
    /// The whole file.
    pub text: String,
}

impl<'a> SettingsText<'a> {
    pub fn of(file: &'a Path, service: &'a ServiceName, text: String) -> Self {
        Self { file, service, text }
    }

    pub fn has(&self, key: &str) -> bool {
        thermidor_yaml::written_keys(&self.text, &["services", self.service.as_str(), "settings"])
            .contains(key)
    }

    /// Warns if the file already has a key that a flag would set.
    pub fn warn_if_kept(&self, key: &str) {
        if self.has(key) {
            warn_of_kept_key(self.file, key);
        }
    }

    /// Adds those of the keys that are missing. Returns what the file then declares.
    pub fn add(&mut self, mut keys: Vec<NewKey>) -> Result<HomeSpec, CommandError> {
        keys.retain(|new| !self.has(&new.key));
        let service = self.service;
        let lines = keys.iter().map(NewKey::line).collect::<Vec<_>>().join("\n");
        let hint = format!("add these lines to the `settings:` of {service}, and run this again:\n\n{lines}");
        self.text = thermidor_yaml::with_keys(&self.text, &["services", service.as_str(), "settings"], &keys)
            .ok_or_else(|| unsafe_form(self.file, hint))?;

        let (spec, _) = apply::validate(self.file, &self.text).map_err(|refused| {
            refused.with_hint(
                "these are errors of the file with the new lines. Check your answers; `--without certificate,pages,calendars` \
                 needs no web server",
            )
        })?;
        Ok(spec)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::spec::RecipeSpec;

    #[test]
    fn only_missing_keys_are_added_and_a_second_run_adds_nothing() {
        let head = "home: maison\nradiators: { salon: { heats: room, power: 250 } }\nvolumes: { post: }\nservices:\n  \
                    post:\n    recipe: mail\n    settings:\n      domain: example.org\n      spam_filter: false # slow\n";
        let tail = "    volumes: [ post ]\n";
        let folder = tempfile::tempdir().unwrap();
        let service = ServiceName::new("post").unwrap();
        let file = folder.path().join("home.yaml");
        let run = |text: String, off: Option<MailSwitch>| {
            let mut settings = SettingsText::of(&file, &service, text);
            let keys = MailSwitch::value_variants().iter().map(|switch| switch.key(Some(*switch) != off));
            let spec = settings.add(keys.collect()).unwrap();
            let Some(RecipeSpec::Mail(mail)) = spec.services[&service].recipe.clone() else {
                panic!("{spec:?}")
            };
            (settings.text, mail.features)
        };

        let (text, features) = run(format!("{head}{tail}"), Some(MailSwitch::Certificate));
        assert!(text.starts_with(head) && text.ends_with(tail), "{text}");
        assert!(
            features.dkim
                && features.sieve
                && features.pages
                && features.calendars
                && !features.auto_update_off
        );
        assert!(!features.spam_filter && !features.acme);
        assert_eq!(run(text.clone(), None), (text, features));
    }
}
