//! Queries and controls a running YaCy through its own pages.

use crate::docker::{Engine, ExecError};
use crate::http_client::{self, HttpError};
use crate::recipe::yacy::{DATA, PORT_VARIABLE};
use crate::yacy_scope::CrawlScope;
use bytes::Bytes;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST, WWW_AUTHENTICATE};
use hyper::{Method, Request, Response, StatusCode};
use md5::{Digest, Md5};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;
use thermidor_model::ServiceName;
use thermidor_model::name::UnixMs;
use thermidor_model::spec::CrawledSite;
use tokio::net::TcpStream;

/// The timeout is long, because YaCy starts a crawl only after it has loaded the first page.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// The viewer has indexed a page within this time.
const VIEWING_MS: u64 = 300_000;

const BODY_BYTES_MAX: usize = 8 << 20;
/// The most characters of a reason that are quoted.
const REASON_CHARS_MAX: usize = 240;

/// What the names of our crawls' collections begin with. Those of a person's crawls are `user`, or their own.
const COLLECTION: &str = "thermidor";
/// The prefix of the collection of pages that YaCy has indexed in passing, as its viewer does.
const VIEWED_COLLECTION: &str = "robot_snippet";
/// Selects the pages that were loaded. The index also has an entry for each address that could not be loaded.
const LOADED_FILTER: &str = "+httpstatus_i:200";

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
    #[error("it has not answered in {} s", REQUEST_TIMEOUT.as_secs())]
    Silent,
    #[error("{page} answers with status {code}")]
    Status { page: String, code: u16 },
    #[error("its answer lacks `{0}`")]
    Lacks(&'static str),
}

/// The part of `/api/status_p.xml` about the crawler.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CrawlerStatus {
    pub queue: u64,
    pub is_paused: bool,
    /// The host and the handle of each crawl. One that has ended stays listed for a while.
    pub alive: Vec<(String, String)>,
}

impl CrawlerStatus {
    /// Returns the handles of the crawls that began at the host of this address.
    pub fn handles(&self, url: &str) -> Vec<String> {
        let scope = CrawlScope::below(url);
        let is_same_host = |host: &str| CrawlScope::below(&format!("http://{host}")).host() == scope.host();
        self.alive.iter().filter(|(host, _)| is_same_host(host)).map(|(_, handle)| handle.clone()).collect()
    }
}

/// Where a site's crawl begins.
#[derive(Debug)]
pub struct CrawlEntrance {
    /// Where the redirects of the site's address end.
    pub url: String,
    /// What is crawled; `None` if the redirects end at another site or at a login.
    pub scope: Option<CrawlScope>,
}

/// A crawl of an earlier version, which has the same collection as a person's.
#[derive(Debug, PartialEq, Eq)]
pub struct UnmarkedCrawl {
    pub started_ms: UnixMs,
    pub depth: u32,
}

/// Pages that are to leave the index.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct UnwantedPages {
    pub within: BTreeSet<CrawlScope>,
    pub except: BTreeSet<CrawlScope>,
    pub loaded_before_ms: Option<UnixMs>,
    /// If set, selects only what this crawl can have loaded, instead of our collections.
    pub unmarked: Option<UnmarkedCrawl>,
}

impl UnwantedPages {
    fn query(&self) -> String {
        let origin = match self.unmarked {
            Some(UnmarkedCrawl { started_ms, depth }) => format!(
                "+collection_sxt:user +{} -crawldepth_i:[{} TO *]",
                loaded_since(started_ms),
                depth + 1
            ),
            None => format!("+collection_sxt:/({COLLECTION}|{VIEWED_COLLECTION}).*/"),
        };

        let mut clauses = vec![format!("{origin} +{}", any_of(&self.within))];
        clauses.extend(self.except.iter().map(|scope| format!("-sku:/{}/", scope.pattern())));
        if let Some(ms) = self.loaded_before_ms {
            clauses.push(format!("-{}", loaded_since(ms)));
        }
        clauses.join(" ")
    }
}

fn any_of(scopes: &BTreeSet<CrawlScope>) -> String {
    let patterns: Vec<_> = scopes.iter().map(CrawlScope::pattern).collect();
    format!("sku:/({})/", patterns.join(")|("))
}

fn loaded_since(ms: UnixMs) -> String {
    format!("load_date_dt:[{} TO *]", jiff::Timestamp::from_second((ms / 1000) as i64).unwrap_or_default())
}

