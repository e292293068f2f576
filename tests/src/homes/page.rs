//! curl as a client of a home's web page.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::net::Ipv4Addr;
use std::process::Command;
use std::time::Duration;
use thermidor_lab::command::output;
use thermidor_lab::home::Home;

pub const PORT: u16 = 7472;

/// A device in the lab's network that opens the page at one address.
#[derive(Clone)]
pub struct PageClient<'h> {
    home: &'h Home,
    /// The page's origin, such as `https://maison.local:7472`.
    pub origin: String,
    arguments: Vec<String>,
}

#[derive(Debug)]
pub struct PageResponse {
    pub status: u16,
    pub head: String,
    pub body: String,
}

impl PageResponse {
    pub fn json(&self) -> Result<Value> {
        serde_json::from_str(&self.body).with_context(|| format!("{self:?}"))
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }
}

/// Runs `thermidor page … -o json`.
pub fn page_command(home: &Home, arguments: &[&str]) -> Result<Value> {
    Ok(serde_json::from_str(&home.run_here(&[&["page"], arguments, &["-o", "json"]].concat())?)?)
}

/// The path of a link that `thermidor page` has printed under `key`.
pub fn link_path(printed: &Value, key: &str) -> Result<String> {
    let link = printed[key].as_str().with_context(|| format!("no {key} in {printed}"))?;
    Ok(link[link.find("/link/").context("no link")?..].to_owned())
}

impl<'h> PageClient<'h> {
    pub fn plain(home: &'h Home, at: Ipv4Addr) -> Self {
        Self { home, origin: format!("http://{at}:{PORT}"), arguments: Vec::new() }
    }

    /// Returns an HTTPS client that trusts only the home's root certificate.
    pub fn secure(home: &'h Home, at: Ipv4Addr) -> Result<Self> {
        let root = home.lab.dir().join("page-root.crt");
        std::fs::write(&root, Self::plain(home, at).get("/root.crt")?.body)?;

        let arguments =
            ["--resolve", &format!("maison.local:{PORT}:{at}"), "--cacert", &root.to_string_lossy()];
        Ok(Self {
            home,
            origin: format!("https://maison.local:{PORT}"),
            arguments: arguments.map(str::to_owned).into(),
        })
    }

    pub fn with_header(&self, header: &str) -> Self {
        let mut client = self.clone();
        client.arguments.extend(["-H".to_owned(), header.to_owned()]);
        client
    }

    pub fn with_token(&self, token: &str) -> Self {
        self.with_header(&format!("Authorization: Bearer {token}"))
    }

    /// Presses the button of a link, and returns the device's token.
    pub fn token_of(&self, link_path: &str) -> Result<String> {
        let response = self.form(link_path, &[])?;
        ensure!(response.status == 204 && response.header("set-cookie").is_none(), "{response:?}");
        Ok(response.header("x-login").context("no token")?.to_owned())
    }

    pub fn logged_in(&self, link_path: &str) -> Result<Self> {
        Ok(self.with_token(&self.token_of(link_path)?))
    }

    pub fn curl(&self, path: &str) -> Command {
        let mut curl = self.home.lab.client("curl");
        curl.args(["-sS", "--no-buffer", "--noproxy", "*", "--path-as-is", "-H", "Expect:"])
            .args(&self.arguments)
            .arg(format!("{}{path}", self.origin));
        curl
    }

    /// Sends a request, and repeats it while the page limits the rate. Of a stream, only the beginning is read.
    pub fn send(&self, method: &str, path: &str, more: &[&str]) -> Result<PageResponse> {
        loop {
            let mut curl = self.curl(path);
            let limit_s = if path.contains("stream") { "2" } else { "60" };
            let output =
                curl.args(["-i", "--compressed", "-m", limit_s, "-X", method]).args(more).output()?;

            let text = String::from_utf8_lossy(&output.stdout);
            let failed = || format!("{method} {path}: {}", String::from_utf8_lossy(&output.stderr));
            let (head, body) = text.split_once("\r\n\r\n").with_context(failed)?;
            let status = head.split(' ').nth(1).context("no status")?.parse()?;
            let response = PageResponse { status, head: head.to_owned(), body: body.to_owned() };

            if response.header("retry-after").is_none() {
                return Ok(response);
            }
            std::thread::sleep(Duration::from_secs(1));
        }
    }

    pub fn get(&self, path: &str) -> Result<PageResponse> {
        self.send("GET", path, &[])
    }

    /// Posts a form as a browser does from the page itself.
    pub fn form(&self, path: &str, fields: &[(&str, &str)]) -> Result<PageResponse> {
        let pairs: Vec<String> = fields.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let origin = format!("Origin: {}", self.origin);
        let fields = pairs.iter().flat_map(|pair| ["--data-urlencode", pair]);
        self.send("POST", path, &Vec::from_iter(["-H", &origin].into_iter().chain(fields)))
    }

    /// The statuses of many requests on one connection.
    pub fn flood(&self, count: usize) -> Result<Vec<String>> {
        let mut curl = self.curl(&format!("/icon.svg?[1-{count}]"));
        Ok(output(curl.args(["-o", "/dev/null", "-w", "%{http_code}\n"]))?
            .lines()
            .map(str::to_owned)
            .collect())
    }
}
