//! Why a form was not carried out, in its reader's language. The script puts that beside the field that it names.

use super::entry::without_https;
use super::locale::Locale;
use super::translations::Word;
use super::widgets::{icon, marked, sentence};
use maud::{Html, html};
use thermidor_api::CommandError;
use thermidor_model::page::LABEL_MAX;
use thermidor_model::refusal::{PageRefusal, SettingRefusal, TARGET_RANGE_C};
use thermidor_model::{ProblemCode, Refusal};

#[derive(Debug)]
pub enum FormError {
    /// The page has found the mistake itself. Without a `field` it concerns the whole form.
    Input { field: String, word: Word, values: Vec<String> },
    /// The home has refused it, or its command has failed after printing `output`.
    Home { error: Box<CommandError>, field: Option<String>, output: String },
}

impl FormError {
    pub(crate) fn input(field: &str, word: Word) -> Self {
        Self::input_with(field, word, &[])
    }

    pub(crate) fn input_with(field: &str, word: Word, values: &[&dyn std::fmt::Display]) -> Self {
        Self::Input {
            field: field.to_owned(),
            word,
            values: values.iter().map(ToString::to_string).collect(),
        }
    }
}

impl From<CommandError> for FormError {
    fn from(error: CommandError) -> Self {
        Self::Home { error: Box::new(error), field: None, output: String::new() }
    }
}

/// Renders a refusal. Only an admin reads the home's own sentences, which are English.
pub(super) fn explained(refused: &FormError, is_admin: bool, locale: &Locale) -> Html {
    let (error, field, output) = match refused {
        FormError::Input { field, word, values } => {
            let values = Vec::from_iter(values.iter().map(|value| value as &dyn std::fmt::Display));
            return framed(field, &locale.fill(*word, &values), html! {});
        }
        FormError::Home { error, field, output } => (error, field.as_deref(), output),
    };
    if let Some(message) = error.refusal.as_deref().and_then(|refusal| translated(refusal, field, locale)) {
        return message;
    }

    let problem = error.problem();
    let only = |word| framed("", locale.say(word), html! {});
    match problem.code {
        ProblemCode::NoQuorum => only(Word::NoChangesNow),
        ProblemCode::OutcomeUnknown => only(Word::MayHaveWorked),
        ProblemCode::NeedsTls => framed("", locale.say(Word::NotAllowed), without_https(locale)),
        ProblemCode::NotAllowed | ProblemCode::NoLogin => only(Word::NotAllowed),
        _ if is_admin => {
            let details = html! {
                div lang="en" {
                    p.lines { (marked(&problem.text)) }
                    @if let Some(hint) = problem.hint.as_deref().filter(|hint| !has_arguments_to_type(hint)) { p { (sentence(hint)) } }
                    @if !output.is_empty() { pre.lines tabindex="0" { (output) } }
                }
            };
            framed(error.field.as_deref().or(field).unwrap_or_default(), locale.say(Word::Refused), details)
        }
        ProblemCode::UnknownName => only(Word::NoLongerThere),
        ProblemCode::Stale => only(Word::TryAgain),
        _ => framed("", locale.say(Word::Refused), html! { p { (locale.say(Word::TellTheAdmin)) } }),
    }
}

/// Renders the refusals that the page has its own texts for. `field` is the field that the form's route has named.
fn translated(refusal: &Refusal, field: Option<&str>, locale: &Locale) -> Option<Html> {
    let at = |field, text: &str| Some(framed(field, text, html! {}));
    let range = |lowest, highest| {
        locale.fill(Word::ChooseBetween, &[&locale.degrees(lowest), &locale.degrees(highest)])
    };
    match refusal {
        Refusal::Setting(reason) => match **reason {
            SettingRefusal::ModeEndsInPast(_) => at("until", locale.say(Word::ChooseLaterDay)),
            SettingRefusal::TargetOutOfRange { .. } => {
                at("celsius", &range(TARGET_RANGE_C.0, TARGET_RANGE_C.1))
            }
            SettingRefusal::HomeModeHasNoEnd => at("until", locale.say(Word::HomeModeHasNoEnd)),
            SettingRefusal::MakesNoHeat(_) => at("", locale.say(Word::NoLongerThere)),
        },
        Refusal::Page(reason) => match &**reason {
            PageRefusal::NoLink => at("", locale.say(Word::DeadLink)),
            PageRefusal::NoLogin | PageRefusal::TankIsForAdmin(_) => at("", locale.say(Word::NotAllowed)),
            PageRefusal::TooMany => at("", locale.say(Word::TooManyLogins)),
            PageRefusal::BadName => at("person", &locale.fill(Word::BadName, &[&LABEL_MAX])),
            PageRefusal::OutOfFamilyRange { lowest, highest, .. } => {
                at(field.unwrap_or("celsius"), &range(*lowest, *highest))
            }
            PageRefusal::TooManyPeriods { most } => at("", &locale.fill(Word::TooManyPeriods, &[most])),
            PageRefusal::Busy { .. } => at("", locale.say(Word::TryLater)),
            PageRefusal::ScheduleHasChanged(room) => {
                let button = html! { .do { a.button href={ "/rooms/" (room) "/schedule" } { (locale.say(Word::LoadNewSchedule)) } } };
                Some(framed("", locale.say(Word::ScheduleHasChanged), button))
            }
        },
        _ => None,
    }
}

/// Whether a command that a hint marks has an option or a placeholder, for which the page has no field.
fn has_arguments_to_type(hint: &str) -> bool {
    let mut words = hint.split('`').skip(1).step_by(2).flat_map(str::split_whitespace);
    words.any(|word| word.starts_with('-') || word.chars().all(|letter| letter.is_ascii_uppercase()))
}

fn framed(field: &str, heading: &str, details: Html) -> Html {
    html! { .refusal role="alert" data-field=(field) { p { (icon("warn")) b { (heading) } } (details) } }
}

#[cfg(test)]
mod tests {
    use super::super::locale::Language;
    use super::*;
    use thermidor_api::page::action::in_field;
    use thermidor_model::heat::Mode;

    fn shown(error: impl Into<CommandError>, is_admin: bool) -> String {
        let locale = Locale { language: Language::French, zone: jiff::tz::TimeZone::UTC };
        explained(&error.into().into(), is_admin, &locale).into_string()
    }

    #[test]
    fn the_family_reads_no_sentence_of_the_home() {
        let past = shown(Refusal::from(SettingRefusal::ModeEndsInPast(Mode::Holiday)), false);
        assert!(past.contains("data-field=\"until\"") && past.contains("Choisissez un jour"), "{past}");
        for error in [CommandError::no_quorum("english"), CommandError::new("english").with_hint("english")] {
            assert!(!shown(error, false).to_lowercase().contains("english"));
        }
    }

    #[test]
    fn the_admin_reads_no_option_and_no_placeholder() {
        let with = |hint| shown(in_field("name", CommandError::new("it is taken").with_hint(hint)), true);
        assert!(with("choose another").contains("data-field=\"name\""));
        assert!(with("run `thermidor edit` on a radiator").contains("thermidor edit"));
        assert!(!with("choose another with `--name`").contains("--name"));
        assert!(!with("run `thermidor restore mail ACCOUNT`").contains("ACCOUNT"));
    }
}
