//! GlusterFS for comparison: Debian's package, a volume of three replicas with each brick on a disk of its own,
//! default settings otherwise. It runs in a lab and uses the lab's folders instead of the system's, so its mounts and
//! processes end with the lab.

use super::tool::tool;
use crate::processes::ChildProcess;
use anyhow::{Context, Result, ensure};
use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use thermidor_host::priority;

const VOLUME: &str = "bench";
/// glusterd's own folders, except `/run`, which belongs to the lab.
const OWN_FOLDERS: [&str; 2] = ["/var/lib/glusterd", "/var/log/glusterfs"];
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// A mounted volume. Its processes end when this is dropped, at the latest with the lab.
pub struct Gluster {
    dir: PathBuf,
    bricks: [PathBuf; 3],
    _daemon: ChildProcess,
}

impl Gluster {
    /// Starts GlusterFS in `dir`, with its bricks on `disks`, and mounts the volume. GlusterFS needs the machine's
    /// address, since it refuses loopback.
    pub fn start(dir: &Path, disks: [PathBuf; 3], address: Ipv4Addr) -> Result<Self> {
        let daemon = start_glusterd(dir)?;

        let bricks = disks.map(|disk| disk.join("brick"));
        bricks.iter().try_for_each(std::fs::create_dir_all)?;
        // GlusterFS warns about replicas on one machine, but both sides have them here.
        let create = ["--mode=script", "volume", "create", VOLUME, "replica", "3"];
        let names = bricks.each_ref().map(|brick| format!("{address}:{}", brick.display()));
        let names = names.each_ref().map(String::as_str);
        tool("gluster", &[&create[..], &names, &["force"]].concat())?;
        tool("gluster", &["--mode=script", "volume", "start", VOLUME])?;

        let gluster = Self { dir: dir.to_owned(), bricks, _daemon: daemon };
        let point = gluster.mount();
        std::fs::create_dir_all(&point)?;
        let nice = priority::OTHERS.to_string();
        let source = format!("{address}:/{VOLUME}");
        tool("nice", &["-n", &nice, "mount", "-t", "glusterfs", &source, &point.to_string_lossy()])?;
        gluster.raise_sessions()?;

        gluster.wait_for_bricks()?;
        Ok(gluster)
    }

    /// Waits until all bricks are connected. Before that, files would have fewer than three copies.
    fn wait_for_bricks(&self) -> Result<()> {
        let point = self.mount();
        let began = Instant::now();
        loop {
            let probe = point.join("probe");
            let written = std::fs::write(&probe, "x").is_ok();
            let in_all = self.bricks.iter().all(|brick| brick.join("probe").exists());
            if written && in_all {
                std::fs::remove_file(&probe)?;
                return Ok(());
            }
            ensure!(began.elapsed() < START_TIMEOUT, "the bricks are not all connected");
            std::fs::remove_file(&probe).ok();
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// Bricks and client have sessions of their own, like volume processes, and get the same priority between sessions.
    fn raise_sessions(&self) -> Result<()> {
        let pids = tool("pgrep", &["-f", &format!("^[^ ]*/glusterfsd? .*{}", self.dir.display())])?;
        for pid in pids.lines() {
            match std::fs::write(format!("/proc/{pid}/autogroup"), priority::OTHERS.to_string()) {
                // The kernel does not group by session.
                Err(e) if e.kind() == ErrorKind::NotFound => {}
                written => written.context("raise the priority of GlusterFS")?,
            }
        }
        Ok(())
    }

    pub fn mount(&self) -> PathBuf {
        self.dir.join("mnt")
    }

    pub fn bricks(&self) -> &[PathBuf] {
        &self.bricks
    }

    /// The name of GlusterFS in the figures, with its version.
    pub fn name() -> Result<String> {
        let output = tool("glusterfs", &["--version"])?;
        let first = output.lines().next().unwrap_or_default();
        let version = first.split_whitespace().nth(1).context("no version")?;
        Ok(format!("GlusterFS {version}, replica 3"))
    }
}

/// Starts glusterd with its own folders below `dir`, and waits until it responds.
fn start_glusterd(dir: &Path) -> Result<ChildProcess> {
    for folder in OWN_FOLDERS {
        let own = dir.join(folder.trim_start_matches('/').replace('/', "-"));
        std::fs::create_dir_all(&own)?;
        std::fs::create_dir_all(folder)?;
        tool("mount", &["--bind", &own.to_string_lossy(), folder])?;
    }
    std::fs::create_dir_all("/run/gluster")?;

    let mut glusterd = ["/usr/sbin/glusterd", "/usr/bin/glusterd"].into_iter();
    let glusterd = glusterd.find(|path| Path::new(path).exists()).context("glusterd is not installed")?;
    let daemon = ChildProcess::start_peer(glusterd, &["--no-daemon"], &dir.join("glusterd.log"))?;

    let began = Instant::now();
    while let Err(e) = tool("gluster", &["--mode=script", "volume", "list"]) {
        ensure!(began.elapsed() < START_TIMEOUT, "glusterd does not answer: {e:#}");
        std::thread::sleep(Duration::from_millis(100));
    }
    Ok(daemon)
}

impl Drop for Gluster {
    fn drop(&mut self) {
        let point = self.mount();
        let steps: [(&str, &[&str]); 2] = [
            ("umount", &["-l", &point.to_string_lossy()]),
            ("gluster", &["--mode=script", "volume", "stop", VOLUME, "force"]),
        ];
        for (program, args) in steps {
            if let Err(e) = tool(program, args) {
                eprintln!("left to the lab's end: {e:#}");
            }
        }
    }
}
