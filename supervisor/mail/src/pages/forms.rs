//! What each form does, and the page that answers it.

use super::request::PostedForm;
use crate::daemon_parts::MailParts;
use crate::own_mailbox::change_own_mailbox;
use hyper::header::{CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, HeaderValue};
use hyper::{Response, StatusCode};
use thermidor_api::mail::people::{MailboxChange, MailboxForm, MailboxOutcome};
use thermidor_services::recipe::mail_pages::{escaped_html, framed};

const REFUSED_TITLE: &str = "Nothing was changed";

/// The page that a person sees after sending a form.
pub(super) struct ResponsePage {
    status: StatusCode,
    title: &'static str,
    text: String,
    /// A new app password, which is shown large so that it can be copied.
    password: Option<String>,
}

impl ResponsePage {
    pub fn new(status: StatusCode, title: &'static str, text: impl Into<String>) -> Self {
        Self { status, title, text: text.into(), password: None }
    }

    pub fn bad_request() -> Self {
        Self::new(StatusCode::BAD_REQUEST, REFUSED_TITLE, "This form was not sent from its own page.")
    }

    pub fn to_http(&self) -> Response<String> {
        let password = match &self.password {
            Some(password) => format!("<p><code>{}</code>", escaped_html(password)),
            None => String::new(),
        };
        let body =
            format!("<section><p>{}{password}<p><a href=\"/\">Back</a></section>", escaped_html(&self.text));
        let page = framed(self.title, &body);

        let length = page.len();
        let mut response = Response::new(page);
        *response.status_mut() = self.status;
        response.headers_mut().extend([
            (CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8")),
            (CONTENT_LENGTH, length.into()),
            (CONNECTION, HeaderValue::from_static("close")),
        ]);
        response
    }
}

pub(super) async fn handle(parts: &MailParts, form: &PostedForm) -> ResponsePage {
    let state = parts.node.state().borrow();
    let addressed = state.mail_services().find(|(_, mail)| mail.features.pages && mail.hostname == form.host);
    let Some((service, _)) = addressed else { return ResponsePage::bad_request() };

    let change = match form.path.as_str() {
        "/password" => MailboxChange::Password { new: form.field("new").to_owned() },
        "/app-password" => MailboxChange::AppPassword { label: form.field("label").to_owned() },
        _ => return ResponsePage::bad_request(),
    };
    if form.field("new") != form.field("again") {
        return ResponsePage::new(StatusCode::BAD_REQUEST, REFUSED_TITLE, "The two new passwords differ.");
    }

    let login = form.field("account").to_owned();
    let password = form.field("password").to_owned();
    let form = MailboxForm { service: service.clone(), client: form.client, login, password, change };
    outcome_page(change_own_mailbox(parts, form).await)
}

fn outcome_page(outcome: MailboxOutcome) -> ResponsePage {
    match outcome {
        MailboxOutcome::Changed => {
            let text = "It holds in a few seconds. Your mail programs are then logged out, and your app passwords are deleted: \
                        enter the new password on each device, or get new app passwords.";
            ResponsePage::new(StatusCode::OK, "Your password is changed", text)
        }
        MailboxOutcome::AppPassword(password) => {
            let text = "Enter it on the device in place of your password. It is shown only now, and holds until your \
                        password is changed. You and whoever runs this server get a message about it.";
            ResponsePage {
                password: Some(password),
                ..ResponsePage::new(StatusCode::OK, "Your app password", text)
            }
        }
        MailboxOutcome::Wrong => {
            let text = "The address or the password is wrong. An app password does not work here.";
            ResponsePage::new(StatusCode::FORBIDDEN, REFUSED_TITLE, text)
        }
        MailboxOutcome::Paused { seconds } => {
            let text =
                format!("Too many wrong passwords came from your address. Try again in {seconds} seconds.");
            ResponsePage::new(StatusCode::TOO_MANY_REQUESTS, REFUSED_TITLE, text)
        }
        MailboxOutcome::Unfit(reason) => {
            ResponsePage::new(StatusCode::BAD_REQUEST, "That did not work", reason)
        }
        MailboxOutcome::Failed => ResponsePage::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "That did not work",
            "Try again in a few minutes.",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_person_has_typed_stays_text() {
        let answer =
            ResponsePage::new(StatusCode::BAD_REQUEST, REFUSED_TITLE, "`<script>` is no näme").to_http();
        let page = answer.body();
        assert_eq!(answer.headers()[CONTENT_LENGTH], page.len().to_string());
        assert!(page.contains("`&lt;script&gt;` is no näme") && !page.contains("<script"), "{page}");
    }
}
