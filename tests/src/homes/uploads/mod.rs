//! A home with an app that keeps files and rows without fsync, and clients that remember what it has confirmed.

use super::apps::{
    APP_TIMEOUT_S, eventually, form_with_examples, move_app, options_with_stand_ins, radiator_of,
    request_page, wait_until_whole, write_project_file,
};
use super::three_radiators::RADIATORS;
use crate::disk_counters::DiskCounters;
use anyhow::{Context, Result, ensure};
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use thermidor_lab::command::output;
use thermidor_lab::home::Home;
use thermidor_lab::{Lab, Options, Radiator};

/// A request that takes longer counts as not confirmed.
const REQUEST_TIMEOUT_S: &str = "3";
const DISK_MIB: u64 = 4096;
const UPLOAD_BYTES: usize = 20_000;
/// This many requests to each app are confirmed before a power cut.
const REQUESTS_BEFORE_CUT: usize = 24;
/// The delay after a request has failed.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The site of [`PLAIN_APP`].
pub const SITE: &str = "plain.lan";
/// The port of the app `proxy`, which leads to [`PLAIN_APP`].
pub const PROXY_PORT: u16 = 8003;

#[derive(Debug, Clone, Copy)]
pub struct UploadApp {
    pub name: &'static str,
    pub port: u16,
}

/// An app with the default settings.
pub const PLAIN_APP: UploadApp = UploadApp { name: "plain", port: 8001 };
/// An app that is declared with `hold_replies: false`.
pub const UNHELD_APP: UploadApp = UploadApp { name: "unheld", port: 8002 };

/// How a client reaches its app.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Way {
    Direct,
    Tunnel,
    WebServer,
    OtherAppsProxy,
}

/// What a power cut has done to an app's data.
#[derive(Debug, Default)]
pub struct CutOutcome {
    pub confirmed: usize,
    /// The paths that are not as they were confirmed.
    pub lost: Vec<String>,
}

/// Forms a home with the projects `uploads`, `joined` and `proxy`.
pub fn form_for_uploads(test: &str) -> Result<Home> {
    let home = form_with_examples(test, &RADIATORS)?;
    write_upload_projects(&home)?;
    Ok(home)
}

/// Like [`form_for_uploads`], with that program, and with a disk for each radiator.
pub fn form_with_disks(test: &str, program: &Path) -> Result<Home> {
    let name = format!("{test}-{}", std::process::id());
    let options = Options { binary: program.into(), disk_mib: Some(DISK_MIB), ..options_with_stand_ins()? };
    let home = Home::new(Lab::new(&name, &RADIATORS, options)?, RADIATORS[0]);
    home.form()?;
    write_upload_projects(&home)?;
    Ok(home)
}

/// How many flushes a radiator's own disk has completed.
pub fn disk_flushes(radiator: &Radiator) -> Result<u64> {
    Ok(DiskCounters::of(&radiator.paths()?.data)?.flushes)
}

/// `joined` is `uploads` with the shared folder `album`, and behind the project `proxy`.
fn write_upload_projects(home: &Home) -> Result<()> {
    let alone = include_str!("compose.yaml");
    let joined = alone.replace("\"data:/data\"", "\"data:/data\", \"../album:/data/album\"")
        + "networks: { default: { name: proxy, external: true } }\n";
    let proxy = "services:
  proxy:
    image: python:3.11-slim
    init: true
    command: python3 /proxy.py
    ports: [ '8000:8000' ]
    volumes: [ './proxy.py:/proxy.py:ro' ]
networks: { default: { name: proxy } }
";

    for (path, text) in [
        ("uploads/compose.yaml", alone),
        ("uploads/server.py", include_str!("server.py")),
        ("joined/compose.yaml", joined.as_str()),
        ("joined/server.py", include_str!("server.py")),
        ("proxy/compose.yaml", proxy),
        ("proxy/proxy.py", include_str!("proxy.py")),
        ("album/first", "photo"),
    ] {
        write_project_file(home, path, text)?;
    }
    Ok(())
}

/// Waits until both apps answer on one radiator and are in sync everywhere; returns its name.
pub fn gather_upload_apps(home: &Home) -> Result<String> {
    wait_until_whole(home, PLAIN_APP.name)?;
    let active = radiator_of(home, PLAIN_APP.name)?.name().to_owned();
    move_app(home, UNHELD_APP.name, &active)?;
    for app in [PLAIN_APP, UNHELD_APP] {
        wait_until_whole(home, app.name)?;
        app.download(home, "files/nothing")?;
    }
    Ok(active)
}

impl UploadApp {
    /// Its entry of `apps:`, from that project and with further keys.
    pub fn entry(self, project: &str, keys: &str) -> String {
        format!("{}: {{ compose: ./apps/{project}, ports: {{ 8000: {} }}, {keys} }}", self.name, self.port)
    }

    /// Succeeds if the app has confirmed the upload. To be called on the client's network.
    pub fn upload(self, to: SocketAddr, path: &str, body: &str, limit: Duration) -> Result<()> {
        let mut stream = TcpStream::connect_timeout(&to, limit)?;
        stream.set_read_timeout(Some(limit))?;
        stream.set_write_timeout(Some(limit))?;
        let request = format!("PUT /{path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        stream.write_all(request.as_bytes())?;

        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        ensure!(
            response.starts_with("HTTP/1.0 200") && response.ends_with("done"),
            "{} answers {response:?}",
            self.name
        );
        Ok(())
    }

    /// Returns the contents of a path, which are empty if the app does not have it.
    pub fn download(self, home: &Home, path: &str) -> Result<String> {
        let to = SocketAddr::from((home.lab.floating(), self.port));
        let path = format!("/{path}");
        eventually(&format!("{} to answer", self.name), || {
            home.lab.as_client(|| request_page(to, &path, None))?
        })
    }
}

/// A client that keeps changing an app's data.
#[derive(Debug, Clone, Copy)]
pub struct Uploader {
    pub app: UploadApp,
    pub way: Way,
    /// The stores of `server.py` that the client uploads to, besides renaming and deleting files.
    pub stores: &'static [&'static str],
}

