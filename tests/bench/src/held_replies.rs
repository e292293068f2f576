//! `replies`: what it costs that an app's replies wait until its writes are on the replicas.

use super::figures::{Bound, Figure, quantile};
use super::volumes::rounds::{compared, in_turn, rounds};
use super::{BenchEnvironment, Group};
use anyhow::{Result, anyhow, ensure};
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};
use thermidor_lab::home::Home;
use thermidor_tests::homes::apps::{APP_TIMEOUT_S, declare_apps, eventually, move_app, wait_until_whole};
use thermidor_tests::homes::three_radiators::RADIATORS;
use thermidor_tests::homes::uploads::{PLAIN_APP, UNHELD_APP, UploadApp, disk_flushes, form_with_disks};

pub const GROUP: Group = Group {
    name: "replies",
    about: "uploads and downloads with held replies, compared with none held and with a plain folder",
    figures: &[
        "upload_1",
        "upload_1_flushes",
        "upload_16",
        "upload_16_flushes",
        "upload_photos",
        "idle_get",
        "idle_post",
        "download_beside_log",
    ],
    chosen_by: None,
    run: measure,
};

const ACTIVE: &str = RADIATORS[0];
const STANDBY: &str = RADIATORS[1];
const FOLDER_APP: UploadApp = UploadApp { name: "local", port: 8004 };

const TURN_DURATION: Duration = Duration::from_secs(1);
/// After a turn with uploads, the timer writes the rest back within this time.
const WRITE_BACK_TIME: Duration = Duration::from_millis(600);

/// All uploads of a turn together have about so many bytes in different files, so that no volume fills up.
const STORED_MAX_BYTES: usize = 90 << 20;
const DOWNLOAD_BYTES: usize = 32 << 20;
const NO_SLOWDOWN_AIM: Option<Bound> = Some(Bound::RatioAtLeast(0.95));

#[derive(Clone, Copy)]
enum Request {
    Upload { bytes: usize },
    IdleGet,
    IdlePost,
    Download,
}

struct Workload {
    name: &'static str,
    request: Request,
    clients: usize,
    aim: Option<Bound>,
    /// The figure for its flushes, and the aim for that.
    flushes: Option<(&'static str, Option<Bound>)>,
}

const SMALL_UPLOAD: Request = Request::Upload { bytes: 20_000 };
const WORKLOADS: [Workload; 6] = [
    Workload { name: "idle_get", request: Request::IdleGet, clients: 1, aim: NO_SLOWDOWN_AIM, flushes: None },
    Workload {
        name: "idle_post",
        request: Request::IdlePost,
        clients: 1,
        aim: NO_SLOWDOWN_AIM,
        flushes: None,
    },
    Workload {
        name: "download_beside_log",
        request: Request::Download,
        clients: 1,
        aim: NO_SLOWDOWN_AIM,
        flushes: None,
    },
    Workload {
        name: "upload_1",
        request: SMALL_UPLOAD,
        clients: 1,
        aim: None,
        flushes: Some(("upload_1_flushes", None)),
    },
    Workload {
        name: "upload_16",
        request: SMALL_UPLOAD,
        clients: 16,
        aim: None,
        flushes: Some(("upload_16_flushes", Some(Bound::AtMost(1.0)))),
    },
    Workload {
        name: "upload_photos",
        request: Request::Upload { bytes: 3 << 20 },
        clients: 1,
        aim: None,
        flushes: None,
    },
];

/// One of the compared apps.
#[derive(Clone, Copy)]
struct Side<'a> {
    home: &'a Home,
    app: UploadApp,
}

/// One value for each round.
#[derive(Default)]
struct TurnResults {
    rates: Vec<f64>,
    flushes_each: Vec<f64>,
}

fn measure(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    let plain = PLAIN_APP.entry("uploads", "size: 512m");
    let unheld = UNHELD_APP.entry("uploads", "size: 512m, hold_replies: false");
    let folder = FOLDER_APP.entry("uploads", &format!("replication: none, place: {{ only: [ {ACTIVE} ] }}"));

    let home = form_with_disks("bench-replies", &environment.thermidor)?;
    let earlier = environment
        .released()?
        .map(|released| form_with_disks("bench-earlier", &released.thermidor))
        .transpose()?;
    let (peer_name, peer) = match &earlier {
        Some(earlier) => {
            declare_apps(&home, &[&plain, &folder])?;
            declare_apps(earlier, &[&plain])?;
            ("the earlier release", Side { home: earlier, app: PLAIN_APP })
        }
        None => {
            declare_apps(&home, &[&plain, &folder, &unheld])?;
            ("hold_replies: false", Side { home: &home, app: UNHELD_APP })
        }
    };

    let sides = [Side { home: &home, app: PLAIN_APP }, peer, Side { home: &home, app: FOLDER_APP }];
    for Side { home, app } in &sides[..2] {
        move_app(home, app.name, ACTIVE)?;
        wait_until_whole(home, app.name)?;
    }
    for side in sides {
        let to = side.address()?;
        eventually("the app", || {
            side.home.lab.as_client(|| exchange(to, b"GET / HTTP/1.0\r\n\r\n", b""))?
        })?;
    }

    let mut figures = Vec::new();
    for workload in &WORKLOADS {
        environment.log(workload.name);
        figures.extend(workload.figures(sides, peer_name)?);
    }
    Ok(figures)
}

