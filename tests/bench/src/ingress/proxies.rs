//! What stands between clients and backend: `thermidor ingress` with what guard, daemon and volume process give it, and
//! HAProxy.

use crate::consensus::home::wait_for;
use crate::processes::ChildProcess;
use anyhow::{Context, Result};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError};
use thermidor_fence::lease_page::{LeasePage, PageLease};
use thermidor_fence::volume_locks::VolumeLock;
use thermidor_host::clock::boottime_ns;
use thermidor_host::paths::{Paths, TUNNEL_PORT};
use thermidor_ingress::{IngressStatus, PortRoute, Route, Routes};
use thermidor_model::NodeId;
use thermidor_model::timing::Timing;
use thermidor_raft::Identity;

/// The group has a network of its own, so every port is free.
pub const BACKEND_PORT: u16 = 8000;
pub const HAPROXY_PORT: u16 = 8001;
/// The port of the active radiator's ingress.
pub const INGRESS_PORT: u16 = 8002;
/// The port of a standby's ingress, which passes connections on through a tunnel.
pub const STANDBY_PORT: u16 = 8003;

const SERVICE: &str = "bench";
const EPOCH: u64 = 1;

/// The ingresses of two members. They share one network, so a port belongs to the one that is told of it first.
pub struct Ingresses {
    thermidor: PathBuf,
    active: Paths,
    standby: Paths,
    /// The numbers of the active member and of the standby.
    nodes: [NodeId; 2],
    process: ChildProcess,
    _volume: VolumeLock,
    /// The lease is renewed until this is dropped.
    _renewing: mpsc::Sender<()>,
}

impl Ingresses {
    /// Starts the ingress of the active member.
    pub fn start(thermidor: &Path, active: Paths, standby: Paths) -> Result<Self> {
        active.create()?;
        standby.create()?;
        let nodes = [Identity::load(&active.data)?.node(), Identity::load(&standby.data)?.node()];
        let renewing = keep_lease(LeasePage::create(&active.lease_page())?);
        let volume = VolumeLock::take(&active.run, SERVICE, EPOCH, "data")?;

        routes(nodes, &[INGRESS_PORT])?.save(&active.run)?;
        let process = start_ingress(thermidor, &active, INGRESS_PORT)?;
        let thermidor = thermidor.to_owned();
        Ok(Self { thermidor, active, standby, nodes, process, _volume: volume, _renewing: renewing })
    }

    /// The process of the active member.
    pub fn id(&self) -> u32 {
        self.process.id()
    }

    pub fn start_standby(&self) -> Result<ChildProcess> {
        routes(self.nodes, &[STANDBY_PORT])?.save(&self.standby.run)?;
        let process = start_ingress(&self.thermidor, &self.standby, STANDBY_PORT)?;
        routes(self.nodes, &[INGRESS_PORT, STANDBY_PORT])?.save(&self.active.run)?;
        Ok(process)
    }
}

fn routes(nodes: [NodeId; 2], ports: &[u16]) -> Result<Routes> {
    let to_backend = |&published: &u16| PortRoute { published, target: BACKEND_PORT, proxy_protocol: false };
    let route = Route {
        name: SERVICE.parse()?,
        epoch: EPOCH,
        active: Some(nodes[0]),
        backend: Some(Ipv4Addr::LOCALHOST.into()),
        ports: ports.iter().map(to_backend).collect(),
        park_max_ms: None,
        parts: vec![],
    };

    let tunnel = SocketAddr::from((Ipv4Addr::LOCALHOST, TUNNEL_PORT));
    Ok(Routes {
        members: nodes.map(|node| (node, tunnel)).into(),
        services: vec![route],
        ..Routes::default()
    })
}

/// Renews the service's lease as a guard does, until the result is dropped.
fn keep_lease(page: LeasePage) -> mpsc::Sender<()> {
    let (renewing, ended) = mpsc::channel();
    let timing = Timing::default();
    std::thread::spawn(move || {
        loop {
            let until_ns = boottime_ns() + timing.lease_ms * 1_000_000;
            let renewed = page.set(SERVICE, PageLease { epoch: EPOCH, until_ns });
            renewed.unwrap_or_else(|e| eprintln!("can't renew the lease: {e}"));
            if ended.recv_timeout(Timing::ms(timing.renew_ms)) != Err(RecvTimeoutError::Timeout) {
                return;
            }
        }
    });
    renewing
}

fn start_ingress(thermidor: &Path, paths: &Paths, port: u16) -> Result<ChildProcess> {
    let env = [("THERMIDOR_DATA", paths.data.as_os_str()), ("THERMIDOR_RUN", paths.run.as_os_str())];
    let mut process = ChildProcess::start(thermidor, ["ingress"], &env, &paths.data.join("ingress.log"))?;
    let wanted = SocketAddr::from((Ipv4Addr::UNSPECIFIED, port));
    wait_for("the ingress to listen", || {
        process.check_running()?;
        Ok(IngressStatus::read(&paths.run).filter(|status| status.listening.contains(&wanted)))
    })?;
    Ok(process)
}

/// Returns HAProxy's name and version, such as `HAProxy 2.6.12`.
pub fn haproxy_name() -> Result<String> {
    let output = Command::new("haproxy").arg("-v").output().context("start haproxy")?;
    let text = String::from_utf8_lossy(&output.stdout);
    let version = text.split([' ', '-']).find(|word| word.starts_with(|c: char| c.is_ascii_digit()));
    Ok(format!("HAProxy {}", version.context("`haproxy -v` names no version")?))
}

/// Starts HAProxy with a thread for each core, pipes as large as those of the ingress, and no log.
pub fn start_haproxy(dir: &Path) -> Result<ChildProcess> {
    let configuration = dir.join("haproxy.cfg");
    let text = format!(
        "global
            maxconn 4096
            tune.pipesize 262144
        listen bench
            mode tcp
            option splice-auto
            timeout connect 5s
            timeout client 1m
            timeout server 1m
            bind 127.0.0.1:{HAPROXY_PORT}
            server backend 127.0.0.1:{BACKEND_PORT}\n"
    );
    std::fs::write(&configuration, text).context("write HAProxy's configuration")?;

    let file = configuration.to_str().context("a path is not text")?;
    let mut process = ChildProcess::start_peer("haproxy", &["-db", "-f", file], &dir.join("haproxy.log"))?;
    wait_for("HAProxy to listen", || {
        process.check_running()?;
        Ok(TcpStream::connect((Ipv4Addr::LOCALHOST, HAPROXY_PORT)).ok())
    })?;
    Ok(process)
}
