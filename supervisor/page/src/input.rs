//! Reads and checks what was typed. What would do nothing, or what the home would refuse in English, is refused here.

use crate::screens::refusal::FormError;
use crate::screens::{Locale, Word, why_no_target};
use crate::visit::fields;
use serde_json::Value;
use thermidor_api::CommandError;
use thermidor_api::page::action::PageAction;
use thermidor_api::page::view::HomeView;
use thermidor_model::mail::people::{APP_PASSWORDS_MAX, PASSWORD_MIN, is_guessable};
use thermidor_model::{Problem, ProblemCode};

/// The most characters in the name of a device with an app password.
pub const DEVICE_NAME_MAX: usize = 40;

/// A tap does not keep a target's end if that is nearer than this.
const END_MIN_MS: u64 = 120_000;

/// Returns the error for a request that no form of the page sends.
pub fn incomplete(reason: impl std::fmt::Display) -> CommandError {
    Problem::new(ProblemCode::Usage, format!("the form is not filled in as it should be: {reason}")).into()
}

pub fn number(field: &str, typed: &str) -> Result<f64, FormError> {
    let number = typed.trim().replace(',', ".").parse::<f64>().ok().filter(|number| number.is_finite());
    number.ok_or_else(|| FormError::input(field, Word::NoNumber))
}

/// Reads a form's action. The field `deed` holds it as JSON, and each other field replaces its value of the same name.
pub fn action_of(form: &[u8]) -> Result<PageAction, FormError> {
    let mut fields = fields(form);
    let mut action: Value =
        serde_json::from_str(&fields.remove("deed").unwrap_or_default()).map_err(incomplete)?;

    for (name, typed) in fields {
        let Some(value) = action.get_mut(&name) else { continue };
        let typed = if name == "password" { &typed } else { typed.trim() };
        *value = match value {
            Value::Number(_) => number(&name, typed)?.into(),
            Value::Null if typed.is_empty() => Value::Null,
            _ if typed.is_empty() => return Err(FormError::input(&name, Word::FillThisIn)),
            _ => typed.into(),
        };
    }
    Ok(serde_json::from_value(action).map_err(incomplete)?)
}

/// Checks an action, and completes it as its form means it. Returns `None` if it would change nothing.
pub fn checked(
    mut action: PageAction,
    view: &HomeView,
    locale: &Locale,
) -> Result<Option<PageAction>, FormError> {
    match &mut action {
        PageAction::Target { radiator, until, .. } => {
            let line = view.status.radiators.iter().find(|line| line.name == radiator.as_str());
            if let Some(word) = line.and_then(|line| why_no_target(view, line)) {
                return Err(FormError::input("celsius", word));
            }

            // A tap changes the temperature, and not the duration that somebody has chosen.
            let end_ms =
                line.and_then(|line| line.target_until_ms).filter(|ms| *ms >= view.now_ms + END_MIN_MS);
            if until.is_none() {
                *until = end_ms.map(|ms| locale.local(ms).strftime("%Y-%m-%d %H:%M").to_string());
            }
        }
        // Choosing the present mode again must not remove its end.
        PageAction::SetMode { mode, until: None }
            if view.status.mode.is_some_and(|set| set.mode == *mode && set.until_ms.is_some()) =>
        {
            return Ok(None);
        }
        PageAction::SetMode { until: Some(day), .. } => {
            let today = locale.local(view.now_ms).date();
            if !day.parse::<jiff::civil::Date>().is_ok_and(|day| day > today) {
                return Err(FormError::input("until", Word::ChooseLaterDay));
            }

            let latest = today.saturating_add(jiff::Span::new().years(2));
            if day.parse::<jiff::civil::Date>().is_ok_and(|day| day > latest) {
                return Err(FormError::input("until", Word::ChooseEarlierDay));
            }
        }
        PageAction::AddMailAccount { password, .. } => check_password("password", password)?,
        _ => {}
    }
    Ok(Some(action))
}

pub fn check_password(field: &str, password: &str) -> Result<(), FormError> {
    if password.chars().count() < PASSWORD_MIN {
        return Err(FormError::input_with(field, Word::PasswordTooShort, &[&PASSWORD_MIN]));
    }
    if password.contains(char::is_control) {
        return Err(FormError::input(field, Word::OnlyOneLine));
    }
    if is_guessable(password) {
        return Err(FormError::input(field, Word::PasswordGuessable));
    }
    Ok(())
}

