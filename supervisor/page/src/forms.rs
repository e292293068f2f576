//! What the page's forms do.

use crate::replies::{html, or_failure, status_of};
use crate::screens::{Language, editor, outcome};
use crate::visit::{Visit, Visited, fields, header, language_header};
use axum::extract::Extension;
use axum::http::header::{REFERER, SET_COOKIE};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Redirect, Response};
use serde_json::Value;
use thermidor_api::CommandError;
use thermidor_api::mail::people::{MailboxChange, MailboxForm, MailboxOutcome};
use thermidor_api::page::deed::{Deed, DeedReport};
use thermidor_api::page::{Act, HomeYaml, Invite, OwnMailbox, Right, View, WhoAmI, YamlDraft};
use thermidor_model::{Problem, ProblemCode};

/// The script sends this header, and shows the answer within the screen.
const IN_PLACE: &str = "x-in-place";

pub fn incomplete(why: impl std::fmt::Display) -> CommandError {
    Problem::new(ProblemCode::Usage, format!("the form is not filled in as it should be: {why}")).into()
}

/// The screen that a form was on.
fn back(visit: &Visit) -> String {
    let from = header(&visit.head, REFERER).and_then(|url| url.parse::<Uri>().ok());
    let screen = from.filter(|uri| crate::load::screen_at(uri).is_ok());
    screen.and_then(|uri| Some(uri.path_and_query()?.to_string())).unwrap_or_else(|| "/".to_owned())
}

pub async fn language(Extension(visit): Visited) -> Response {
    (
        [(SET_COOKIE, language_header(Language::preferred(&visit.field("language"))))],
        Redirect::to(&back(&visit)),
    )
        .into_response()
}

/// The field `deed` has a deed as JSON. The other fields replace those of its values that have their names.
fn deed_of(form: &[u8]) -> Result<Deed, CommandError> {
    let mut fields = fields(form);
    let mut deed: Value =
        serde_json::from_str(&fields.remove("deed").unwrap_or_default()).map_err(incomplete)?;
    for (name, typed) in fields {
        let (Some(value), typed) = (deed.get_mut(&name), typed.trim()) else { continue };
        *value = match value {
            Value::Number(_) => typed.replace(',', ".").parse::<f64>().map_err(incomplete)?.into(),
            _ if typed.is_empty() => Value::Null,
            _ => typed.into(),
        };
    }
    serde_json::from_value(deed).map_err(incomplete)
}

/// A deed that was refused before it was run has a report too.
pub async fn carry_out(visit: &Visit, deed: Deed) -> DeedReport {
    let command = deed.command();
    let refused = |error| DeedReport { command, output: String::new(), has_ended: true, error: Some(error) };
    visit.daemon.ask(Act { deed }).await.unwrap_or_else(refused)
}

pub async fn act(Extension(visit): Visited) -> Response {
    let is_in_place = visit.head.headers.contains_key(IN_PLACE);
    let done = async {
        let (viewer, deed) = (visit.daemon.ask(WhoAmI).await?, deed_of(&visit.body)?);
        let is_of_family = deed.needs() == Right::Heat;
        let report = carry_out(&visit, deed).await;
        let status = report.error.as_ref().map_or(StatusCode::OK, status_of);
        let said = outcome::of_deed(&report, is_of_family, &viewer, &visit.locale());
        Ok(match is_in_place {
            true => html(status, said),
            false if is_of_family && report.error.is_none() => Redirect::to(&back(&visit)).into_response(),
            false => html(status, outcome::page(said, &back(&visit), &visit.site(), &visit.locale())),
        })
    };
    match done.await {
        Err(error) if is_in_place => html(status_of(&error), outcome::of_error(&error, &visit.locale())),
        done => or_failure(&visit, async { done }).await,
    }
}

pub async fn show_editor(Extension(visit): Visited) -> Response {
    let shown = async {
        let (draft, view) = (visit.daemon.ask(HomeYaml).await?, visit.daemon.ask(View).await?);
        Ok(html(StatusCode::OK, editor::page(&view, &draft, None, &visit.locale())))
    };
    or_failure(&visit, shown).await
}

pub async fn edit(Extension(visit): Visited) -> Response {
    let done = async {
        let view = visit.daemon.ask(View).await?;
        view.viewer.ensure(Right::Manage)?;
        let draft = YamlDraft {
            revision: visit.field("revision").parse().map_err(incomplete)?,
            text: visit.field("text"),
        };
        // Only the text whose plan was shown is applied; any other gets its plan first.
        let apply = visit.field("apply") == editor::fingerprint(&draft);
        let report =
            carry_out(&visit, Deed::Edit { revision: draft.revision, text: draft.text.clone(), apply }).await;
        let status = report.error.as_ref().map_or(StatusCode::OK, status_of);
        Ok(html(status, editor::page(&view, &draft, Some((&report, apply)), &visit.locale())))
    };
    or_failure(&visit, done).await
}

pub async fn invite(Extension(visit): Visited) -> Response {
    let done = async {
        let person = visit.field("person").trim().to_owned();
        let made = visit.daemon.ask(Invite { person: person.clone() }).await?;
        let said = outcome::of_invitation(&person, &made, &visit.locale());
        Ok(html(StatusCode::OK, outcome::page(said, "/system", &visit.site(), &visit.locale())))
    };
    or_failure(&visit, done).await
}

pub async fn mailbox(Extension(visit): Visited) -> Response {
    let done = async {
        visit.daemon.ask(WhoAmI).await?.ensure(Right::Mail)?;
        let [login, password, label, new, again] =
            ["login", "password", "label", "new", "again"].map(|name| visit.field(name));
        let (service, locale) = (visit.field("service").parse().map_err(incomplete)?, visit.locale());
        let done = match new == again {
            true => {
                let change = if label.is_empty() {
                    MailboxChange::Password { new }
                } else {
                    MailboxChange::AppPassword { label }
                };
                let form = MailboxForm { service, client: visit.client, login, password, change };
                Some(visit.daemon.ask(OwnMailbox { form }).await?)
            }
            false => None,
        };
        let status = match done {
            Some(MailboxOutcome::Changed | MailboxOutcome::AppPassword(_)) => StatusCode::OK,
            Some(MailboxOutcome::Wrong) => StatusCode::FORBIDDEN,
            Some(MailboxOutcome::Paused { .. }) => StatusCode::TOO_MANY_REQUESTS,
            Some(MailboxOutcome::Failed) => StatusCode::SERVICE_UNAVAILABLE,
            Some(MailboxOutcome::Unfit(_)) | None => StatusCode::BAD_REQUEST,
        };
        Ok(html(
            status,
            outcome::page(outcome::of_mailbox(done.as_ref(), &locale), "/mail", &visit.site(), &locale),
        ))
    };
    or_failure(&visit, done).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forms_fields_fill_its_deed_in() {
        let template = r#"deed={"do":"target","radiator":"salon","celsius":20.0,"until":null}"#;
        let command =
            |fields: &str| deed_of(format!("{template}&{fields}").as_bytes()).map(|deed| deed.command());
        assert_eq!(command("celsius=20,5&until=2h").unwrap(), "thermidor target salon 20.5 --until 2h");
        assert_eq!(command("until=&other=1").unwrap(), "thermidor target salon 20");
        for wrong in ["celsius=warm", "celsius=NaN", "radiator=--help"] {
            assert_eq!(status_of(&command(wrong).unwrap_err()), StatusCode::BAD_REQUEST, "{wrong}");
        }
    }
}