/// One request, and what these paths have once it is confirmed.
struct Change {
    method: &'static str,
    path: String,
    body: String,
    result: Vec<(String, String)>,
}

impl Uploader {
    /// One request of each kind. `name` makes their paths unique.
    fn changes(self, name: &str) -> Vec<Change> {
        let content: String = name.chars().cycle().take(UPLOAD_BYTES).collect();
        let put = |path: String| {
            let result = vec![(path.clone(), content.clone())];
            Change { method: "PUT", path, body: content.clone(), result }
        };
        let remove = |method, path: String, others: Vec<(String, String)>| {
            let result = [vec![(path.clone(), String::new())], others].concat();
            Change { method, path, body: String::new(), result }
        };

        let renamed = format!("files/{name}-renamed");
        let deleted = format!("files/{name}-deleted");
        let mut changes = vec![put(renamed.clone()), put(deleted.clone())];
        changes.extend(self.stores.iter().map(|store| put(format!("{store}/{name}"))));
        changes.push(remove("MOVE", renamed.clone(), vec![(format!("{renamed}.moved"), content.clone())]));
        changes.push(remove("DELETE", deleted, Vec::new()));
        changes
    }

    /// Succeeds if the app has confirmed the change.
    fn send(self, home: &Home, active: &str, change: &Change) -> Result<()> {
        let there = home.lab.radiator(active)?.address();
        let elsewhere = home.lab.radiator(other_radiator(active)?)?.address();
        let origin = match self.way {
            Way::Direct => format!("http://{there}:{}", self.app.port),
            Way::Tunnel => format!("http://{elsewhere}:{}", self.app.port),
            Way::WebServer => format!("https://{SITE}"),
            Way::OtherAppsProxy => format!("http://{there}:{PROXY_PORT}"),
        };

        let mut curl = home.lab.client("curl");
        curl.args(["--silent", "--show-error", "--fail", "--insecure", "--noproxy", "*"]);
        curl.args(["--max-time", REQUEST_TIMEOUT_S, "--resolve", &format!("{SITE}:443:{elsewhere}")]);
        curl.args(["--request", change.method, "--data-raw", &change.body]);
        let response = output(curl.arg(format!("{origin}/{}", change.path)))?;
        ensure!(response == "done", "{} answers {response:?}", self.app.name);
        Ok(())
    }

    /// Sends changes until `is_over`, and returns what each path must have then.
    fn run(
        self,
        home: &Home,
        active: &str,
        round: usize,
        confirmed: &AtomicUsize,
        is_over: &AtomicBool,
    ) -> BTreeMap<String, String> {
        let mut expected = BTreeMap::new();
        for number in (0_u64..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
            for change in self.changes(&format!("{round}-{number}")) {
                if is_over.load(Ordering::Relaxed) {
                    break;
                }
                if self.send(home, active, &change).is_err() {
                    // Without a response both outcomes are right.
                    expected.remove(&change.path);
                    std::thread::sleep(RETRY_DELAY);
                    break;
                }
                expected.extend(change.result);
                confirmed.fetch_add(1, Ordering::Relaxed);
            }
        }
        expected
    }
}

fn other_radiator(active: &str) -> Result<&'static str> {
    RADIATORS.into_iter().find(|name| *name != active).context("there is no other radiator")
}

/// Pulls the plug of a radiator while these clients change the data of apps there, and checks after the failover what
/// was confirmed to them. The radiator stays off. `round` makes the paths unique.
pub fn cut_power_under_uploads<const N: usize>(
    home: &mut Home,
    active: &str,
    uploaders: [Uploader; N],
    round: usize,
) -> Result<Vec<CutOutcome>> {
    home.switch_to(other_radiator(active)?);
    let home = &*home;
    let is_over = AtomicBool::new(false);
    let counts = uploaders.map(|_| AtomicUsize::new(0));

    let (cut, results) = std::thread::scope(|scope| {
        let is_over = &is_over;
        let clients: Vec<_> = (uploaders.iter().zip(&counts))
            .map(|(uploader, count)| scope.spawn(move || uploader.run(home, active, round, count, is_over)))
            .collect();

        // Each round is cut after another kind of request.
        let wanted = REQUESTS_BEFORE_CUT + round;
        let cut = eventually("uploads", || {
            ensure!(counts.iter().all(|count| count.load(Ordering::Relaxed) >= wanted), "{counts:?}");
            Ok(())
        })
        .and_then(|()| Ok(home.lab.radiator(active)?.power_off()?));

        is_over.store(true, Ordering::Relaxed);
        (cut, clients.into_iter().map(|client| client.join()).collect::<Vec<_>>())
    });
    cut?;

    let mut outcomes = Vec::new();
    for ((Uploader { app, .. }, expected), count) in uploaders.into_iter().zip(results).zip(counts) {
        home.wait(APP_TIMEOUT_S, "the failover", |s| s.runs_on(app.name).is_some_and(|on| on != active))?;
        let mut outcome = CutOutcome { confirmed: count.into_inner(), lost: Vec::new() };
        for (path, content) in expected.ok().context("a client has panicked")? {
            if app.download(home, &path)? != content {
                outcome.lost.push(path);
            }
        }
        outcomes.push(outcome);
    }
    Ok(outcomes)
}
