//! Reads a form as the web server passes it on: one small POST for each connection.

use reqwest::Url;
use std::collections::BTreeMap;
use std::net::IpAddr;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};

const REQUEST_MAX: u64 = 16 << 10;
const BODY_MAX: usize = 4000;

pub(super) struct PostedForm {
    pub path: String,
    /// In lower case, without a port.
    pub host: String,
    pub client: IpAddr,
    fields: BTreeMap<String, String>,
}

impl PostedForm {
    /// `None` for anything but a form that was sent from a page of the same site.
    pub async fn read(stream: impl AsyncRead + Unpin) -> Option<Self> {
        let mut stream = BufReader::new(stream.take(REQUEST_MAX));
        let mut line = String::new();
        stream.read_line(&mut line).await.ok()?;
        let path = line.strip_prefix("POST ")?.strip_suffix(" HTTP/1.1\r\n")?.to_owned();
        let mut headers = BTreeMap::new();
        loop {
            line.clear();
            stream.read_line(&mut line).await.ok()?;
            if line == "\r\n" {
                break;
            }
            let (name, value) = line.split_once(':')?;
            headers.insert(name.to_ascii_lowercase(), value.trim().to_ascii_lowercase());
        }
        let length =
            headers.get("content-length")?.parse::<usize>().ok().filter(|length| *length <= BODY_MAX)?;
        let mut body = vec![0; length];
        stream.read_exact(&mut body).await.ok()?;
        let site = headers.get("host")?;
        if headers.get("origin")?.strip_prefix("https://")? != site.as_str() {
            return None;
        }
        // A form is encoded as a query is.
        let mut url = Url::parse("form:").ok()?;
        url.set_query(Some(std::str::from_utf8(&body).ok()?));
        Some(Self {
            path,
            host: site.split(':').next()?.to_owned(),
            client: headers.get("x-real-ip")?.split('%').next()?.parse().ok()?,
            fields: url.query_pairs().into_owned().collect(),
        })
    }

    pub fn field(&self, name: &str) -> &str {
        self.fields.get(name).map_or("", String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn posted(origin: &str, body: &str) -> Option<PostedForm> {
        let request = format!(
            "POST /password HTTP/1.1\r\nHost: mail.example.org:8443\r\n{origin}X-Real-Ip: 192.0.2.7\r\n\
             Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        PostedForm::read(request.as_bytes()).await
    }

    #[tokio::test]
    async fn only_a_small_form_from_the_same_site_is_read() {
        let own = "Origin: https://mail.example.org:8443\r\n";
        let form = posted(own, "account=marie%40example.org&new=d%C3%A9j%C3%A0+vu%26").await.unwrap();
        assert_eq!((form.host.as_str(), form.client), ("mail.example.org", IpAddr::from([192, 0, 2, 7])));
        assert_eq!(
            ["account", "new", "again"].map(|name| form.field(name)),
            ["marie@example.org", "déjà vu&", ""]
        );
        for origin in ["", "Origin: null\r\n", "Origin: https://www.example.org:8443\r\n"] {
            assert!(posted(origin, "new=a").await.is_none(), "{origin}");
        }
        assert!(posted(own, &"a".repeat(BODY_MAX + 1)).await.is_none());
        assert!(PostedForm::read(&b"POST /password HTTP/1.1\r\nHost: a"[..]).await.is_none());
    }
}