impl Workload {
    fn figures(&self, sides: [Side<'_>; 3], peer_name: &str) -> Result<Vec<Figure>> {
        let mut samples: [TurnResults; 3] = Default::default();
        for index in rounds()?.flat_map(|round| in_turn(round, [0, 1, 2])) {
            self.take_turn(sides[index], &mut samples[index])?;
        }
        let [own, peer, folder] = samples;

        let unit = if matches!(self.request, Request::Download) { "MB/s" } else { "/s" };
        let rate = compared(self.name, unit, &own.rates, peer_name, &peer.rates)?;
        let rate = rate.with_plain_folder(quantile(&folder.rates, 0.5), folder.rates);
        let mut figures = vec![Figure { aim: self.aim, ..rate }];
        if let Some((name, aim)) = self.flushes {
            let flushes = compared(name, "each", &own.flushes_each, peer_name, &peer.flushes_each)?;
            figures.push(Figure { aim, ..flushes });
        }
        Ok(figures)
    }

    fn take_turn(&self, side: Side<'_>, samples: &mut TurnResults) -> Result<()> {
        let to = side.address()?;
        let standby = side.home.lab.radiator(STANDBY)?;
        let flushes_before = disk_flushes(standby)?;
        let began = Instant::now();
        let requests = std::thread::scope(|scope| -> Result<usize> {
            let start =
                |client| scope.spawn(move || side.home.lab.as_client(|| self.repeat(to, client, began)));
            let clients: Vec<_> = (0..self.clients).map(start).collect();
            let mut requests = 0;
            for client in clients {
                requests += client.join().map_err(|_| anyhow!("a client has panicked"))???;
            }
            Ok(requests)
        })? as f64;
        let seconds = began.elapsed().as_secs_f64();

        if matches!(self.request, Request::Upload { .. }) {
            std::thread::sleep(WRITE_BACK_TIME);
        }
        let each = if matches!(self.request, Request::Download) { DOWNLOAD_BYTES as f64 / 1e6 } else { 1.0 };
        samples.rates.push(requests * each / seconds);
        samples.flushes_each.push((disk_flushes(standby)? - flushes_before) as f64 / requests);
        Ok(())
    }

    /// Sends one request after another until the turn is over, and returns their number.
    fn repeat(&self, to: SocketAddr, client: usize, began: Instant) -> Result<usize> {
        let body = match self.request {
            Request::Upload { bytes } => vec![b'x'; bytes],
            _ => Vec::new(),
        };
        let mut count = 0;
        while count == 0 || began.elapsed() < TURN_DURATION {
            let (start, response_bytes_min) = match self.request {
                Request::Upload { bytes } => {
                    let number = count % (STORED_MAX_BYTES / bytes / self.clients);
                    (format!("PUT /files/{}-{client}-{number}", self.name), 0)
                }
                Request::IdleGet => ("GET /files/nothing".to_owned(), 0),
                Request::IdlePost => ("POST /".to_owned(), 0),
                Request::Download => (format!("GET /logged/{DOWNLOAD_BYTES}"), DOWNLOAD_BYTES),
            };

            let head = format!("{start} HTTP/1.0\r\nContent-Length: {}\r\n\r\n", body.len());
            let received = exchange(to, head.as_bytes(), &body)?;
            ensure!(received >= response_bytes_min as u64, "{start} has broken off after {received} bytes");
            count += 1;
        }
        Ok(count)
    }
}

impl Side<'_> {
    fn address(self) -> Result<SocketAddr> {
        Ok(SocketAddr::from((self.home.lab.radiator(ACTIVE)?.address(), self.app.port)))
    }
}

/// Sends a request on a new connection. Returns how many bytes follow the status 200.
fn exchange(to: SocketAddr, head: &[u8], body: &[u8]) -> Result<u64> {
    let timeout = Duration::from_secs(APP_TIMEOUT_S);
    let mut stream = TcpStream::connect_timeout(&to, timeout)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.write_all(head)?;
    stream.write_all(body)?;

    let mut status = [0; 12];
    stream.read_exact(&mut status)?;
    ensure!(status == *b"HTTP/1.0 200", "{to} answers {}", String::from_utf8_lossy(&status));
    Ok(io::copy(&mut io::BufReader::with_capacity(256 << 10, stream), &mut io::sink())?)
}
