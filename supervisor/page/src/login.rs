//! How a browser gets its login, and gets it back.
//!
//! Apps share the page's addresses, and a browser sends a cookie to every port of a host. So no cookie opens anything
//! here. The script keeps the token in `localStorage`, which belongs to one port, and sends it as a bearer token.
//!
//! Safari empties that storage after a week without a tap. A spare copy is therefore in a cookie for a secret path,
//! which the daemon reveals to no address that an app may have.

use crate::replies::{failure, html, json_error, or_failure};
use crate::screens::entry;
use crate::visit::{Visit, Visited, bearer, cookie, header};
use axum::extract::{Extension, Path};
use axum::http::StatusCode;
use axum::http::header::{SET_COOKIE, USER_AGENT};
use axum::response::{AppendHeaders, IntoResponse, Redirect, Response};
use thermidor_api::CommandError;
use thermidor_api::page::{ExchangeCookie, LogOut, PeekLink, SparePath, UseLink, WhoAmI, no_login};
use thermidor_model::Refusal;
use thermidor_model::page::{LOGIN_IDLE_TIMEOUT_MS, is_device_token};
use thermidor_model::refusal::PageRefusal;

/// The header in which the script is given a token.
const TOKEN_HEADER: &str = "x-login";

/// A browser sends a cookie with `__Secure-` only over TLS, and lets no plain page set it.
fn spare_name(is_secure: bool) -> &'static str {
    if is_secure { "__Secure-thermidor-spare" } else { "thermidor-spare" }
}

/// Returns the name of the cookie for all paths, in which a browser may still have its login.
fn exposed_name(is_secure: bool) -> &'static str {
    if is_secure { "__Host-thermidor" } else { "thermidor" }
}

/// The value of `Set-Cookie`. An empty token deletes the cookie.
fn set_cookie(name: &str, token: &str, path: &str, is_secure: bool) -> String {
    let secure = if is_secure { "; Secure" } else { "" };
    let age_s = if token.is_empty() { 0 } else { LOGIN_IDLE_TIMEOUT_MS / 1000 };
    format!("{name}={token}; Path={path}; Max-Age={age_s}; HttpOnly; SameSite=Strict{secure}")
}

fn token_response(token: String) -> Response {
    (StatusCode::NO_CONTENT, [(TOKEN_HEADER, token)]).into_response()
}

/// Returns the secret path of the spare cookie, or `None` if the client may be an app. That includes any client behind
/// a proxy, which hides who it is.
async fn spare_path(visit: &Visit) -> Result<Option<String>, CommandError> {
    let is_proxied = ["forwarded", "x-forwarded-for", "x-real-ip"]
        .iter()
        .any(|name| visit.head.headers.contains_key(*name));
    if is_proxied {
        return Ok(None);
    }
    let secret = visit.daemon.request(SparePath { client: visit.client }).await?;
    Ok(secret.map(|secret| format!("/login/{secret}")))
}

/// The `Set-Cookie` that renews the spare copy of a device's login, if it may have one.
pub async fn spare_cookie(visit: &Visit) -> Result<Option<String>, CommandError> {
    let Some(token) = bearer(&visit.head).filter(|token| is_device_token(token)) else { return Ok(None) };
    let path = spare_path(visit).await?;
    Ok(path.map(|path| set_cookie(spare_name(visit.is_secure), token, &path, visit.is_secure)))
}

async fn refused_link(visit: &Visit, error: CommandError) -> Response {
    match error.refusal.as_deref() {
        Some(Refusal::Page(refusal)) if **refusal == PageRefusal::NoLink => {
            html(StatusCode::GONE, entry::dead_link(&visit.site(), &visit.locale()))
        }
        _ => failure(visit, &error.into()).await,
    }
}

