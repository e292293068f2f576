//! Signs a request to a bucket with AWS Signature Version 4.

use crate::restic::Secret;
use crate::vault::BlobName;
use jiff::Timestamp;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::{Method, Url};
use ring::hmac;
use std::collections::BTreeMap;

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

pub(super) struct Credentials {
    pub key_id: String,
    pub secret_key: Secret,
    pub region: String,
}

/// Returns the path and the query of a request, in the one spelling that a signature allows.
pub(super) fn canonical_target(path: &str, query: &[(&str, &str)]) -> String {
    let encoded = |text: &str| utf8_percent_encode(text, RESERVED).to_string();
    let path = Vec::from_iter(path.split('/').map(encoded)).join("/");

    let mut pairs = Vec::from_iter(query.iter().map(|(key, value)| format!("{key}={}", encoded(value))));
    pairs.sort();
    if pairs.is_empty() { format!("/{path}") } else { format!("/{path}?{}", pairs.join("&")) }
}

impl Credentials {
    /// Returns `headers`, whose names are in lower case, with those that authorize the request. `content` is the
    /// SHA-256 of its body, and `url` ends in a [`canonical_target`].
    pub fn sign(
        &self,
        method: &Method,
        url: &Url,
        mut headers: BTreeMap<&'static str, String>,
        content: BlobName,
        now: Timestamp,
    ) -> BTreeMap<&'static str, String> {
        let time = now.strftime("%Y%m%dT%H%M%SZ").to_string();
        let port = url.port().map(|port| format!(":{port}")).unwrap_or_default();
        headers.insert("host", format!("{}{port}", url.host_str().unwrap_or_default()));
        headers.insert("x-amz-content-sha256", content.to_string());
        headers.insert("x-amz-date", time.clone());

        let names = Vec::from_iter(headers.keys().copied()).join(";");
        let lines = String::from_iter(headers.iter().map(|(name, value)| format!("{name}:{value}\n")));
        let query = url.query().unwrap_or_default();
        let canonical_request = format!("{method}\n{}\n{query}\n{lines}\n{names}\n{content}", url.path());

        // Each part of the scope derives the next key, and the last key signs.
        let day = now.strftime("%Y%m%d").to_string();
        let scope = [day.as_str(), &self.region, "s3", "aws4_request"];
        let string_to_sign = format!(
            "AWS4-HMAC-SHA256\n{time}\n{}\n{}",
            scope.join("/"),
            BlobName::of(canonical_request.as_bytes())
        );
        let mut key = format!("AWS4{}", self.secret_key.expose()).into_bytes();
        for part in scope.into_iter().chain([string_to_sign.as_str()]) {
            key = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes()).as_ref().to_vec();
        }

        let signature = hex::encode(key);
        let credential = format!("{}/{}", self.key_id, scope.join("/"));
        headers.insert(
            "authorization",
            format!("AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders={names}, Signature={signature}"),
        );
        headers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Both examples are from the page "Signature Calculations for the Authorization Header" of Amazon's manual.
    #[test]
    fn amazons_examples_get_their_signatures() {
        let credentials = Credentials {
            key_id: "EXAMPLE".into(),
            secret_key: Secret::new("wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"),
            region: "us-east-1".into(),
        };
        let signature = |target: String, headers| {
            let url = format!("https://examplebucket.s3.amazonaws.com{target}").parse().unwrap();
            let now = "2013-05-24T00:00:00Z".parse().unwrap();
            let signed = credentials.sign(&Method::GET, &url, headers, BlobName::of(b""), now);
            signed["authorization"].rsplit('=').next().unwrap().to_owned()
        };

        assert_eq!(
            signature(canonical_target("test.txt", &[]), [("range", "bytes=0-9".into())].into()),
            "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41"
        );
        assert_eq!(
            signature(canonical_target("", &[("prefix", "J"), ("max-keys", "2")]), [].into()),
            "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7"
        );
        assert_eq!(
            canonical_target("b/été 1", &[("prefix", "a/b+")]),
            "/b/%C3%A9t%C3%A9%201?prefix=a%2Fb%2B"
        );
    }
}
