//! What each form does, and the page that answers it.

use super::pauses::LoginPauses;
use super::request::PostedForm;
use crate::daemon_parts::MailParts;
use crate::people::{PasswordRefusal, change_own_password, new_own_app_password, tell_of_deed};
use hyper::header::{CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, HeaderValue};
use hyper::{Response, StatusCode};
use parking_lot::Mutex;
use std::time::{Duration, Instant};
use thermidor_services::recipe::mail_pages::{escaped_html, framed};
use tracing::{info, warn};

/// A wrong login is answered this long after it began, so that the time does not tell whether the account exists.
const WRONG_TAKES: Duration = Duration::from_secs(1);

const REFUSED: &str = "Nothing was changed";

pub(super) struct AnswerPage {
    status: StatusCode,
    title: &'static str,
    text: String,
    /// Shown large, to be copied.
    password: Option<String>,
}

impl AnswerPage {
    pub fn new(status: StatusCode, title: &'static str, text: impl Into<String>) -> Self {
        Self { status, title, text: text.into(), password: None }
    }

    pub fn bad_request() -> Self {
        Self::new(StatusCode::BAD_REQUEST, REFUSED, "This form was not sent from its own page.")
    }

    pub fn to_http(&self) -> Response<String> {
        let password = self
            .password
            .as_deref()
            .map_or_else(String::new, |password| format!("<p><code>{}</code>", escaped_html(password)));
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

pub(super) async fn answer(parts: &MailParts, pauses: &Mutex<LoginPauses>, form: &PostedForm) -> AnswerPage {
    let state = parts.node.state().borrow();
    let found = state.mail_services().find(|(_, mail)| mail.features.pages && mail.hostname == form.host);
    let Some((service, settings)) = found else { return AnswerPage::bad_request() };
    let is_change = match form.path.as_str() {
        "/password" => true,
        "/app-password" => false,
        _ => return AnswerPage::bad_request(),
    };
    if form.field("new") != form.field("again") {
        return AnswerPage::new(StatusCode::BAD_REQUEST, REFUSED, "The two new passwords differ.");
    }
    let (client, began) = (form.client, Instant::now());
    let allowed = pauses.lock().begin(client, began);
    if let Err(left) = allowed {
        let text = format!(
            "Too many wrong passwords came from your address. Try again in {} seconds.",
            left.as_secs() + 1
        );
        return AnswerPage::new(StatusCode::TOO_MANY_REQUESTS, REFUSED, text);
    }
    let login = form.field("account").trim().to_ascii_lowercase();
    let (account, password) = (settings.account_in(&login).unwrap_or_default(), form.field("password"));
    let done = if is_change {
        change_own_password(parts, service, account, password, form.field("new")).await.map(|()| None)
    } else {
        new_own_app_password(parts, service, account, password, form.field("label")).await.map(Some)
    };
    if done != Err(PasswordRefusal::Wrong) {
        pauses.lock().was_not_wrong(client);
    }
    if done.is_ok() {
        let deed = match is_change {
            true => "changed the password".to_owned(),
            false => format!("made the app password `{}`", form.field("label").trim()),
        };
        let (parts, service, address) =
            (parts.clone(), service.clone(), format!("{account}@{}", settings.domain));
        // The answer must not wait for a mail server that is moving.
        tokio::spawn(async move { tell_of_deed(&parts, &service, address, client, deed).await });
    }
    match done {
        Ok(None) => {
            info!(%service, account, %client, "the password was changed on the page");
            let text = "It holds in a few seconds. Your mail programs are then logged out, and your app passwords are deleted: \
                        enter the new password on each device, or get new app passwords.";
            AnswerPage::new(StatusCode::OK, "Your password is changed", text)
        }
        Ok(password) => {
            info!(%service, account, %client, "an app password was made on the page");
            let text = "Enter it on the device in place of your password. It is shown only now, and holds until your \
                        password is changed. You and whoever runs this server get a message about it.";
            AnswerPage { password, ..AnswerPage::new(StatusCode::OK, "Your app password", text) }
        }
        Err(PasswordRefusal::Wrong) => {
            info!(%service, %client, "a wrong login on the page");
            tokio::time::sleep(WRONG_TAKES.saturating_sub(began.elapsed())).await;
            let text = "The address or the password is wrong. An app password does not work here.";
            AnswerPage::new(StatusCode::FORBIDDEN, REFUSED, text)
        }
        Err(PasswordRefusal::Unfit(why)) => {
            AnswerPage::new(StatusCode::BAD_REQUEST, "That did not work", why)
        }
        Err(PasswordRefusal::Failed(why)) => {
            warn!(%service, "can't carry out a form of the page: {why}");
            AnswerPage::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "That did not work",
                "Try again in a few minutes.",
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_person_has_typed_stays_text() {
        let answer = AnswerPage::new(StatusCode::BAD_REQUEST, REFUSED, "`<script>` is no näme").to_http();
        let page = answer.body();
        assert_eq!(answer.headers()[CONTENT_LENGTH], page.len().to_string());
        assert!(page.contains("`&lt;script&gt;` is no näme") && !page.contains("<script"), "{page}");
    }
}
