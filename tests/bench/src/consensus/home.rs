//! Our side: a home of three `thermidor run` on loopback, and clients that use the same network API as guards and
//! volume processes.

use super::load::{LastValues, StoreClient, Value};
use crate::processes::{ChildProcess, free_port};
use anyhow::{Context, Result, bail, ensure};
use std::ffi::OsStr;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_api::{client, request};
use thermidor_host::paths::Paths;
use thermidor_lab::home::Status;
use thermidor_model::state::{Sealed, State};
use thermidor_model::{Command as HomeCommand, Outcome};
use thermidor_raft::{HomeClient, ProposeError};

pub const MEMBERS: [&str; 3] = ["salon", "bureau", "ballon"];
/// How long any step except a put may take.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long one put may take.
const PUT_TIMEOUT: Duration = Duration::from_secs(10);

/// One member's folders, listener and daemon.
#[derive(Debug)]
struct RaftMember {
    name: &'static str,
    paths: Paths,
    listen: SocketAddr,
    daemon: Option<ChildProcess>,
}

#[derive(Debug)]
pub struct RaftHome {
    thermidor: PathBuf,
    members: Vec<RaftMember>,
    dir: PathBuf,
}

/// Calls `poll` until it returns a value.
pub fn wait_for<T>(what: &str, mut poll: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    let began = Instant::now();
    loop {
        if let Some(value) = poll()? {
            return Ok(value);
        }
        ensure!(
            began.elapsed() < STEP_TIMEOUT,
            "after {} s still waiting for {what}",
            STEP_TIMEOUT.as_secs()
        );
        std::thread::sleep(Duration::from_millis(20));
    }
}

impl RaftMember {
    fn command(&self, thermidor: &Path) -> Command {
        let mut command = Command::new(thermidor);
        command.env("THERMIDOR_DATA", &self.paths.data).env("THERMIDOR_RUN", &self.paths.run);
        command
    }

    /// Runs a command on this member and returns its output.
    fn run_command(&self, thermidor: &Path, args: &[&str]) -> Result<String> {
        let output = self.command(thermidor).args(args).output().context("start thermidor")?;
        let text = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        ensure!(output.status.success(), "`thermidor {}` on {}: {text}", args.join(" "), self.name);
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    fn start(&mut self, thermidor: &Path, dir: &Path) -> Result<()> {
        // No engine is needed, since the home declares no service.
        let engine = OsStr::new("unix:///nonexistent/engine.sock");
        let env = [
            ("THERMIDOR_DATA", self.paths.data.as_os_str()),
            ("THERMIDOR_RUN", self.paths.run.as_os_str()),
            ("THERMIDOR_DOCKER", engine),
        ];
        let log = dir.join(format!("{}.log", self.name));
        self.daemon = Some(ChildProcess::start(thermidor, ["run"], &env, &log)?);
        Ok(())
    }
}

impl RaftHome {
    /// Founds the home in that folder and waits until all three members vote.
    pub fn form(thermidor: &Path, dir: &Path) -> Result<Self> {
        let member = |name| -> Result<RaftMember> {
            let data = dir.join(name);
            let run = dir.join(format!("{name}.run"));
            Ok(RaftMember { name, paths: Paths { data, run }, listen: free_port()?, daemon: None })
        };
        let members = MEMBERS.into_iter().map(member).collect::<Result<Vec<_>>>()?;
        let mut home = Self { thermidor: thermidor.to_owned(), members, dir: dir.to_owned() };

        // The first member founds the home.
        let listen = home.members[0].listen.to_string();
        let args = ["init", "bench", "--radiator", MEMBERS[0], "--listen", &listen];
        home.members[0].run_command(thermidor, &args)?;
        home.start(0)?;
        home.wait("a leader", |status| status.leader.is_some())?;

        // The others join by invitation.
        for (index, name) in MEMBERS.into_iter().enumerate().skip(1) {
            let token = home.members[0].run_command(thermidor, &["invite"])?;
            let listen = home.members[index].listen.to_string();
            let args = ["join", token.trim(), "--radiator", name, "--listen", &listen];
            home.members[index].run_command(thermidor, &args)?;
            home.start(index)?;
        }
        home.wait("three voters", |status| status.voters() == MEMBERS.len())?;
        Ok(home)
    }

