//! Processes that a group starts. They are killed when the group ends for any reason.

use crate::group::BenchEnvironment;
use anyhow::{Context, Result, ensure};
use std::ffi::OsStr;
use std::fs::File;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use thermidor_host::priority;

/// A free port.
pub fn free_port() -> Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0").context("find a free port")?;
    listener.local_addr().context("find a free port")
}

/// A process that is killed when this value is dropped or this program ends.
#[derive(Debug)]
pub struct ChildProcess {
    child: Child,
    description: String,
}

/// Starts processes that only use processor time, each in its own session like a container.
pub fn busy_loops(environment: &BenchEnvironment, for_each_core: usize) -> Result<Vec<ChildProcess>> {
    let cores = std::thread::available_parallelism().context("count the cores")?.get();
    let log = environment.scratch.join("busy.log");
    let start = |_| ChildProcess::start(Path::new("setsid"), ["sh", "-c", "while :; do :; done"], &[], &log);
    (0..for_each_core * cores).map(start).collect()
}

impl ChildProcess {
    /// Starts the process, with its output in a file.
    ///
    /// The kernel kills it when the thread that started it ends, so that thread must keep running.
    pub fn start<'a>(
        program: &Path,
        args: impl IntoIterator<Item = &'a str>,
        env: &[(&str, &OsStr)],
        log: &Path,
    ) -> Result<Self> {
        let open_log = || File::options().create(true).append(true).open(log).context("open its log");
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "--"]).arg(program).args(args).envs(env.iter().copied());
        command.stdin(Stdio::null()).stdout(open_log()?).stderr(open_log()?);
        let description = format!("{} (log: {})", program.display(), log.display());
        let child = command.spawn().with_context(|| format!("start {}", program.display()))?;
        Ok(Self { child, description })
    }

    /// Starts a program that ours is compared with, at the priority that ours gives itself.
    pub fn start_peer(program: &str, args: &[&str], log: &Path) -> Result<Self> {
        let nice = priority::OTHERS.to_string();
        Self::start(Path::new("nice"), [&["-n", &nice, program], args].concat(), &[], log)
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Fails if the process has ended.
    pub fn check_running(&mut self) -> Result<()> {
        let ended = self.child.try_wait().context("look after a process")?;
        ensure!(ended.is_none(), "a process ended unexpectedly: {}", self.description);
        Ok(())
    }

    /// Kills the process (-9) and waits until it has ended.
    pub fn kill9(&mut self) -> Result<()> {
        self.child.kill().context("kill a process")?;
        self.child.wait().context("wait for a killed process")?;
        Ok(())
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        // `kill` fails if it has ended already; `wait` reaps it in both cases.
        self.child.kill().ok();
        self.child.wait().ok();
    }
}