fn collection(site: &CrawledSite) -> String {
    format!("{COLLECTION}{}", &md5_hex(&site.url)[..12])
}

/// Each text between two marks, without entities.
fn texts(xml: &str, start: &str, end: char) -> Vec<String> {
    let all = xml.split(start).skip(1).filter_map(|rest| rest.split(end).next());
    all.map(|text| html_escape::decode_html_entities(text).into_owned()).collect()
}

/// Shortens a reason and removes its control characters, since it may quote a stranger's server.
fn reason(text: &str) -> String {
    text.trim_end_matches(['$', '/', '.'])
        .chars()
        .filter(|letter| !letter.is_control())
        .take(REASON_CHARS_MAX)
        .collect()
}

/// Returns why YaCy has refused to start a crawl, if it has. Only the comment shows that: `success` is always "true".
/// The response is filled into a template, so it need not be valid JSON.
fn refusal(response: &str) -> Result<Option<String>, YacyError> {
    let comment = response.split_once("\"comment\": \"").and_then(|(_, rest)| rest.rsplit_once('"'));
    let comment =
        html_escape::decode_html_entities(comment.ok_or(YacyError::Lacks("comment"))?.0).into_owned();
    let text = comment.split_once(" Reason: ").map_or(comment.as_str(), |(_, text)| text);
    Ok((!comment.ends_with("' started.")).then(|| reason(text)))
}

/// Finds why a loaded page in `scope` was rejected. The list has the newest first. Its other categories are about links
/// that were not followed, or not loaded.
fn rejection(list: &str, scope: &CrawlScope) -> Option<String> {
    list.rsplit("<tr").find_map(|row| {
        let url = texts(row, "<td><a href=\"", '"').pop()?;
        let text = texts(row, "<td>FINAL_PROCESS_CONTEXT ", '<').pop()?;
        scope.contains(&CrawlScope::below(&url)).then(|| reason(&text))
    })
}

/// A client for YaCy's administration pages. YaCy keeps the digest that HTTP's digest login is made from, so no
/// password is needed, whoever has set it.
pub struct YacyAdmin {
    pub address: SocketAddr,
    pub user: String,
    pub digest: String,
}

pub fn md5_hex(text: &str) -> String {
    hex::encode(Md5::digest(text))
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    Some(text.split_once(start)?.1.split_once(end)?.0)
}

fn element<'a>(xml: &'a str, name: &'static str) -> Result<&'a str, YacyError> {
    between(xml, &format!("<{name}>"), &format!("</{name}>")).ok_or(YacyError::Lacks(name))
}

/// Parses a number and ignores its separators, since YaCy groups digits as its language does.
fn number(text: &str) -> u64 {
    text.chars().filter(char::is_ascii_digit).collect::<String>().parse().unwrap_or(0)
}

pub fn form(pairs: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish()
}

/// Fetches a page that needs no login.
pub async fn public_page(address: SocketAddr, page: &str) -> Result<String, YacyError> {
    YacyAdmin { address, user: String::new(), digest: String::new() }.get(page).await
}

impl YacyAdmin {
    /// Reads the login and the port from a service's container. The port that the container was started with counts,
    /// since home.yaml may name another by now.
    pub async fn of(
        engine: &Engine,
        service: &ServiceName,
        mut address: SocketAddr,
    ) -> Result<Self, YacyError> {
        let script = format!("grep ^adminAccount {DATA}/SETTINGS/yacy.conf && echo port=${PORT_VARIABLE}");
        let read = ["sh", "-c", script.as_str()].map(String::from);
        let settings = engine.run_tool(service, read.to_vec(), REQUEST_TIMEOUT).await?;

        let value =
            |key| settings.lines().find_map(|line| line.strip_prefix(key)).map(|it| it.trim().to_owned());
        if let Some(port) = value("port=").and_then(|port| port.parse::<u16>().ok()) {
            address.set_port(port);
        }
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
        if form.is_some() {
            request = request.header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        }
        if let Some(login) = login {
            request = request.header(AUTHORIZATION, login);
        }
        let request = request.body(Bytes::from(form.unwrap_or_default().to_owned()))?;

        let exchange = async {
            let stream = TcpStream::connect(self.address).await?;
            Ok(http_client::send(stream, request, BODY_BYTES_MAX).await?)
        };
        tokio::time::timeout(REQUEST_TIMEOUT, exchange).await.map_err(|_| YacyError::Silent)?
    }

