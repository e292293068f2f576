//! A home with a PHP app that keeps uploads without fsync, once by default and once with `sync_writes`.

use super::apps::{
    APP_PATIENCE_S, declare_apps, eventually, form_with_examples, move_app, radiator_of, request_page,
    wait_until_whole, write_project_file,
};
use super::three_radiators::RADIATORS;
use anyhow::{Context, Result, ensure};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use thermidor_lab::home::Home;

/// An upload that takes longer counts as not acknowledged.
const UPLOAD_MAX: Duration = Duration::from_secs(3);
const UPLOAD_BYTES: usize = 32 << 10;
/// So that the volume does not fill up.
const UPLOAD_EVERY: Duration = Duration::from_millis(10);
/// So many uploads to each app are acknowledged before a power cut.
const BEFORE_CUT: usize = 40;

#[derive(Debug, Clone, Copy)]
pub struct UploadApp {
    pub name: &'static str,
    pub port: u16,
}

pub const PLAIN_APP: UploadApp = UploadApp { name: "plain", port: 8001 };
pub const SYNC_APP: UploadApp = UploadApp { name: "careful", port: 8002 };

/// What a power cut has done to an app's uploads.
#[derive(Debug, Default)]
pub struct CutOutcome {
    pub acknowledged: usize,
    /// For each acknowledged upload that is missing or damaged: how long before the cut it was acknowledged.
    pub lost: Vec<Duration>,
}

/// Forms the home; [`declare_upload_apps`] starts the apps.
pub fn form_for_uploads(test: &str) -> Result<Home> {
    let home = form_with_examples(test, &RADIATORS)?;
    write_project_file(&home, "uploads/compose.yaml", include_str!("compose.yaml"))?;
    write_project_file(&home, "uploads/upload.php", include_str!("upload.php"))?;
    Ok(home)
}

/// `keys` are further keys of both apps; `sync_writes` is that of [`SYNC_APP`].
pub fn declare_upload_apps(home: &Home, keys: &str, sync_writes: bool) -> Result<()> {
    let entry = |UploadApp { name, port }, sync_writes| {
        format!(
            "{name}: {{ compose: ./apps/uploads, ports: {{ 8000: {port} }}, sync_writes: {sync_writes}, {keys} }}"
        )
    };
    declare_apps(home, &[&entry(PLAIN_APP, false), &entry(SYNC_APP, sync_writes)])
}

/// Waits until both apps answer on one radiator and are in sync everywhere; returns its name.
pub fn gather_upload_apps(home: &Home) -> Result<String> {
    wait_until_whole(home, SYNC_APP.name)?;
    let active = radiator_of(home, SYNC_APP.name)?.name().to_owned();
    move_app(home, PLAIN_APP.name, &active)?;
    for app in [PLAIN_APP, SYNC_APP] {
        wait_until_whole(home, app.name)?;
        app.download(home, "nothing")?;
    }
    Ok(active)
}

impl UploadApp {
    /// Succeeds if the app has acknowledged the upload. To be called on the client's network.
    pub fn upload(self, to: SocketAddr, path: &str, body: &str, limit: Duration) -> Result<()> {
        let mut stream = TcpStream::connect_timeout(&to, limit)?;
        stream.set_read_timeout(Some(limit))?;
        stream.set_write_timeout(Some(limit))?;
        let request = format!("POST /{path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        stream.write_all(request.as_bytes())?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        let is_stored = answer.split(' ').nth(1) == Some("200") && answer.ends_with("stored");
        ensure!(is_stored, "{} answers {answer:?}", self.name);
        Ok(())
    }

    /// Empty if the app does not have the file.
    pub fn download(self, home: &Home, name: &str) -> Result<String> {
        let (to, path) = (SocketAddr::from((home.lab.floating(), self.port)), format!("/{name}"));
        eventually(&format!("{} to answer", self.name), || {
            home.lab.as_client(|| request_page(to, &path, None))?
        })
    }
}

fn content_of(name: &str) -> String {
    name.chars().cycle().take(UPLOAD_BYTES).collect()
}

/// Pulls the plug of a radiator while a client uploads to each of these apps there, and checks after the failover what
/// they have acknowledged. The radiator stays off. `round` makes the files' names unique.
pub fn cut_power_under_uploads<const N: usize>(
    home: &mut Home,
    active: &str,
    apps: [UploadApp; N],
    round: usize,
) -> Result<Vec<CutOutcome>> {
    home.switch_to(RADIATORS.into_iter().find(|name| *name != active).context("there is no other radiator")?);
    let (home, is_over, counts) = (&*home, AtomicBool::new(false), apps.map(|_| AtomicUsize::new(0)));
    let radiator = home.lab.radiator(active)?;
    let keep_uploading = |app: UploadApp, count: &AtomicUsize| {
        // Not at the floating address: what is acknowledged must come from this radiator.
        let (to, mut acknowledged) = (SocketAddr::from((radiator.address(), app.port)), Vec::new());
        for number in (0_u64..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
            let name = format!("{round}-{number}.jpg");
            if app.upload(to, &name, &content_of(&name), UPLOAD_MAX).is_ok() {
                acknowledged.push((name, Instant::now()));
                count.fetch_add(1, Ordering::Relaxed);
            }
            std::thread::sleep(UPLOAD_EVERY);
        }
        acknowledged
    };
    let (cut, uploads) = std::thread::scope(|scope| {
        let keep_uploading = &keep_uploading;
        let clients: Vec<_> = (apps.iter().zip(&counts))
            .map(|(app, count)| scope.spawn(move || home.lab.as_client(|| keep_uploading(*app, count))))
            .collect();
        let cut = eventually("uploads", || {
            ensure!(counts.iter().all(|count| count.load(Ordering::Relaxed) >= BEFORE_CUT), "{counts:?}");
            Ok(())
        })
        .and_then(|()| {
            let at = Instant::now();
            radiator.power_off()?;
            Ok(at)
        });
        is_over.store(true, Ordering::Relaxed);
        (cut, clients.into_iter().map(|client| client.join()).collect::<Vec<_>>())
    });
    let (cut, mut outcomes) = (cut?, Vec::new());
    for (app, acknowledged) in apps.into_iter().zip(uploads) {
        let acknowledged = acknowledged.ok().context("a client has panicked")??;
        home.wait(APP_PATIENCE_S, "the failover", |s| s.runs_on(app.name).is_some_and(|on| on != active))?;
        let mut outcome = CutOutcome { acknowledged: acknowledged.len(), lost: Vec::new() };
        for (name, at) in acknowledged {
            if app.download(home, &name)? != content_of(&name) {
                outcome.lost.push(cut.saturating_duration_since(at));
            }
        }
        outcomes.push(outcome);
    }
    Ok(outcomes)
}
