//! Reads a form from the small POST in which the web server passes it on.

use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::{Method, Request, Version};
use reqwest::Url;
use std::collections::BTreeMap;
use std::net::IpAddr;

pub(super) const BODY_MAX: usize = 4000;

pub(super) struct PostedForm {
    pub path: String,
    /// The site's name in lower case, without a port.
    pub host: String,
    pub client: IpAddr,
    fields: BTreeMap<String, String>,
}

impl PostedForm {
    /// Returns `None` for anything but a form that was sent from a page of the same site.
    pub async fn read(request: Request<Incoming>) -> Option<Self> {
        let (head, body) = request.into_parts();
        let header = |name: &str| {
            let last = head.headers.get_all(name).iter().next_back()?;
            Some(last.to_str().ok()?.to_ascii_lowercase())
        };

        let length: usize = header("content-length")?.parse().ok()?;
        if head.method != Method::POST || head.version != Version::HTTP_11 || length > BODY_MAX {
            return None;
        }
        let body = Limited::new(body, BODY_MAX).collect().await.ok()?.to_bytes();

        let site = header("host")?;
        if header("origin")?.strip_prefix("https://")? != site {
            return None;
        }

        // A form is encoded as a query is.
        let mut url = Url::parse("form:").ok()?;
        url.set_query(Some(std::str::from_utf8(&body).ok()?));
        Some(Self {
            path: head.uri.to_string(),
            host: site.split(':').next()?.to_owned(),
            // An IPv6 address may end with a zone, as in `%eth0`.
            client: header("x-real-ip")?.split('%').next()?.parse().ok()?,
            fields: url.query_pairs().into_owned().collect(),
        })
    }

    pub fn field(&self, name: &str) -> &str {
        self.fields.get(name).map_or("", String::as_str)
    }
}