    /// Requests a page, with a POST if there is a form, and logs in if YaCy demands it.
    async fn request_page(&self, page: &str, form: Option<&str>) -> Result<Response<Bytes>, YacyError> {
        let mut response = self.send(page, form, None).await?;
        let challenge = response.headers().get(WWW_AUTHENTICATE).and_then(|value| value.to_str().ok());
        if response.status() == StatusCode::UNAUTHORIZED
            && let Some(challenge) = challenge
            && let Some(realm) = between(challenge, "realm=\"", "\"")
            && let Some(nonce) = between(challenge, "nonce=\"", "\"")
        {
            let method = if form.is_some() { "POST" } else { "GET" };
            let login = self.digest_login(method, page, realm, nonce);
            response = self.send(page, form, Some(login)).await?;
        }

        let page = page.split('?').next().unwrap_or(page).to_owned();
        let code = response.status().as_u16();
        if code < 400 { Ok(response) } else { Err(YacyError::Status { page, code }) }
    }

    /// The value of the `Authorization` header that meets a challenge of HTTP's digest login.
    fn digest_login(&self, method: &str, page: &str, realm: &str, nonce: &str) -> String {
        let Self { user, digest, .. } = self;
        let cnonce = format!("{:016x}", rand::random::<u64>());
        let request_hash = md5_hex(&format!("{method}:{page}"));
        let response = md5_hex(&format!("{digest}:{nonce}:00000001:{cnonce}:auth:{request_hash}"));
        format!(
            "Digest username=\"{user}\", realm=\"{realm}\", nonce=\"{nonce}\", uri=\"{page}\", cnonce=\"{cnonce}\", \
 nc=00000001, qop=auth, response=\"{response}\", algorithm=MD5"
        )
    }

    pub async fn get(&self, page: &str) -> Result<String, YacyError> {
        Ok(String::from_utf8_lossy(self.request_page(page, None).await?.body()).into_owned())
    }

    /// Sends a form in the body, because a filter can be too long for an address.
    async fn post(&self, page: &str, form: &str) -> Result<String, YacyError> {
        Ok(String::from_utf8_lossy(self.request_page(page, Some(form)).await?.body()).into_owned())
    }

    pub async fn crawler(&self) -> Result<CrawlerStatus, YacyError> {
        let xml = self.get("/api/status_p.xml").await?;
        let size = |queue| element(&xml, queue).and_then(|queue| element(queue, "size")).map(number);

        let crawls = xml
            .split("<crawl>")
            .skip(1)
            .filter(|crawl| element(crawl, "status").is_ok_and(|it| it == "alive"));
        Ok(CrawlerStatus {
            queue: size("localcrawlerqueue")? + size("loaderqueue")?,
            is_paused: element(element(&xml, "localcrawlerqueue")?, "state")? == "paused",
            alive: crawls
                .filter_map(|crawl| {
                    Some((element(crawl, "name").ok()?.to_owned(), element(crawl, "handle").ok()?.to_owned()))
                })
                .collect(),
        })
    }

    /// Whether other peers can reach this one; `None` until one has tried.
    pub async fn is_senior(&self) -> Result<Option<bool>, YacyError> {
        let xml = self.get("/Network.xml").await?;
        let kind = element(element(&xml, "your")?, "type")?;
        Ok((kind != "virgin").then_some(kind != "junior"))
    }

    /// Pauses or resumes YaCy's own crawler, and the one that works for other peers.
    pub async fn set_paused(&self, is_paused: bool) -> Result<(), YacyError> {
        let command = if is_paused { "pause" } else { "continue" };
        self.get(&format!("/Crawler_p.html?{command}=remotecrawler")).await?;
        self.get(&format!("/Crawler_p.html?{command}=localcrawler")).await.map(drop)
    }

    /// Has YaCy's viewer show a page. The daemon does not load it, since it may reach addresses that the service must
    /// not.
    /// `getpageinfo_p.xml` would not do: it closes most connections before it reads them.
    async fn view(&self, url: &str, mode: &str) -> Result<String, YacyError> {
        // This page decodes the address twice.
        let url: String = form_urlencoded::byte_serialize(url.as_bytes()).collect();
        self.post("/ViewFile.html", &form(&[("url", url.as_str()), ("viewMode", mode)])).await
    }

