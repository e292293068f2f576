//! A machine of the lab: a network namespace and optionally a mount namespace, kept open by one sleeping process. When
//! its control group is killed, its mounts and network links disappear too.

use super::cgroup::Cgroup;
use super::command::{LabError, at, line, until};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::fs::{self, File};
use std::os::fd::AsFd;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// Which namespaces a machine has of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OwnNamespaces {
    Network,
    NetworkAndMounts,
    /// The machine has only its own mounts. It uses this computer's network, to fetch packages when building images.
    Mounts,
}

impl OwnNamespaces {
    fn flags(self) -> &'static [&'static str] {
        match self {
            OwnNamespaces::Network => &["--net"],
            OwnNamespaces::NetworkAndMounts => &["--mount", "--net"],
            OwnNamespaces::Mounts => &["--mount"],
        }
    }
}

/// A running machine; all its processes are killed when this is dropped.
#[derive(Debug)]
pub struct Machine {
    own: OwnNamespaces,
    /// The group of the whole machine; Docker creates a group for containers inside it.
    group: Cgroup,
    /// The group of the machine's own processes, since a group that contains other groups can't contain processes.
    system: Cgroup,
    holder: Child,
}

/// Joins the control group in the first argument, then executes the other arguments.
const ENTER_SCRIPT: &str = r#"echo $$ >"$1" || exit 125; shift; exec "$@""#;

/// Unmounts this computer's own mounts in the machine's namespace, which would keep them busy otherwise.
const UNMOUNT_SCRIPT: &str = r#"while read -r device point type rest; do
  case "$point:$type:$device" in
    /:*) ;;
    *:fuse:*|*:fuse.*:*|*:nsfs:*|*:/dev/loop*|*:overlay:*) umount -l "$point" 2>/dev/null || : ;;
  esac
done </proc/mounts"#;

impl Machine {
    /// Starts a machine whose processes run in `group`.
    pub fn start(group: Cgroup, own: OwnNamespaces) -> Result<Self, LabError> {
        let system = group.child("system");
        system.make()?;

        let mut command = Command::new("sh");
        command.args(["-c", ENTER_SCRIPT, "lab"]).arg(system.procs_file()).arg("unshare").args(own.flags());
        if own != OwnNamespaces::Network {
            command.args(["--propagation", "private"]);
        }
        command.args(["sleep", "infinity"]).stdin(Stdio::null()).stdout(Stdio::null());
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        let holder = command.spawn().map_err(|source| LabError::Start { command: line(&command), source })?;

        let mut machine = Self { own, group, system, holder };
        machine.wait_for_namespaces()?;
        if own != OwnNamespaces::Network {
            machine.script(UNMOUNT_SCRIPT)?;
        }
        if own != OwnNamespaces::Mounts {
            machine.script("ip link set lo up")?;
        }
        Ok(machine)
    }

    /// Waits until the sleeping process is in its new namespaces.
    fn wait_for_namespaces(&mut self) -> Result<(), LabError> {
        let comm = format!("/proc/{}/comm", self.holder.id());
        until(Duration::from_secs(10), "a machine's namespaces", || {
            if let Ok(Some(status)) = self.holder.try_wait() {
                return Err(LabError::Failed {
                    command: "unshare".into(),
                    status,
                    stderr: "creating namespaces needs root".into(),
                });
            }
            Ok(fs::read_to_string(&comm).is_ok_and(|c| c.trim() == "sleep").then_some(()))
        })
    }

    /// Id of the process that keeps the namespaces open.
    pub fn pid(&self) -> u32 {
        self.holder.id()
    }

    /// The control group with all its processes.
    pub fn group(&self) -> &Cgroup {
        &self.group
    }

    /// A command that runs on this machine, in a new session as systemd units do, so that it does not share its
    /// priority with other processes of this program.
    pub fn command(&self, program: &str) -> Command {
        let mut command = Command::new("setsid");
        command.args(["sh", "-c", ENTER_SCRIPT, "lab"]).arg(self.system.procs_file());
        command.args(["nsenter", "--target", &self.holder.id().to_string()]);
        command.args(self.own.flags()).arg("--").arg(program);
        command
    }

    /// Runs a shell script on this machine.
    pub fn script(&self, script: &str) -> Result<String, LabError> {
        super::command::output(self.command("sh").args(["-ec", script]))
    }

    /// Calls `action` on a thread in this machine's network.
    pub fn on_network<T: Send>(&self, action: impl FnOnce() -> T + Send) -> Result<T, LabError> {
        let path = format!("/proc/{}/ns/net", self.holder.id());
        let path = Path::new(&path);
        let namespace = File::open(path).map_err(at("open", path))?;

        std::thread::scope(|scope| {
            let thread = scope.spawn(|| {
                move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))
                    .map_err(|e| at("enter", path)(e.into()))?;
                Ok(action())
            });
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    /// Kills all its processes; the namespaces end with the last one.
    pub fn end(self) -> Result<(), LabError> {
        self.group.kill()
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if let Err(error) = self.group.kill() {
            tracing::warn!("can't kill all processes of a machine: {error}");
        }
        // This is needed only if killing the group failed.
        self.holder.kill().ok();
        self.holder.wait().ok();
    }
}
