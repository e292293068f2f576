//! The handlers for the forms of the home's web page.

use crate::input::{self, incomplete};
use crate::replies::{html, or_failure};
use crate::screens::refusal::FormError;
use crate::screens::{Language, Word, editor, outcome};
use crate::visit::{Visit, Visited, fields, header, language_header};
use axum::extract::Extension;
use axum::http::header::{REFERER, SET_COOKIE};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Redirect, Response};
use thermidor_api::mail::people::{MailboxChange, MailboxForm, MailboxOutcome};
use thermidor_api::page::action::{ActionReport, PageAction};
use thermidor_api::page::{Act, HomeYaml, Invite, Mailboxes, OwnMailbox, Right, View, WhoAmI, YamlDraft};
use thermidor_model::ServiceName;

/// The page's script sends this header if it will show the response within the current screen.
const IN_PLACE: &str = "x-in-place";

/// Returns the address of the screen that a form was on.
fn referring_screen(visit: &Visit) -> String {
    let from = header(&visit.head, REFERER).and_then(|url| url.parse::<Uri>().ok());
    let screen = from.filter(|uri| crate::load::screen_at(uri).is_ok());
    screen.and_then(|uri| Some(uri.path_and_query()?.to_string())).unwrap_or_else(|| "/".to_owned())
}

pub async fn language(Extension(visit): Visited) -> Response {
    let cookie = language_header(Language::preferred(&visit.field("language")));
    ([(SET_COOKIE, cookie)], Redirect::to(&referring_screen(&visit))).into_response()
}

/// Returns the field that an action's refusal is about, unless the refusal names another.
fn main_field(action: &PageAction) -> Option<&'static str> {
    Some(match action {
        PageAction::AddMailAccount { .. } => "account",
        PageAction::AddBackup { .. } => "place",
        PageAction::SetNtfy { .. } => "url",
        PageAction::Restore { .. } => "path",
        PageAction::Edit { .. } => "text",
        _ => return None,
    })
}

/// Has the daemon carry out an action. If the report holds an error, that is returned instead.
pub async fn carry_out(visit: &Visit, action: PageAction) -> Result<ActionReport, FormError> {
    let field = main_field(&action).map(str::to_owned);
    let mut report = visit.daemon.request(Act { action }).await?;
    match report.error.take() {
        Some(error) => Err(FormError::Home { error: Box::new(error), field, output: report.output }),
        None => Ok(report),
    }
}

/// Carries out the action of a form. The outcome is shown within the screen if the script has asked for that.
/// Otherwise a change of the heating leads back to its screen, and any other action gets a page with its outcome.
pub async fn act(Extension(visit): Visited) -> Response {
    let response = async {
        let view = visit.daemon.request(View).await?;
        let locale = visit.locale();
        let action = input::action_of(&visit.body)?;
        view.viewer.ensure(action.needs())?;
        let is_of_family = action.needs() == Right::Heat;

        let message = match input::checked(action, &view, &locale)? {
            Some(action) => outcome::of_action(&carry_out(&visit, action).await?, is_of_family, &view.viewer),
            None => maud::html! {},
        };

        Ok(if visit.head.headers.contains_key(IN_PLACE) {
            html(StatusCode::OK, message)
        } else if is_of_family {
            Redirect::to(&referring_screen(&visit)).into_response()
        } else {
            html(StatusCode::OK, outcome::page(message, &referring_screen(&visit), &visit.site(), &locale))
        })
    };
    or_failure(&visit, response).await
}

pub async fn show_editor(Extension(visit): Visited) -> Response {
    let response = async {
        let draft = visit.daemon.request(HomeYaml).await?;
        let view = visit.daemon.request(View).await?;
        Ok(html(StatusCode::OK, editor::page(&view, &draft, None, &visit.locale())))
    };
    or_failure(&visit, response).await
}

pub async fn edit(Extension(visit): Visited) -> Response {
    let response = async {
        let view = visit.daemon.request(View).await?;
        view.viewer.ensure(Right::Manage)?;
        let draft = YamlDraft {
            revision: visit.field("revision").parse().map_err(incomplete)?,
            text: visit.field("text"),
        };

        // Only the text whose plan was shown is applied; any other gets its plan first.
        let apply = visit.field("apply") == editor::fingerprint(&draft);
        let report =
            carry_out(&visit, PageAction::Edit { revision: draft.revision, text: draft.text.clone(), apply })
                .await?;

        Ok(html(StatusCode::OK, editor::page(&view, &draft, Some((&report, apply)), &visit.locale())))
    };
    or_failure(&visit, response).await
}

pub async fn invite(Extension(visit): Visited) -> Response {
    let response = async {
        let person = visit.field("person").trim().to_owned();
        let invitation = visit.daemon.request(Invite { person: person.clone() }).await?;
        let message = outcome::of_invitation(&person, &invitation, &visit.locale());
        Ok(html(StatusCode::OK, outcome::page(message, "/system", &visit.site(), &visit.locale())))
    };
    or_failure(&visit, response).await
}

pub async fn mailbox(Extension(visit): Visited) -> Response {
    let response = async {
        visit.daemon.request(WhoAmI).await?.ensure(Right::Mail)?;
        let service = visit.field("service").parse().map_err(incomplete)?;
        let login = visit.field("login");
        let change = mailbox_change(&visit, &service, &login).await?;
        let unfit = match change {
            MailboxChange::Password { .. } => FormError::input("new", Word::ChooseAnotherPassword),
            MailboxChange::AppPassword { .. } => FormError::input("label", Word::ChooseAnotherName),
        };

        let locale = visit.locale();
        let form =
            MailboxForm { service, client: visit.client, login, password: visit.field("password"), change };

        let message = match visit.daemon.request(OwnMailbox { form }).await? {
            MailboxOutcome::Changed => outcome::of_new_password(&locale),
            MailboxOutcome::AppPassword(password) => outcome::of_app_password(&password, &locale),
            MailboxOutcome::Wrong => return Err(FormError::input("password", Word::WrongPassword)),
            MailboxOutcome::Paused { seconds } => {
                return Err(FormError::input_with("password", Word::TooManyTries, &[&seconds]));
            }
            MailboxOutcome::Unfit(_) => return Err(unfit),
            MailboxOutcome::Failed => return Err(FormError::input("", Word::TryLater)),
        };
        Ok(html(StatusCode::OK, outcome::page(message, "/mail", &visit.site(), &locale)))
    };
    or_failure(&visit, response).await
}

/// Reads what a form asks for: an app password if it has the field `label`, and otherwise a new password.
async fn mailbox_change(
    visit: &Visit,
    service: &ServiceName,
    login: &str,
) -> Result<MailboxChange, FormError> {
    let Some(label) = fields(&visit.body).remove("label") else {
        let new = visit.field("new");
        input::check_password("new", &new)?;
        if new != visit.field("again") {
            return Err(FormError::input("again", Word::PasswordsDiffer));
        }
        return Ok(MailboxChange::Password { new });
    };

    let mailboxes = visit.daemon.request(Mailboxes).await?;
    let own = mailboxes.into_iter().find(|mailbox| {
        mailbox.service == *service && mailbox.own.as_ref().is_some_and(|own| own.address == login)
    });
    let label = label.trim().to_owned();
    input::check_device_name(&label, &own.map(|own| own.app_passwords).unwrap_or_default())?;
    Ok(MailboxChange::AppPassword { label })
}