    /// Follows a site's redirects. A crawl has to begin behind them, since YaCy forgets what it has visited only for
    /// the first server.
    pub async fn entrance_of(&self, site: &CrawledSite) -> Result<CrawlEntrance, YacyError> {
        let page = self.view(&site.url, "parsed").await?;
        let own = CrawlScope::below(&site.url);
        let Some(url) = between(&page, "<dt>dc:identifier</dt><dd>", "</dd>").and_then(CrawledSite::url_of)
        else {
            // The crawl's start will say why the page can't be loaded.
            return Ok(CrawlEntrance {
                url: site.url.clone(),
                scope: CrawlScope::by_name(&site.url).or(Some(own)),
            });
        };

        let mut scope = CrawlScope::despite_redirect(&site.url, &url);
        if scope.is_none() && own.may_move_to(&CrawlScope::below(&url)) {
            scope = Some(match CrawlScope::by_name(&url) {
                Some(named) => named,
                None => {
                    let links = texts(&self.view(&url, "links").await?, "<tt><a href=\"", '"');
                    CrawlScope::by_links(&url, &links)
                }
            });
        }
        Ok(CrawlEntrance { url, scope })
    }

    /// Starts a crawl that loads every page again, since YaCy follows no link of a page that it skips. This also ends a
    /// pause, and any other crawl of that host. Returns YaCy's reason if it refuses.
    pub async fn start_crawl(
        &self,
        site: &CrawledSite,
        url: &str,
        scope: &CrawlScope,
    ) -> Result<Option<String>, YacyError> {
        // YaCy records no failure for an address that is still on this list.
        self.get("/IndexCreateParserErrors_p.html?clearRejected=1").await?;

        let fields = form(&[
            ("crawlingstart", "1"),
            ("crawlingMode", "url"),
            ("crawlingURL", url.split('#').next().unwrap_or(url)),
            ("crawlingDepth", &site.depth.to_string()),
            ("range", "wide"),
            ("mustmatch", &scope.pattern()),
            ("crawlingQ", "on"),
            // Otherwise `/v1.2` counts as a file of an unknown kind.
            ("crawlerAlwaysCheckMediaType", "true"),
            ("collection", &format!("user,{}", collection(site))),
            ("recrawl", "reload"),
            // The viewer may index the first page while the crawl starts, which would then skip it.
            ("reloadIfOlderNumber", "-1"),
            ("reloadIfOlderUnit", "minute"),
            ("indexText", "on"),
            ("obeyHtmlRobotsNoindex", "on"),
        ]);
        refusal(&self.post("/Crawler_p.json", &fields).await?)
    }

    pub async fn end_crawl(&self, handle: &str) -> Result<(), YacyError> {
        let fields = form(&[("terminate", "1"), ("handle", handle)]);
        self.get(&format!("/Crawler_p.html?{fields}")).await.map(drop)
    }

    /// Why a page was loaded but not indexed, as with `noindex`. YaCy keeps that only among its last 1,000 rejections.
    pub async fn rejection_in(&self, scope: &CrawlScope) -> Result<Option<String>, YacyError> {
        let list = self.get("/IndexCreateParserErrors_p.html?moreRejected=1&showRejected=1000").await?;
        Ok(rejection(&list, scope))
    }

    /// Why the crawl's first page was not loaded.
    pub async fn failure_of(
        &self,
        site: &CrawledSite,
        since_ms: UnixMs,
    ) -> Result<Option<String>, YacyError> {
        let wanted =
            format!("+collection_sxt:{} +crawldepth_i:0 +{}", collection(site), loaded_since(since_ms));
        // Without `sort`, YaCy adds the filters of its ranking.
        let query = form(&[
            ("q", wanted.as_str()),
            ("fl", "failreason_s"),
            ("sort", "load_date_dt asc"),
            ("rows", "20"),
            ("wt", "xml"),
        ]);
        let xml = self.get(&format!("/solr/select?{query}")).await?;

        // A reason begins with the name of its category.
        let last = texts(&xml, "<str name=\"failreason_s\">", '<').pop();
        Ok(last.map(|text| reason(text.split_once(' ').map_or(text.as_str(), |(_, rest)| rest))))
    }

    async fn count(&self, wanted: &str) -> Result<u64, YacyError> {
        let query = form(&[("q", wanted), ("rows", "0"), ("wt", "xml")]);
        let xml = self.get(&format!("/solr/select?{query}")).await?;
        between(&xml, "numFound=\"", "\"").map(number).ok_or(YacyError::Lacks("numFound"))
    }

    pub async fn documents(&self) -> Result<u64, YacyError> {
        self.count(LOADED_FILTER).await
    }

