//! Asks and steers a running YaCy through its own pages.

use crate::docker::{Engine, ExecError};
use crate::http_client::{self, HttpError};
use crate::recipe::yacy::DATA;
use bytes::Bytes;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST, WWW_AUTHENTICATE};
use hyper::{Method, Request, Response, StatusCode};
use md5::{Digest, Md5};
use std::net::SocketAddr;
use std::time::Duration;
use thermidor_model::ServiceName;
use thermidor_model::spec::CrawledSite;
use tokio::net::TcpStream;

/// A crawl is started only after its first page was loaded.
const ANSWER_MAX: Duration = Duration::from_secs(60);
const BODY_MAX: usize = 8 << 20;

#[derive(Debug, thiserror::Error)]
pub enum YacyError {
    #[error("can't read its settings: {0}")]
    Settings(#[from] ExecError),
    #[error(transparent)]
    Connect(#[from] std::io::Error),
    #[error(transparent)]
    Http(#[from] HttpError),
    #[error(transparent)]
    Request(#[from] hyper::http::Error),
    #[error("it has not answered in {} s", ANSWER_MAX.as_secs())]
    Silent,
    #[error("{page} answers with status {code}")]
    Status { page: String, code: u16 },
    #[error("its answer lacks `{0}`")]
    Lacks(&'static str),
}

/// The part of `/api/status_p.xml` about the crawler.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CrawlerStatus {
    pub documents: u64,
    pub queue: u64,
    pub is_paused: bool,
    /// The hosts whose crawls have not ended.
    pub alive: Vec<String>,
}

/// YaCy keeps the digest that HTTP's digest login is made from, so no password is needed, whoever has set it.
pub struct YacyAdmin {
    pub address: SocketAddr,
    pub user: String,
    pub digest: String,
}

pub fn md5_hex(text: &str) -> String {
    Md5::digest(text).iter().map(|byte| format!("{byte:02x}")).collect()
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    Some(text.split_once(start)?.1.split_once(end)?.0)
}

fn element<'a>(xml: &'a str, name: &'static str) -> Result<&'a str, YacyError> {
    between(xml, &format!("<{name}>"), &format!("</{name}>")).ok_or(YacyError::Lacks(name))
}

/// YaCy groups digits as its language does.
fn number(text: &str) -> u64 {
    text.chars().filter(char::is_ascii_digit).collect::<String>().parse().unwrap_or(0)
}

pub fn form(pairs: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish()
}

/// A page that needs no login.
pub async fn public_page(address: SocketAddr, page: &str) -> Result<String, YacyError> {
    YacyAdmin { address, user: String::new(), digest: String::new() }.get(page).await
}

impl YacyAdmin {
    pub async fn of(engine: &Engine, service: &ServiceName, address: SocketAddr) -> Result<Self, YacyError> {
        let read = ["grep", "^adminAccount", &format!("{DATA}/SETTINGS/yacy.conf")].map(String::from);
        let settings = engine.run_tool(service, read.to_vec(), ANSWER_MAX).await?;
        let value =
            |key| settings.lines().find_map(|line| line.strip_prefix(key)).map(|it| it.trim().to_owned());
        let digest = value("adminAccountBase64MD5=MD5:").unwrap_or_default();
        Ok(Self { address, user: value("adminAccountUserName=").unwrap_or_else(|| "admin".into()), digest })
    }

    async fn send(
        &self,
        page: &str,
        form: Option<&str>,
        login: Option<String>,
    ) -> Result<Response<Bytes>, YacyError> {
        let method = if form.is_some() { Method::POST } else { Method::GET };
        let mut request = Request::builder().method(method).uri(page).header(HOST, self.address.to_string());
        let kind = form.map(|_| (CONTENT_TYPE, "application/x-www-form-urlencoded".to_owned()));
        for (name, value) in kind.into_iter().chain(login.map(|login| (AUTHORIZATION, login))) {
            request = request.header(name, value);
        }
        let request = request.body(Bytes::from(form.unwrap_or_default().to_owned()))?;
        let asked = async {
            Ok(http_client::answer(TcpStream::connect(self.address).await?, request, BODY_MAX).await?)
        };
        tokio::time::timeout(ANSWER_MAX, asked).await.map_err(|_| YacyError::Silent)?
    }

    async fn ask(&self, page: &str, form: Option<&str>) -> Result<Response<Bytes>, YacyError> {
        let mut answer = self.send(page, form, None).await?;
        let challenge = answer.headers().get(WWW_AUTHENTICATE).and_then(|value| value.to_str().ok());
        if let Some((realm, nonce)) = challenge
            .filter(|_| answer.status() == StatusCode::UNAUTHORIZED)
            .and_then(|text| between(text, "realm=\"", "\"").zip(between(text, "nonce=\"", "\"")))
        {
            let (Self { user, digest, .. }, own) = (self, format!("{:016x}", rand::random::<u64>()));
            let of_request = md5_hex(&format!("{}:{page}", if form.is_some() { "POST" } else { "GET" }));
            let response = md5_hex(&format!("{digest}:{nonce}:00000001:{own}:auth:{of_request}"));
            let login = format!(
                "Digest username=\"{user}\", realm=\"{realm}\", nonce=\"{nonce}\", uri=\"{page}\", cnonce=\"{own}\", \
                 nc=00000001, qop=auth, response=\"{response}\", algorithm=MD5"
            );
            answer = self.send(page, form, Some(login)).await?;
        }
        let (page, code) = (page.split('?').next().unwrap_or(page).to_owned(), answer.status().as_u16());
        if code < 400 { Ok(answer) } else { Err(YacyError::Status { page, code }) }
    }

    pub async fn get(&self, page: &str) -> Result<String, YacyError> {
        Ok(String::from_utf8_lossy(self.ask(page, None).await?.body()).into_owned())
    }

    pub async fn crawler(&self) -> Result<CrawlerStatus, YacyError> {
        let xml = self.get("/api/status_p.xml").await?;
        let size = |queue| element(&xml, queue).and_then(|queue| element(queue, "size")).map(number);
        let crawls = xml
            .split("<crawl>")
            .skip(1)
            .filter(|crawl| element(crawl, "status").is_ok_and(|it| it == "alive"));
        Ok(CrawlerStatus {
            documents: number(element(&xml, "urlpublictext")?),
            queue: size("localcrawlerqueue")? + size("loaderqueue")?,
            is_paused: element(element(&xml, "localcrawlerqueue")?, "state")? == "paused",
            alive: crawls.filter_map(|crawl| element(crawl, "name").ok()).map(str::to_owned).collect(),
        })
    }

    /// `None` until another peer has tried to reach it.
    pub async fn is_senior(&self) -> Result<Option<bool>, YacyError> {
        let xml = self.get("/Network.xml").await?;
        let kind = element(element(&xml, "your")?, "type")?;
        Ok((kind != "virgin").then_some(kind != "junior"))
    }

    /// Its own crawler, and the one for other peers.
    pub async fn set_paused(&self, is_paused: bool) -> Result<(), YacyError> {
        let order = if is_paused { "pause" } else { "continue" };
        self.get(&format!("/Crawler_p.html?{order}=remotecrawler")).await?;
        self.get(&format!("/Crawler_p.html?{order}=localcrawler")).await.map(drop)
    }

    /// Loads every page again: YaCy follows no link of one that it skips. This also ends a pause, and any other crawl of
    /// that host.
    pub async fn start_crawl(&self, site: &CrawledSite) -> Result<(), YacyError> {
        let order = form(&[
            ("crawlingstart", "1"),
            ("crawlingMode", "url"),
            ("crawlingURL", &site.url),
            ("crawlingDepth", &site.depth.to_string()),
            ("range", "subpath"),
            ("crawlingQ", if site.url.contains('?') { "on" } else { "off" }),
            ("recrawl", "reload"),
            ("reloadIfOlderNumber", "0"),
            ("reloadIfOlderUnit", "hour"),
            ("indexText", "on"),
            ("obeyHtmlRobotsNoindex", "on"),
        ]);
        self.get(&format!("/Crawler_p.html?{order}")).await.map(drop)
    }

    /// The index also has an entry for each page that could not be loaded.
    pub async fn documents_of(&self, host: &str) -> Result<u64, YacyError> {
        let query =
            form(&[("q", &format!("host_s:\"{host}\" AND httpstatus_i:200")), ("rows", "0"), ("wt", "xml")]);
        let xml = self.get(&format!("/solr/select?{query}")).await?;
        between(&xml, "numFound=\"", "\"").map(number).ok_or(YacyError::Lacks("numFound"))
    }

    /// After this it takes as long as it needs to save its index and its queue. After a signal it takes 30 s at most.
    pub async fn shut_down(&self) -> Result<(), YacyError> {
        const TOKEN: &str = "X-YaCy-Transaction-Token";
        let page = self.ask("/Steering.html", None).await?;
        let token =
            page.headers().get(TOKEN).and_then(|value| value.to_str().ok()).ok_or(YacyError::Lacks(TOKEN))?;
        self.ask("/Steering.html", Some(&form(&[("shutdown", "true"), ("transactionToken", token)])))
            .await
            .map(drop)
    }
}
