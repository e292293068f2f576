//! One request that has passed the guards, and what all requests share.

use crate::daemon::Daemon;
use crate::once::ResponseCache;
use crate::rates::Rates;
use crate::screens::{DayCurves, Language, Locale};
use axum::body::Bytes;
use axum::extract::Extension;
use axum::http::header::{ACCEPT_LANGUAGE, AUTHORIZATION, AsHeaderName, COOKIE};
use axum::http::request::Parts;
use jiff::tz::TimeZone;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;
use thermidor_api::page::SiteFacts;
use thermidor_model::page::LOGIN_IDLE_TIMEOUT_MS;
use tokio::sync::watch;

const LANGUAGE_COOKIE: &str = "thermidor-language";

pub struct Shared {
    pub daemon: Daemon,
    /// The facts about the site. They are also sent anew whenever the home's state has changed.
    pub site: watch::Receiver<Arc<SiteFacts>>,
    pub zone: TimeZone,
    pub responses: ResponseCache,
    pub rates: parking_lot::Mutex<Rates>,
    /// The cached curves of the last day, shared by all who may see Home.
    pub last_day: tokio::sync::Mutex<Option<(Instant, Arc<DayCurves>)>>,
}

pub struct Visit {
    pub shared: Arc<Shared>,
    /// The daemon, called with the visitor's token.
    pub daemon: Daemon,
    pub head: Parts,
    pub client: IpAddr,
    pub is_secure: bool,
    pub body: Bytes,
}

/// How a route takes its visit.
pub type Visited = Extension<Arc<Visit>>;

pub fn header(head: &Parts, name: impl AsHeaderName) -> Option<&str> {
    head.headers.get(name)?.to_str().ok()
}

pub fn cookie<'h>(head: &'h Parts, name: &str) -> Option<&'h str> {
    // Another app's cookie may not be ASCII.
    let all =
        head.headers.get_all(COOKIE).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    all.filter_map(|pair| str::from_utf8(pair).ok()?.trim().strip_prefix(name)?.strip_prefix('=')).next()
}

pub fn bearer(head: &Parts) -> Option<&str> {
    let (scheme, token) = header(head, AUTHORIZATION)?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then_some(token.trim())
}

pub fn fields(encoded: &[u8]) -> BTreeMap<String, String> {
    form_urlencoded::parse(encoded).into_owned().collect()
}

impl Visit {
    pub fn new(shared: Arc<Shared>, head: Parts, client: IpAddr, is_secure: bool) -> Self {
        let daemon = shared.daemon.for_visitor(bearer(&head).map(str::to_owned), is_secure);
        Self { shared, daemon, head, client, is_secure, body: Bytes::new() }
    }

    pub fn site(&self) -> Arc<SiteFacts> {
        self.shared.site.borrow().clone()
    }

    pub fn query(&self) -> BTreeMap<String, String> {
        fields(self.head.uri.query().unwrap_or_default().as_bytes())
    }

    /// Returns a field of the form, or an empty string if the form lacks it.
    pub fn field(&self, name: &str) -> String {
        let values = form_urlencoded::parse(&self.body).filter(|(key, _)| key == name);
        values.last().map(|(_, value)| value.into_owned()).unwrap_or_default()
    }

    pub fn locale(&self) -> Locale {
        let accepted = cookie(&self.head, LANGUAGE_COOKIE).or(header(&self.head, ACCEPT_LANGUAGE));
        Locale { language: Language::preferred(accepted.unwrap_or_default()), zone: self.shared.zone.clone() }
    }
}

pub fn language_header(language: Language) -> String {
    format!(
        "{LANGUAGE_COOKIE}={}; Path=/; Max-Age={}; SameSite=Lax",
        language.code(),
        LOGIN_IDLE_TIMEOUT_MS / 1000
    )
}
