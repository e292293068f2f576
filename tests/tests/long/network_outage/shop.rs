//! A home with an app that only a pause keeps whole: Redis with its default settings, uploads without fsync, and a
//! program that ends at the first failed fsync.

use anyhow::{Context, Result, ensure};
use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use thermidor_api::{client, request};
use thermidor_lab::client::line_protocol::Lines;
use thermidor_lab::home::Home;
use thermidor_lab::{CLIENT, Radiator, switch};
use thermidor_model::NodeId;
use thermidor_tests::homes::apps::{
    APP_TIMEOUT_S, declare_apps, eventually, form_with_examples, radiator_of, wait_for_address_at,
    wait_until_whole, write_project_file,
};
use thermidor_tests::homes::uploads::UploadApp;

pub const APP: &str = "shop";
/// The port on the client's machine to which the app sends bytes.
pub const LISTENER_PORT: u16 = 9000;

const UPLOADS: UploadApp = UploadApp { name: APP, port: 8000 };
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(5);
const UPLOAD_INTERVAL: Duration = Duration::from_millis(200);

const KEYS: usize = 150;

pub fn form(test: &str, radiators: &[&str]) -> Result<Home> {
    let home = form_with_examples(test, radiators)?;
    declare(&home)?;
    Ok(home)
}

pub fn declare(home: &Home) -> Result<()> {
    let listener = format!("{} {LISTENER_PORT}", switch::address(CLIENT));
    let compose = include_str!("compose.yaml").replace("@LISTENER@", &listener);
    write_project_file(home, "shop/compose.yaml", &compose)?;
    write_project_file(home, "shop/ticker.py", include_str!("ticker.py"))?;
    write_project_file(home, "shop/server.py", include_str!("../../../src/homes/uploads/server.py"))?;
    declare_apps(home, &["shop: { compose: ./apps/shop, size: 256m }"])?;
    Ok(())
}

/// Waits until the app answers and is in sync everywhere, and returns its radiator.
pub fn settle(home: &Home) -> Result<&Radiator> {
    wait_until_whole(home, APP)?;
    wait_for_address_at(home, APP)?;
    UPLOADS.download(home, "nothing")?;
    radiator_of(home, APP)
}

/// The app's processes on a radiator.
pub fn processes(radiator: &Radiator) -> BTreeSet<u32> {
    let is_part =
        |word: &String| word.contains("redis-server") || word == "/server.py" || word == "/ticker.py";
    radiator.pids_where(|words| words.iter().any(is_part)).into_iter().collect()
}

/// What a pause leaves as it is.
#[derive(Debug, PartialEq)]
pub struct Instance {
    pub processes: BTreeSet<u32>,
    pub epoch: u64,
    pub in_sync: BTreeSet<NodeId>,
    /// A change of this version also shows a replica that has left the set and joined it again.
    pub set_version: u64,
}

impl Instance {
    pub fn on(radiator: &Radiator) -> Result<Self> {
        let state = client::call(&radiator.paths()?, request::State)?;
        let volume = state.volumes.values().find(|it| it.service.as_str() == APP).context("its volume")?;
        Ok(Self {
            processes: processes(radiator),
            epoch: volume.epoch,
            in_sync: volume.in_sync.clone(),
            set_version: volume.set_version,
        })
    }
}

/// One connection to Redis, which is never opened again.
pub struct Redis(Lines<TcpStream>);

impl Redis {
    pub fn connect(home: &Home, ip: Ipv4Addr) -> Result<Self> {
        eventually("Redis to answer", || {
            let to = SocketAddr::from((ip, 6379));
            let stream = home.lab.as_client(|| TcpStream::connect_timeout(&to, UPLOAD_TIMEOUT))??;
            stream.set_read_timeout(Some(Duration::from_secs(APP_TIMEOUT_S)))?;
            let mut redis = Self(Lines::new(stream));
            redis.expect("PING", "+PONG")?;
            Ok(redis)
        })
    }

    pub fn send(&mut self, command: &str) -> Result<()> {
        self.0.send_line(command).with_context(|| format!("send {command}"))
    }

    pub fn read_response(&mut self) -> std::io::Result<String> {
        self.0.read_line()
    }

    pub fn expect(&mut self, command: &str, wanted: &str) -> Result<()> {
        self.send(command)?;
        let response = self.read_response().with_context(|| format!("the answer to {command}"))?;
        ensure!(response == wanted, "Redis answers {command} with {response}, not {wanted}");
        Ok(())
    }

    /// Replaces all keys with new ones, which are only in memory.
    pub fn fill(&mut self) -> Result<()> {
        self.expect("FLUSHALL", "+OK")?;
        (0..KEYS).try_for_each(|key| self.expect(&format!("SET key-{key} warm"), "+OK"))
    }

    pub fn has_all_keys(&mut self) -> Result<()> {
        self.expect("DBSIZE", &format!(":{KEYS}"))
    }
}

/// Causes a fault while a client uploads. Afterwards the app must accept uploads, and have all that it has confirmed.
pub fn under_uploads(home: &Home, round: &str, fault: impl FnOnce() -> Result<()>) -> Result<()> {
    let to = SocketAddr::from((home.lab.floating(), UPLOADS.port));
    let upload = |name: &str| UPLOADS.upload(to, &format!("files/{name}"), &name.repeat(100), UPLOAD_TIMEOUT);
    let is_over = AtomicBool::new(false);
    let keep_uploading = || {
        let numbers = (0..).take_while(|_| !is_over.load(Ordering::Relaxed));
        let names = numbers.map(|number: u64| format!("{round}-{number}"));
        let paced = names.inspect(|_| std::thread::sleep(UPLOAD_INTERVAL));
        paced.filter(|name| upload(name).is_ok()).collect::<Vec<_>>()
    };

    let confirmed = std::thread::scope(|scope| {
        let client = scope.spawn(|| home.lab.as_client(keep_uploading));
        let first = format!("files/{round}-5");
        let outcome = eventually("some uploads", || {
            ensure!(!UPLOADS.download(home, &first)?.is_empty(), "{first} is missing");
            Ok(())
        })
        .and_then(|()| fault())
        .and_then(|()| eventually("an upload", || home.lab.as_client(|| upload(round))?));

        is_over.store(true, Ordering::Relaxed);
        let confirmed = client.join().expect("the client ends")?;
        outcome.map(|()| confirmed)
    })?;

    println!("{round}: {} uploads were confirmed", confirmed.len());
    for name in confirmed {
        ensure!(
            UPLOADS.download(home, &format!("files/{name}"))? == name.repeat(100),
            "the confirmed upload {name} is lost"
        );
    }
    Ok(())
}