/// Only the button uses the link up, so a chat's preview does not.
pub async fn show_link(Extension(visit): Visited, Path(secret): Path<String>) -> Response {
    match visit.daemon.request(PeekLink { secret }).await {
        Ok(link) => html(StatusCode::OK, entry::link(&link, visit.is_secure, &visit.site(), &visit.locale())),
        Err(error) => refused_link(&visit, error).await,
    }
}

pub async fn use_link(Extension(visit): Visited, Path(secret): Path<String>) -> Response {
    let device = device_name(header(&visit.head, USER_AGENT).unwrap_or_default());
    match visit.daemon.request(UseLink { secret, device }).await {
        Ok(token) => token_response(token),
        Err(error) => refused_link(&visit, error).await,
    }
}

/// Gives a browser its login back. The script calls this if it has no token.
pub async fn recall(Extension(visit): Visited) -> Response {
    exchange_or_redirect(&visit).await.unwrap_or_else(|error| json_error(&error))
}

async fn exchange_or_redirect(visit: &Visit) -> Result<Response, CommandError> {
    let path = spare_path(visit).await?.ok_or_else(no_login)?;
    let to_spare = || Redirect::temporary(&path).into_response();
    let name = exposed_name(visit.is_secure);
    let Some(exposed) = cookie(&visit.head, name) else { return Ok(to_spare()) };

    let token =
        visit.daemon.request(ExchangeCookie { cookie: exposed.to_owned(), client: visit.client }).await?;
    let deleted = AppendHeaders([(SET_COOKIE, set_cookie(name, "", "/", visit.is_secure))]);
    Ok((deleted, token.map_or_else(to_spare, token_response)).into_response())
}

/// The browser sends the spare copy only to this path.
pub async fn use_spare(Extension(visit): Visited) -> Response {
    let response = async {
        let is_its_path = spare_path(&visit).await?.is_some_and(|path| path == visit.head.uri.path());
        if !is_its_path {
            return Err(no_login());
        }

        let spare = cookie(&visit.head, spare_name(visit.is_secure));
        let token = spare.ok_or_else(no_login)?.to_owned();
        visit.daemon.for_visitor(Some(token.clone()), visit.is_secure).request(WhoAmI).await?;
        Ok::<_, CommandError>(token_response(token))
    };
    response.await.unwrap_or_else(|error| json_error(&error))
}

pub async fn log_out(Extension(visit): Visited) -> Response {
    let response = async {
        visit.daemon.request(LogOut).await?;
        Ok(Redirect::to("/").into_response())
    };
    or_failure(&visit, response).await
}

/// Names a device after its `User-Agent`. Browsers also name the browsers that they descend from, so the order counts.
fn device_name(agent: &str) -> String {
    let first = |names: &[(&str, &'static str)]| {
        names.iter().find(|(sign, _)| agent.contains(sign)).map(|(_, name)| *name)
    };
    let browser = first(&[
        ("Firefox", "Firefox"),
        ("FxiOS", "Firefox"),
        ("Edg", "Edge"),
        ("Chrome", "Chrome"),
        ("CriOS", "Chrome"),
        ("Safari", "Safari"),
    ]);
    let system = first(&[
        ("iPhone", "iPhone"),
        ("iPad", "iPad"),
        ("Android", "Android"),
        ("Windows", "Windows"),
        ("Mac", "Mac"),
        ("Linux", "Linux"),
    ]);

    let browser = browser.unwrap_or("a program");
    let on_system = system.map(|system| format!(" on {system}")).unwrap_or_default();
    format!("{browser}{on_system}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_is_named_by_its_browser_and_system() {
        let iphone = "Mozilla/5.0 (iPhone; CPU iPhone OS 17_5 like Mac OS X) AppleWebKit/605.1.15 Version/17.5 Safari/604.1";
        let android =
            "Mozilla/5.0 (Linux; Android 10; K) AppleWebKit/537.36 Chrome/126.0.0.0 Mobile Safari/537.36";
        assert_eq!(
            [iphone, android, "<b>"].map(device_name),
            ["Safari on iPhone", "Chrome on Android", "a program"]
        );
    }
}
