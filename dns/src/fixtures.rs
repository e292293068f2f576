//! Servers for tests, on loopback: Debian's Knot, and a small web server.

use crate::Resolver;
use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};

pub const TSIG_SECRET: &str = "dGhlIHNlY3JldCBvZiB0aGUgdGVzdHMsIDMyIGxvbmc=";

pub struct Knot {
    pub server: SocketAddr,
    _process: tokio::process::Child,
    _folder: tempfile::TempDir,
}

impl Knot {
    /// Serves these zones, each with the host `ns` at 127.0.0.1. The key `thermidor` may change them.
    pub async fn start(zones: &[(&str, &str)]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let at = folder.path().display();
        let port = server.port();

        let mut config = format!(
            "server:\n  rundir: {at}\n  listen: 127.0.0.1@{port}\n  udp-workers: 1\n  tcp-workers: 1\n\
             \x20 background-workers: 1\n\
             log:\n  - target: stderr\n    any: error\n\
             database:\n  storage: {at}\n\
             key:\n  - id: thermidor\n    algorithm: hmac-sha256\n    secret: {TSIG_SECRET}\n\
             acl:\n  - id: home\n    key: thermidor\n    action: update\n\
             template:\n  - id: default\n    storage: {at}\n    acl: home\n    journal-content: none\n\
             \x20   zonefile-sync: -1\n\
             zone:\n"
        );
        for (zone, records) in zones {
            config += &format!("  - domain: {zone}\n");
            let text = format!("$TTL 60\n@ SOA ns admin 1 60 60 60 60\n@ NS ns\nns A 127.0.0.1\n{records}\n");
            std::fs::write(folder.path().join(format!("{zone}.zone")), text).unwrap();
        }
        let path = folder.path().join("knot.conf");
        std::fs::write(&path, config).unwrap();

        let mut command = tokio::process::Command::new("/usr/sbin/knotd");
        command.arg("-c").arg(path).stdin(Stdio::null()).kill_on_drop(true);
        let process = command.spawn().expect("no knotd: run scripts/setup");
        let knot = Self { server, _process: process, _folder: folder };

        let loaded = async {
            for (zone, _) in zones {
                while knot.resolver().zone_of(zone).await.is_err() {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            }
        };
        tokio::time::timeout(Duration::from_secs(60), loaded).await.expect("knotd serves no zone");
        knot
    }

    pub fn resolver(&self) -> Resolver {
        Resolver::at(self.server)
    }
}

/// Starts a web server and returns its port. `page` gets a request's path and body, and returns `None` for a 404.
pub async fn web_server(page: impl Fn(&str, &str) -> Option<String> + Send + Sync + 'static) -> u16 {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        loop {
            answer_http(listener.accept().await.unwrap().0, &page).await;
        }
    });
    port
}

pub async fn answer_http(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    page: &impl Fn(&str, &str) -> Option<String>,
) {
    let mut stream = BufReader::new(stream);
    let mut head = String::new();
    while stream.read_line(&mut head).await.unwrap() > 2 {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    stream.read_exact(&mut body).await.unwrap();

    let page = page(head.split(' ').nth(1).unwrap(), &String::from_utf8(body).unwrap());
    let (status, text) = page.map_or((404, String::new()), |text| (200, text));
    let response =
        format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{text}", text.len());
    stream.write_all(response.as_bytes()).await.unwrap();
    stream.shutdown().await.unwrap();
}