/// Checks the name for a new app password. `taken` are the names of the account's app passwords, as far as the viewer
/// may know them.
pub fn check_device_name(name: &str, taken: &[String]) -> Result<(), FormError> {
    let word = if name.is_empty() {
        Word::FillThisIn
    } else if name.contains(char::is_control) {
        Word::OnlyOneLine
    } else if name.chars().count() > DEVICE_NAME_MAX {
        return Err(FormError::input_with("label", Word::NameTooLong, &[&DEVICE_NAME_MAX]));
    } else if taken.iter().any(|other| other == name) {
        Word::DeviceNameTaken
    } else if taken.len() >= APP_PASSWORDS_MAX {
        Word::TooManyAppPasswords
    } else {
        return Ok(());
    };
    Err(FormError::input("label", word))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::screens::Language;
    use thermidor_api::page::Viewer;
    use thermidor_api::status::HomeStatus;
    use thermidor_model::heat::{Mode, ModeOverride};
    use thermidor_model::page::PageRole;

    const TARGET: &str = r#"deed={"do":"target","radiator":"salon","celsius":20.0,"until":null}"#;
    const MODE: &str = r#"deed={"do":"set-mode","mode":"holiday","until":null}"#;
    const ACCOUNT: &str = r#"deed={"do":"add-mail-account","service":"mail","account":"","password":""}"#;

    /// Submits a form at the start of 1970. Returns its command, or the field and the word of its refusal.
    fn submit(
        form: &str,
        fields: &str,
        change: fn(&mut HomeStatus),
    ) -> Result<Option<String>, (String, Word)> {
        let state = thermidor_model::testing::home_of(1);
        let mut status = HomeStatus::of(&state, None);
        change(&mut status);
        let viewer = Viewer { person: "marie".into(), role: PageRole::Family, is_secure: false };
        let view = HomeView::of(&state, status, viewer, "salon".into(), 0);
        let locale = Locale { language: Language::French, zone: jiff::tz::TimeZone::UTC };

        match action_of(format!("{form}&{fields}").as_bytes())
            .and_then(|action| checked(action, &view, &locale))
        {
            Ok(action) => Ok(action.map(|action| action.command())),
            Err(FormError::Input { field, word, .. }) => Err((field, word)),
            Err(FormError::Home { error, .. }) => panic!("{error}"),
        }
    }

    fn on_holiday(status: &mut HomeStatus) {
        status.mode = Some(ModeOverride { mode: Mode::Holiday, until_ms: Some(1 << 30) });
    }

    #[test]
    fn a_forms_fields_fill_its_action_in() {
        let command = |fields| submit(TARGET, fields, |_| {}).unwrap().unwrap();
        assert_eq!(command("celsius=20,5&until=2h"), "thermidor target salon 20.5 --until 2h");
        assert_eq!(command("until=&other=1"), "thermidor target salon 20");
        assert!(action_of(format!("{TARGET}&radiator=--help").as_bytes()).is_err());

        let action = action_of(format!("{ACCOUNT}&account=lea+&password=+ends+with+").as_bytes());
        assert!(
            matches!(action, Ok(PageAction::AddMailAccount { account, password, .. }) if account == "lea" && password == " ends with ")
        );
    }

    #[test]
    fn a_tap_keeps_the_end_that_was_chosen() {
        let tap = submit(TARGET, "", |status| status.radiators[0].target_until_ms = Some(8 * 3_600_000));
        assert!(tap.unwrap().unwrap().contains("1970-01-01 08:00"));
        assert_eq!(submit(MODE, "", on_holiday), Ok(None));
    }

    #[test]
    fn input_that_would_do_nothing_is_refused_at_its_field() {
        for (form, fields, field, word) in [
            (TARGET, "celsius=warm", "celsius", Word::NoNumber),
            (TARGET, "celsius=NaN", "celsius", Word::NoNumber),
            (MODE, "until=1970-01-01", "until", Word::ChooseLaterDay),
            (MODE, "until=9999-01-01", "until", Word::ChooseEarlierDay),
            (ACCOUNT, "account=++", "account", Word::FillThisIn),
            (ACCOUNT, "account=lea&password=short", "password", Word::PasswordTooShort),
        ] {
            assert_eq!(submit(form, fields, |_| {}), Err((field.to_owned(), word)));
        }
        assert_eq!(submit(TARGET, "", on_holiday), Err(("celsius".to_owned(), Word::ModeComesFirst)));
    }
}
