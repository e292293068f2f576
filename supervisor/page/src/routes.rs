//! Which path leads where, and the responses that change nothing.

use crate::replies::{html, or_failure, refusal, typed};
use crate::screens::{self, Screen, entry};
use crate::visit::{Visit, bearer, header};
use crate::{api, forms, live, load, login, schedule, store};
use axum::Router;
use axum::extract::Extension;
use axum::http::header::{ACCEPT, CACHE_CONTROL, SET_COOKIE, VARY};
use axum::http::{HeaderValue, StatusCode, Uri};
use axum::response::{AppendHeaders, IntoResponse, Response};
use axum::routing::{get, post};
use std::sync::Arc;
use thermidor_api::page::View;
use thermidor_model::page::LOGIN_IDLE_TIMEOUT_MS;

pub fn router() -> Router {
    let mut router = api::router()
        .route("/stream", get(live::stream))
        .route("/link/{secret}", get(login::show_link).post(login::use_link))
        .route("/login", post(login::recall))
        .route("/login/{secret}", post(login::use_spare))
        .route("/ping", get(ping))
        .route("/trust", get(trust))
        .route("/root.crt", get(root))
        .route("/do", post(forms::act))
        .route("/rooms/{name}/schedule", get(schedule::show).post(schedule::save))
        .route("/apps/{name}/remove", get(store::remove).post(store::remove))
        .route("/edit", get(forms::show_editor).post(forms::edit))
        .route("/add", get(store::search))
        .route("/add/{id}", get(store::show_form).post(store::add))
        .route("/invite", post(forms::invite))
        .route("/mailbox", post(forms::mailbox))
        .route("/language", post(forms::language))
        .route("/logout", post(login::log_out));

    for path in Screen::PATHS {
        router = router.route(path, get(screen));
    }
    for (path, kind, text) in screens::ASSETS {
        // An asset's address changes with its content.
        let caching = [(CACHE_CONTROL, HeaderValue::from_static("max-age=31536000, immutable"))];
        router = router.route(path, get(async move || (caching, typed(StatusCode::OK, kind, text))));
    }

    let wrong_method = async |uri: Uri| {
        refusal(uri.path(), StatusCode::METHOD_NOT_ALLOWED, "usage", "this address takes another method")
    };
    router.method_not_allowed_fallback(wrong_method).fallback(async |uri: Uri| {
        refusal(uri.path(), StatusCode::NOT_FOUND, "unknown-name", "there is no such page")
    })
}

async fn screen(Extension(visit): Extension<Arc<Visit>>) -> Response {
    let is_navigation = header(&visit.head, ACCEPT).is_some_and(|kinds| kinds.contains("text/html"));
    if is_navigation && visit.head.uri.path() == "/" && bearer(&visit.head).is_none() {
        return shell(&visit);
    }

    let response = async {
        let screen = load::screen_at(&visit.head.uri)?;
        let view = visit.daemon.request(View).await?;
        let extras = load::extras(&visit, &screen, &view).await?;
        let page = screens::page(&screen, &view, &extras, &visit.site(), &visit.locale());
        let spare = login::spare_cookie(&visit).await?.map(|cookie| (SET_COOKIE, cookie));
        Ok((AppendHeaders(spare), html(StatusCode::OK, page)).into_response())
    };
    or_failure(&visit, response).await
}

/// Returns the empty page that the browser caches, so that its script can say which computers are off while none
/// answers at this address.
fn shell(visit: &Visit) -> Response {
    let caching = [
        (CACHE_CONTROL, format!("private, max-age={}", LOGIN_IDLE_TIMEOUT_MS / 1000)),
        (VARY, "accept".to_owned()),
    ];
    (caching, html(StatusCode::OK, entry::shell(&visit.site(), &visit.locale()))).into_response()
}

/// The page of another radiator may learn that this one answers.
async fn ping() -> Response {
    (StatusCode::NO_CONTENT, [("cross-origin-resource-policy", "cross-origin")]).into_response()
}

async fn trust(Extension(visit): Extension<Arc<Visit>>) -> Response {
    html(StatusCode::OK, entry::trust(&visit.site(), &visit.locale()))
}

async fn root(Extension(visit): Extension<Arc<Visit>>) -> Response {
    match &visit.site().tls {
        Some(tls) => typed(StatusCode::OK, "application/x-x509-ca-cert", tls.root_pem.clone()),
        None => refusal(
            "/",
            StatusCode::NOT_FOUND,
            "unknown-name",
            "the home has no root certificate yet: `thermidor page` makes it",
        ),
    }
}
