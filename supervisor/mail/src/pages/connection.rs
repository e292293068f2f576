//! Serves one connection of the web server: one request and its response, each within a time limit.

use super::forms::ResponsePage;
use super::request::PostedForm;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use std::convert::Infallible;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt, join};
use tokio::net::UnixStream;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

/// The most bytes that are read from a connection.
const REQUEST_MAX: u64 = 16 << 10;

/// The most header fields that fit into a request.
const FIELDS_MAX: usize = REQUEST_MAX as usize / "a:\r\n".len();

/// Time limit for a request, and for its response. The web server has the whole form before it connects.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);

/// A request that is no form. It stands in for one that is cut off, which hyper would leave without a response.
const NO_FORM: &[u8] = b"GET / HTTP/1.1\r\n\r\n";

/// Serves one form. Once it has arrived, `respond` runs to its end: it has no time limit, and the client can't stop it
/// by hanging up.
pub(super) async fn take_form<F: Future<Output = ResponsePage>>(
    mut stream: UnixStream,
    respond: impl Fn(PostedForm) -> F,
) -> io::Result<()> {
    let arrived = Notify::new();
    let responded = Notify::new();
    let service = service_fn(|request| async {
        let form = PostedForm::read(request).await;
        arrived.notify_one();
        let page = match form {
            Some(form) => respond(form).await,
            None => ResponsePage::bad_request(),
        };
        responded.notify_one();
        Ok::<_, Infallible>(page.to_http())
    });

    let mut http = http1::Builder::new();
    http.keep_alive(false).half_close(true).max_headers(FIELDS_MAX);
    http.title_case_headers(true).auto_date_header(false);
    let (reader, mut writer) = stream.split();
    let serving = async {
        let limited = TokioIo::new(join(reader.take(REQUEST_MAX), &mut writer));
        match http.serve_connection(limited, &service).await {
            Err(e) if e.is_incomplete_message() => {
                http.serve_connection(TokioIo::new(join(NO_FORM, &mut writer)), &service).await
            }
            served => served,
        }
    };

    let too_slow = async {
        if timeout(TRANSFER_TIMEOUT, arrived.notified()).await.is_ok() {
            responded.notified().await;
            sleep(TRANSFER_TIMEOUT).await;
        }
    };
    tokio::select! {
        served = serving => served.map_err(io::Error::other),
        () = too_slow => Err(io::ErrorKind::TimedOut.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::request::BODY_MAX;
    use super::*;
    use hyper::StatusCode;
    use std::sync::atomic::{AtomicBool, Ordering};
    use tokio::io::AsyncWriteExt;

    const OWN: &str = "Origin: https://mail.example.org:8443\r\n";

    fn post(fields: &str, body: &str) -> String {
        format!(
            "POST /password HTTP/1.1\r\nHost: mail.example.org:8443\r\n{fields}X-Real-Ip: 192.0.2.7\r\n\
             Content-Length: {}\r\n\r\n{body}",
            body.len()
        )
    }

    async fn echo(form: PostedForm) -> ResponsePage {
        let fields = ["account", "new", "again"].map(|name| form.field(name)).join("|");
        ResponsePage::new(
            StatusCode::OK,
            "Read",
            format!("{} {} {} {fields}", form.host, form.path, form.client),
        )
    }

    /// Returns both ends of a connection over which these bytes were sent.
    async fn send(request: &str) -> (UnixStream, UnixStream) {
        let (mut client, server) = UnixStream::pair().unwrap();
        client.write_all(request.as_bytes()).await.unwrap();
        (client, server)
    }

    async fn answer_to(request: &str) -> String {
        let (mut client, server) = send(request).await;
        client.shutdown().await.unwrap();
        take_form(server, echo).await.unwrap();
        // A single read gets all of the answer. A second one would fail where the server has left bytes unread.
        let mut answer = Vec::with_capacity(1 << 16);
        client.read_buf(&mut answer).await.unwrap();
        String::from_utf8(answer).unwrap()
    }

    #[tokio::test]
    async fn a_form_from_the_same_site_is_answered_with_a_page() {
        let fields = format!("{OWN}{}", "Cookie: a\r\n".repeat(500));
        let answer = answer_to(&post(&fields, "account=marie%40example.org&new=d%C3%A9j%C3%A0+vu%26")).await;
        let (head, page) = answer.split_once("\r\n\r\n").unwrap();
        let kind = "Content-Type: text/html; charset=utf-8";
        let length = page.len();
        assert_eq!(
            head,
            format!("HTTP/1.1 200 OK\r\n{kind}\r\nContent-Length: {length}\r\nConnection: close")
        );
        assert!(
            page.contains("mail.example.org /password 192.0.2.7 marie@example.org|déjà vu&amp;|"),
            "{page}"
        );
    }

    #[tokio::test]
    async fn a_request_that_is_foreign_too_large_or_cut_off_is_refused_with_a_page() {
        let good = post(OWN, "new=a");
        for request in [
            post("", "new=a"),
            post("Origin: null\r\n", "new=a"),
            post("Origin: https://www.example.org:8443\r\n", "new=a"),
            post(OWN, &"a".repeat(BODY_MAX + 1)),
            post(&format!("{OWN}Cookie: {}\r\n", "a".repeat(REQUEST_MAX as usize)), "new=a"),
            good.replace("POST", "PUT"),
            good.replace("Content-Length: 5\r\n\r\nnew=a", "Transfer-Encoding: chunked\r\n\r\n0\r\n\r\n"),
            good[..30].to_owned(),
            good[..good.len() - 1].to_owned(),
        ] {
            let answer = answer_to(&request).await;
            assert!(answer.starts_with("HTTP/1.1 400 Bad Request\r\n"), "{request:.200}: {answer}");
            assert_eq!(answer.matches("not sent from its own page").count(), 1, "{request:.200}: {answer}");
        }
    }

    #[tokio::test]
    async fn only_the_transfer_has_a_time_limit_and_hanging_up_stops_no_change() {
        let request = post(OWN, "new=a");
        let stalls_after = async |bytes: usize| {
            let (_client, server) = send(&request[..bytes]).await;
            assert_eq!(take_form(server, echo).await.unwrap_err().kind(), io::ErrorKind::TimedOut);
        };
        let is_done = AtomicBool::new(false);
        let slow_change = |form| async {
            sleep(TRANSFER_TIMEOUT + Duration::from_millis(200)).await;
            is_done.store(true, Ordering::Relaxed);
            echo(form).await
        };

        let (client, server) = send(&request).await;
        drop(client);
        let (.., hung_up) =
            tokio::join!(stalls_after(30), stalls_after(request.len() - 1), take_form(server, slow_change));
        assert!(hung_up.is_err() && is_done.load(Ordering::Relaxed));
    }
}