    pub fn start(&mut self, index: usize) -> Result<()> {
        self.members[index].start(&self.thermidor, &self.dir)
    }

    /// Waits until the status, from a running member, meets a condition.
    fn wait(&self, what: &str, wanted: impl Fn(&Status) -> bool) -> Result<Status> {
        let running = self.members.iter().find(|m| m.daemon.is_some()).context("no member runs")?;
        wait_for(what, || {
            // There is no status while the member starts or the home has no leader.
            let output = running.run_command(&self.thermidor, &["status", "-o", "json"]).unwrap_or_default();
            Ok(serde_json::from_str::<Status>(&output).ok().filter(&wanted))
        })
    }

    pub fn leader(&self) -> Result<usize> {
        let status = self.wait("a leader", |status| status.leader.is_some())?;
        let index = MEMBERS.iter().position(|name| status.leader.as_deref() == Some(*name));
        index.context("the leader is no member")
    }

    /// A member's data folder.
    pub fn data(&self, index: usize) -> &Path {
        &self.members[index].paths.data
    }

    /// Kills a member's daemon (-9).
    pub fn kill9(&mut self, index: usize) -> Result<()> {
        let Some(mut daemon) = self.members[index].daemon.take() else { bail!("it does not run") };
        daemon.kill9()
    }

    /// Opens connections, each with its own TLS session.
    pub fn connect(&self, count: usize) -> Result<Vec<Arc<HomeConnection>>> {
        let data = &self.members[0].paths.data;
        let open =
            |_| Ok(Arc::new(HomeConnection(HomeClient::open(data).context("open a way into the home")?)));
        (0..count).map(open).collect()
    }

    /// Fails if a daemon has ended unexpectedly.
    pub fn check_running(&mut self) -> Result<()> {
        self.members.iter_mut().filter_map(|m| m.daemon.as_mut()).try_for_each(ChildProcess::check_running)
    }

    /// The state that a member has applied.
    fn state(&self, index: usize) -> Result<State> {
        let member = &self.members[index];
        let response = client::call(&member.paths, request::State);
        response.with_context(|| format!("ask {} for its state", member.name))
    }

    /// Waits until a member has applied all puts, and returns the keys with a different value.
    pub fn differing(&self, index: usize, last: &LastValues) -> Result<Vec<String>> {
        let began = Instant::now();
        // A member that has just started does not answer yet.
        wait_for("its answer", || Ok(self.state(index).ok()))?;

        loop {
            let state = self.state(index)?;
            let differs = |(key, values): &(&String, &Vec<Value>)| {
                let stored = state.secrets.get(*key);
                stored.is_none_or(|sealed| values.iter().all(|value| sealed.bytes != value))
            };
            let differing: Vec<String> = last.iter().filter(differs).map(|(key, _)| key.clone()).collect();
            if differing.is_empty() || began.elapsed() > STEP_TIMEOUT {
                return Ok(differing);
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

/// A client of the home with its own connections. A put is the command that stores a sealed secret: 256 bytes of state
/// under a name.
pub struct HomeConnection(HomeClient);

impl HomeConnection {
    /// Puts a value; the error shows whether it was certainly not stored.
    pub async fn propose(&self, key: String, value: &Value) -> Result<Outcome, ProposeError> {
        let sealed = Some(Sealed { nonce: [0; 12], bytes: value.to_vec(), key: 0 });
        let command = HomeCommand::SetSecret { name: key, sealed };
        self.0.propose(command, tokio::time::Instant::now() + PUT_TIMEOUT).await
    }
}

impl StoreClient for HomeConnection {
    async fn put(&self, key: String, value: Value) -> Result<()> {
        let outcome = self.propose(key, &value).await.context("a put in the home")?;
        ensure!(outcome == Outcome::Done, "a put was refused: {outcome:?}");
        Ok(())
    }
}
