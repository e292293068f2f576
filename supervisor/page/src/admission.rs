//! What every request must pass before a route sees it: where it comes from, whom it asks, how often and how much.

use crate::once::FormId;
use crate::rates::CHANGE_COST;
use crate::replies::{self, refusal};
use crate::visit::{Shared, Visit, bearer, header};
use axum::Router;
use axum::body::Body;
use axum::http::header::{ACCEPT_ENCODING, CONNECTION, HOST, ORIGIN, RETRY_AFTER};
use axum::http::request::Parts;
use axum::http::uri::Authority;
use axum::http::{HeaderValue, Method, Request, StatusCode};
use axum::response::Response;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::{Body as _, Incoming};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_api::page::{Right, SiteFacts, WhoAmI};
use tower_service::Service;

const BODY_MAX: usize = 16 << 10;

/// The limit for a form with an admin's home.yaml of 1 MiB. Form encoding may write three bytes for one.
const YAML_FORM_MAX: usize = (3 << 20) + BODY_MAX;

const BODY_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, Copy)]
pub struct Peer {
    pub client: IpAddr,
    /// The address that the client has connected to.
    pub local: IpAddr,
    pub is_secure: bool,
}

/// A status, a code and a sentence.
type Rejection = (StatusCode, &'static str, String);

pub async fn handle(shared: Arc<Shared>, router: Router, peer: Peer, request: Request<Incoming>) -> Response {
    let (head, body) = request.into_parts();
    let accepts_gzip = header(&head, ACCEPT_ENCODING).is_some_and(|all| all.contains("gzip"));
    let port = shared.site.borrow().port;
    let mut visit = Visit::new(shared, head.clone(), peer.client, peer.is_secure);

    let response = match admit(&mut visit, peer, body).await {
        Ok(()) => route(router, visit).await,
        Err((status, code, text)) => {
            let mut response = refusal(head.uri.path(), status, code, &text);
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            if status == StatusCode::TOO_MANY_REQUESTS {
                response.headers_mut().insert(RETRY_AFTER, 1.into());
            }
            response
        }
    };
    replies::finalize(response, accepts_gzip, port).await
}

/// Passes a request to its route, unless it repeats one that was answered.
async fn route(mut router: Router, visit: Visit) -> Response {
    let visit = Arc::new(visit);
    let responses = &visit.shared.responses;
    if let Some(id) = FormId::of_reload(&visit)
        && let Some(success) = responses.success_of(&id).await
        && visit.daemon.request(WhoAmI).await.is_ok()
    {
        return success;
    }

    let mut request = Request::from_parts(visit.head.clone(), Body::empty());
    request.extensions_mut().insert(visit.clone());
    let routed = async move {
        let Ok(response) = router.call(request).await;
        response
    };

    let Some(id) = FormId::of_change(&visit) else { return routed.await };
    let address = format!("{} {}\n", visit.head.method, visit.head.uri);
    let content = blake3::Hasher::new().update(address.as_bytes()).update(&visit.body).finalize();
    responses.once(id, content, routed).await
}

async fn admit(visit: &mut Visit, peer: Peer, body: Incoming) -> Result<(), Rejection> {
    check(&visit.site(), peer, &visit.head)?;
    let cost = if is_change(&visit.head) { CHANGE_COST } else { 1 };
    if !visit.shared.rates.lock().admits(peer.client, cost, Instant::now()) {
        return Err((
            StatusCode::TOO_MANY_REQUESTS,
            "too-often",
            "too many requests came from your address".into(),
        ));
    }

    // Only an admin who saves home.yaml may send a large body.
    let is_yaml = visit.head.uri.path() == "/edit"
        && is_change(&visit.head)
        && visit.daemon.request(WhoAmI).await.is_ok_and(|viewer| viewer.has(Right::Manage));
    let limit = if is_yaml { YAML_FORM_MAX } else { BODY_MAX };
    let too_large =
        || (StatusCode::PAYLOAD_TOO_LARGE, "too-large", format!("a request may have {} KiB", limit >> 10));
    if body.size_hint().lower() > limit as u64 {
        return Err(too_large());
    }

    visit.body = match tokio::time::timeout(BODY_TIMEOUT, Limited::new(body, limit).collect()).await {
        Ok(Ok(body)) => body.to_bytes(),
        Ok(Err(error)) if error.is::<LengthLimitError>() => return Err(too_large()),
        _ => return Err((StatusCode::BAD_REQUEST, "usage", "the request has not arrived whole".into())),
    };
    Ok(())
}

fn is_change(head: &Parts) -> bool {
    ![Method::GET, Method::HEAD].contains(&head.method)
}

fn check(site: &SiteFacts, peer: Peer, head: &Parts) -> Result<(), Rejection> {
    if !is_in_lan(site, peer.client) {
        let text = format!("this page answers only in its home's network, and sees you as {}", peer.client);
        return Err((StatusCode::FORBIDDEN, "outside", text));
    }

    let host = header(head, HOST).unwrap_or_default().to_ascii_lowercase();
    if !is_own_host(site, peer, &host) {
        let text = format!(
            "this page does not answer as `{host}`: if that name is yours, add it to `page.names` in home.yaml"
        );
        return Err((StatusCode::MISDIRECTED_REQUEST, "unknown-host", text));
    }

    // Apps share the page's addresses, and their scripts must not make a browser exchange its cookies.
    let own = format!("{}://{host}", if peer.is_secure { "https" } else { "http" });
    let is_from_here = match head.headers.get(ORIGIN) {
        Some(origin) => origin.as_bytes().eq_ignore_ascii_case(own.as_bytes()),
        None => bearer(head).is_some(),
    };
    if is_change(head) && !is_from_here {
        let text = format!("a change needs the header `Origin: {own}`, or a token and no other origin");
        return Err((StatusCode::FORBIDDEN, "foreign-origin", text));
    }
    Ok(())
}

pub fn is_in_lan(site: &SiteFacts, client: IpAddr) -> bool {
    thermidor_model::lan::is_in_lan(client, &site.lan_prefixes)
}

/// Whether `host` names this home. This defends against DNS rebinding, by which a stranger's name may lead here too.
fn is_own_host(site: &SiteFacts, peer: Peer, host: &str) -> bool {
    let Ok(authority) = host.parse::<Authority>() else { return false };
    if host.contains('@') {
        return false;
    }
    let name = authority.host().trim_end_matches('.');
    match name.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>() {
        Ok(ip) => ip.is_loopback() || ip == peer.local || site.addresses.contains(&ip),
        Err(_) => name == "localhost" || site.names.iter().any(|own| own == name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(client: &str, method: Method, headers: &[(&str, &str)]) -> u16 {
        let site = SiteFacts {
            names: vec!["maison.local".into()],
            addresses: vec![[10, 0, 0, 50].into()],
            lan_prefixes: vec![[0x2001, 0xdb8, 0, 1]],
            ..SiteFacts::default()
        };
        let peer =
            Peer { client: client.parse().unwrap(), local: "fd00::1".parse().unwrap(), is_secure: true };
        let request = headers
            .iter()
            .fold(Request::builder().method(method), |it, (name, value)| it.header(*name, *value));

        check(&site, peer, &request.body(()).unwrap().into_parts().0)
            .map_or_else(|(status, ..)| status.as_u16(), |()| 200)
    }

    #[test]
    fn only_the_lan_is_answered() {
        let from = |client| status(client, Method::GET, &[("host", "maison.local")]);
        assert_eq!(["192.168.1.9", "100.100.1.1", "::1", "fe80::2", "2001:db8:0:1::9"].map(from), [200; 5]);
        assert_eq!(["203.0.113.9", "100.128.0.1", "2001:db8:0:2::9"].map(from), [403; 3]);
    }

    #[test]
    fn only_the_homes_own_names_are_answered() {
        let to = |host| status("10.0.0.9", Method::GET, &[("host", host)]);
        assert_eq!(
            ["Maison.local.:7472", "10.0.0.50:7472", "[fd00::1]:7472", "localhost:8000"].map(to),
            [200; 4]
        );
        assert_eq!(
            ["evil.example:7472", "maison.local.evil.example", "a@maison.local", "10.0.0.7", ""].map(to),
            [421; 5]
        );
    }

    #[test]
    fn a_change_must_come_from_the_same_scheme_host_and_port() {
        let host = ("host", "maison.local:7472");
        let from = |origin| {
            status("10.0.0.9", Method::POST, &[host, ("origin", origin), ("authorization", "Bearer x")])
        };
        assert_eq!(from("https://maison.local:7472"), 200);
        let others =
            ["https://maison.local:8443", "https://maison.local", "http://maison.local:7472", "null"];
        assert_eq!(others.map(from), [403; 4]);
        assert_eq!(status("10.0.0.9", Method::POST, &[host, ("cookie", "__Host-thermidor=x")]), 403);
        assert_eq!(status("10.0.0.9", Method::PUT, &[host, ("authorization", "Bearer x")]), 200);
    }
}