    pub async fn documents_in(&self, scopes: &BTreeSet<CrawlScope>) -> Result<u64, YacyError> {
        self.count(&format!("{LOADED_FILTER} +{}", any_of(scopes))).await
    }

    pub async fn indexed_by(&self, site: &CrawledSite, since_ms: UnixMs) -> Result<u64, YacyError> {
        self.count(&format!(
            "{LOADED_FILTER} +collection_sxt:{} +{}",
            collection(site),
            loaded_since(since_ms)
        ))
        .await
    }

    pub async fn delete(&self, pages: &UnwantedPages) -> Result<(), YacyError> {
        self.delete_all(&pages.query()).await
    }

    /// Deletes what the viewer has indexed. It indexes a first page even if it is a stranger's, or robots.txt forbids
    /// it.
    pub async fn delete_viewed(&self, page: &CrawlScope, at_ms: UnixMs) -> Result<(), YacyError> {
        let from = loaded_since(at_ms);
        let until = loaded_since(at_ms + VIEWING_MS);
        let query =
            format!("+collection_sxt:{VIEWED_COLLECTION}* +sku:/{}/ +{from} -{until}", page.pattern());
        if self.count(&query).await? > 0 { self.delete_all(&query).await } else { Ok(()) }
    }

    async fn delete_all(&self, query: &str) -> Result<(), YacyError> {
        self.submit("/IndexDeletion_p.html", &[("engage-querydelete", "1"), ("querydelete", query)]).await?;
        // YaCy repeats the results of a search for ten minutes. Opening this page makes it forget them.
        self.get("/ContentAnalysis_p.html").await.map(drop)
    }

    /// Tells YaCy to shut down. It then takes as long as it needs to save its index and its queue, whereas after a
    /// signal it takes 30 s at most.
    pub async fn shut_down(&self) -> Result<(), YacyError> {
        self.submit("/Steering.html", &[("shutdown", "true")]).await
    }

    /// Submits a form that needs the token of its page.
    async fn submit(&self, page: &str, fields: &[(&str, &str)]) -> Result<(), YacyError> {
        const TOKEN: &str = "X-YaCy-Transaction-Token";
        let blank = self.request_page(page, None).await?;
        let token = blank
            .headers()
            .get(TOKEN)
            .and_then(|value| value.to_str().ok())
            .ok_or(YacyError::Lacks(TOKEN))?;
        let filled = format!("{}&{}", form(fields), form(&[("transactionToken", token)]));
        self.request_page(page, Some(&filled)).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_comment_says_whether_a_crawl_has_started() {
        let refusal_of = |end: &str| {
            refusal(&format!(r#"{{"success": "true", "comment": "Crawling of 'http://a.lan/' {end}"}}"#))
                .unwrap()
        };
        assert_eq!(refusal_of("started."), None);
        assert_eq!(refusal_of("failed. Reason: REJECTED '503\x1b'$/").as_deref(), Some("REJECTED '503'"));
    }

    #[test]
    fn a_rejection_is_about_a_loaded_page_of_the_site() {
        let list = r#"<tr><td><a href="http://a.lan/"></a></td><td>FINAL_PROCESS_CONTEXT denied by rule</td></tr>
            <tr><td><a href="http://b.lan/"></a></td><td>FINAL_LOAD_CONTEXT url does not match</td></tr>"#;
        let found = ["http://a.lan/", "http://b.lan/"].map(|url| rejection(list, &CrawlScope::below(url)));
        assert_eq!(found, [Some("denied by rule".to_owned()), None]);
    }

    #[test]
    fn a_deletion_spares_other_sites_newer_pages_and_a_persons_crawls() {
        let [all, part] = ["http://a.lan/", "http://a.lan/1/"].map(CrawlScope::below);
        let wanted = format!(
            "+collection_sxt:/(thermidor|robot_snippet).*/ +sku:/({})/ -sku:/{}/ -load_date_dt:[1970-01-01T00:00:01Z TO *]",
            all.pattern(),
            part.pattern()
        );
        let pages = UnwantedPages {
            within: [all].into(),
            except: [part].into(),
            loaded_before_ms: Some(1500),
            unmarked: None,
        };
        assert_eq!(pages.query(), wanted);

        let earlier = UnwantedPages { unmarked: Some(UnmarkedCrawl { started_ms: 0, depth: 3 }), ..pages };
        assert!(
            earlier.query().contains("user +load_date_dt:[1970-01-01T00:00:00Z TO *] -crawldepth_i:[4 TO *]")
        );
    }
}
