//! A radiator of the lab: a machine with its own container engine and the `thermidor` processes, which are restarted as
//! systemd would do. It can lose its power, freeze, and return.

use super::cgroup::Cgroup;
use super::command::{LabError, at, output, output_and_status, until};
use super::images::Seed;
use super::namespaces::{Machine, OwnNamespaces};
use super::registry::REGISTRY;
use super::supervised_process::Unit;
use super::switch::{OTHER_PORT, PREFIX, Port, Switch, address};
use super::{disk, freeze, gateway};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{Read, Write};
use std::net::Ipv4Addr;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::Arc;
use std::time::Duration;
use thermidor_host::paths::Paths;

/// The name of the engine's unit.
pub const ENGINE: &str = "dockerd";
/// The engine's socket, as a path on the radiator.
const ENGINE_SOCKET: &str = "/run/docker.sock";
/// The folder, inside the radiator's, where `docker login` keeps its logins.
const DOCKER_SETTINGS: &str = "docker-settings";
/// The folder for the sockets of the radiator's processes.
const RUN_DIR: &str = "/run/thermidor";
const SYSTEM_PATH: &str = "/usr/sbin:/usr/bin:/sbin:/bin";

/// How long an engine may take to start.
const ENGINE_START_TIMEOUT: Duration = Duration::from_secs(60);

/// Leaves a machine only the hierarchy of version 2, at its usual place.
const ONLY_CGROUP_2: &str = r#"mkdir /run/cgroup
mount --bind "$(findmnt -n -t cgroup2 -o TARGET | head -1)" /run/cgroup
umount -R /sys/fs/cgroup
mount --move /run/cgroup /sys/fs/cgroup"#;

/// A radiator's fixed properties.
#[derive(Debug)]
pub(super) struct RadiatorSettings {
    pub lab: String,
    pub name: String,
    pub port: Port,
    /// The radiator's folder on this computer.
    pub dir: PathBuf,
    pub group: Cgroup,
    /// The program when the radiator was created; [`Radiator::install`] changes it.
    pub binary: PathBuf,
    pub seed: Option<Seed>,
    pub engine: bool,
    /// The folder `usr` of another Docker than this computer's, which keeps its images in containerd.
    pub newer_engine: Option<PathBuf>,
    /// The size of a separate disk for the radiator's data.
    pub disk_mib: Option<u64>,
    /// The library that gives the radiator its own wall clock.
    pub clock: Option<PathBuf>,
    pub routed: bool,
    pub only_cgroup_2: bool,
}

#[derive(Debug)]
struct Parts {
    settings: RadiatorSettings,
    /// The program `thermidor` that the radiator runs.
    binary: Mutex<PathBuf>,
    switch: Arc<Switch>,
    machine: Mutex<Option<Machine>>,
}

#[derive(Debug)]
pub struct Radiator {
    parts: Arc<Parts>,
    units: Mutex<BTreeMap<String, Unit>>,
    /// Units that start when the power returns.
    enabled: Mutex<Vec<String>>,
    /// Scripts that run when the power returns, before the units.
    boot_scripts: Mutex<Vec<String>>,
}

impl Parts {
    /// The path of its folder on the radiator itself.
    fn inside(&self) -> PathBuf {
        Path::new(REGISTRY).join(&self.settings.lab).join(&self.settings.name)
    }

    fn binary(&self) -> PathBuf {
        self.binary.lock().clone()
    }

    fn with_machine<T>(&self, action: impl FnOnce(&Machine) -> Result<T, LabError>) -> Result<T, LabError> {
        let machine = self.machine.lock();
        action(machine.as_ref().ok_or_else(|| LabError::NoPower(self.settings.name.clone()))?)
    }

    /// A command that runs on the radiator, with the environment of its units.
    fn command(&self, program: &str) -> Result<Command, LabError> {
        let mut command = self.with_machine(|machine| Ok(machine.command(program)))?;
        command
            .env("THERMIDOR_DATA", self.inside().join("data"))
            .env("THERMIDOR_RUN", RUN_DIR)
            .env("THERMIDOR_DOCKER", format!("unix://{ENGINE_SOCKET}"))
            .env("THERMIDOR_CGROUP_PARENT", self.settings.group.child("containers").below_root())
            .env("DOCKER_HOST", format!("unix://{ENGINE_SOCKET}"))
            .env("DOCKER_CONFIG", self.settings.dir.join(DOCKER_SETTINGS))
            .env("RUST_BACKTRACE", "1")
            .envs(self.settings.clock.iter().map(|library| ("LD_PRELOAD", library)));
        Ok(command)
    }

    /// Like [`Self::command`], with the output in a unit's log.
    fn logged_command(&self, unit: &str, program: &str) -> Result<Command, LabError> {
        let path = self.settings.dir.join("logs").join(format!("{unit}.log"));
        let open = || OpenOptions::new().create(true).append(true).open(&path).map_err(at("open", &path));
        let mut command = self.command(program)?;
        command.stdin(Stdio::null()).stdout(open()?).stderr(open()?);
        Ok(command)
    }

    fn engine(&self) -> Result<Command, LabError> {
        let mut command = self.logged_command(ENGINE, "dockerd")?;
        let root = self.inside().join("docker");
        let containers = self.settings.group.child("containers");
        command.arg("--config-file").arg(self.inside().join("daemon.json"));
        command.arg("--data-root").arg(root).args(["--exec-root", "/run/docker"]);
        command.args(["--pidfile", "/run/docker.pid", "--host", &format!("unix://{ENGINE_SOCKET}")]);
        command.args([
            "--exec-opt",
            "native.cgroupdriver=cgroupfs",
            "--cgroup-parent",
            containers.below_root(),
        ]);

        match &self.settings.newer_engine {
            // The seed is in the classic store, which Docker 29 would not choose.
            None => command.args(["--storage-driver", "overlay2"]),
            Some(programs) => command
                .env("PATH", format!("{0}/sbin:{0}/bin:{0}/libexec/docker:{SYSTEM_PATH}", programs.display()))
                .env("DOCKER_MIN_API_VERSION", "1.44")
                .args(["--feature", "containerd-snapshotter=true"]),
        };
        command.args(["--bip", &format!("172.30.{}.1/24", self.settings.port)]);
        Ok(command)
    }
}

impl Radiator {
    pub(super) fn new(settings: RadiatorSettings, switch: Arc<Switch>) -> Result<Self, LabError> {
        for folder in ["data", "docker", "logs"] {
            let path = settings.dir.join(folder);
            fs::create_dir_all(&path).map_err(at("make", &path))?;
        }
        if let Some(seed) = &settings.seed {
            seed.copy_to(&settings.dir.join("docker"))?;
        }

        let engine = settings.engine;
        let binary = Mutex::new(settings.binary.clone());
        let parts = Arc::new(Parts { settings, binary, switch, machine: Mutex::new(None) });
        let radiator = Self {
            parts,
            units: Mutex::default(),
            enabled: Mutex::default(),
            boot_scripts: Mutex::default(),
        };
        radiator.start_machine()?;

        if engine {
            let parts = radiator.parts.clone();
            let unit = Unit::start(ENGINE, Box::new(move || parts.engine()));
            radiator.units.lock().insert(ENGINE.to_owned(), unit);
        }
        Ok(radiator)
    }

    pub fn name(&self) -> &str {
        &self.parts.settings.name
    }

    /// The radiator's address on the lab's network.
    pub fn address(&self) -> Ipv4Addr {
        address(self.parts.settings.port)
    }

    /// An address that no machine has, for [`Radiator::change_address`].
    pub fn other_address(&self) -> Ipv4Addr {
        address(self.parts.settings.port + OTHER_PORT)
    }

    /// Replaces the radiator's address, as a router may do. A power cut brings the first address back.
    pub fn change_address(&self, old: Ipv4Addr, new: Ipv4Addr) -> Result<(), LabError> {
        let change = format!("ip addr del {old}/{PREFIX} dev eth0\nip addr add {new}/{PREFIX} dev eth0");
        self.parts.with_machine(|machine| machine.script(&change)).map(drop)
    }

    /// Runs a script now, and whenever the power returns.
    pub fn run_at_each_boot(&self, script: String) -> Result<(), LabError> {
        self.parts.with_machine(|machine| machine.script(&script))?;
        self.boot_scripts.lock().push(script);
        Ok(())
    }

    /// Its port on the switch.
    pub fn port(&self) -> Port {
        self.parts.settings.port
    }

    pub fn has_engine(&self) -> bool {
        self.parts.settings.engine
    }

    /// Its folder on this computer, with `data`, `docker` and `logs`.
    pub fn dir(&self) -> &Path {
        &self.parts.settings.dir
    }

    pub(super) fn has_own_disk(&self) -> bool {
        self.parts.settings.disk_mib.is_some()
    }

    pub fn has_power(&self) -> bool {
        self.parts.machine.lock().is_some()
    }

    /// Returns a command that runs on the radiator, with the environment of its units.
    pub fn command(&self, program: &str) -> Result<Command, LabError> {
        self.parts.command(program)
    }

    /// Runs a program on the radiator and returns its output.
    pub fn run(&self, program: &str, args: &[&str]) -> Result<String, LabError> {
        output(self.command(program)?.args(args))
    }

    /// Returns a `thermidor` command that runs on the radiator, for at most `limit_s` seconds.
    pub fn thermidor_command(&self, args: &[&str], limit_s: u64) -> Result<Command, LabError> {
        let mut command = self.command("timeout")?;
        command.args(["--kill-after=5", &limit_s.to_string()]).arg(self.parts.binary()).args(args);
        Ok(command)
    }

    /// Runs a `thermidor` command on it, for at most `limit_s` seconds, and returns its output and exit code.
    pub fn thermidor(&self, args: &[&str], limit_s: u64) -> Result<Output, LabError> {
        let output = output_and_status(&mut self.thermidor_command(args, limit_s)?)?;
        crate::promise::ensure_no_panic(&format!("a command on {}", self.name()), &output.stderr)?;
        Ok(output)
    }

    /// Returns a command line that opens a shell on the radiator, with `thermidor` in the path.
    pub fn shell_command(&self) -> Result<String, LabError> {
        let pid = self.parts.with_machine(|machine| Ok(machine.pid()))?;
        let binary = self.parts.binary();
        let bin = binary.parent().unwrap_or(Path::new("/")).display();
        let data = self.parts.inside().join("data");
        Ok(format!(
            "nsenter -t {pid} -m -n env PATH={bin}:$PATH THERMIDOR_DATA={} THERMIDOR_RUN={RUN_DIR} \
             DOCKER_HOST=unix://{ENGINE_SOCKET} DOCKER_CONFIG={} bash",
            data.display(),
            self.dir().join(DOCKER_SETTINGS).display()
        ))
    }

    /// Installs another version of the program. Units run it from their next start on.
    pub fn install(&self, binary: &Path) {
        *self.parts.binary.lock() = binary.to_owned();
    }

    /// Starts a unit that runs `thermidor` with these arguments. The first argument is the unit's name.
    pub fn spawn(&self, args: &[&str]) -> Result<(), LabError> {
        let name = args.first().copied().unwrap_or("thermidor").to_owned();
        let args: Vec<String> = args.iter().map(|a| (*a).to_owned()).collect();
        let make_command = {
            let parts = self.parts.clone();
            let name = name.clone();
            move || {
                let binary = parts.binary().to_string_lossy().into_owned();
                let mut command = parts.logged_command(&name, &binary)?;
                command.args(&args);
                Ok(command)
            }
        };

        let unit = Unit::start(&name, Box::new(make_command));
        // An earlier unit of the same name is dropped here, which ends it.
        self.units.lock().insert(name, unit);
        Ok(())
    }

    /// Calls `action` with the unit of that name.
    pub fn unit<T>(&self, name: &str, action: impl FnOnce(&Unit) -> T) -> Result<T, LabError> {
        let units = self.units.lock();
        let unit = units.get(name);
        unit.map(action).ok_or_else(|| LabError::Unknown { what: "unit", name: name.to_owned() })
    }

    /// Waits until the engine answers.
    pub fn engine_ready(&self) -> Result<(), LabError> {
        until(ENGINE_START_TIMEOUT, &format!("{}'s engine", self.name()), || Ok(self.ping().then_some(())))
    }

    /// The engine's socket, as a path on this computer. Valid while the radiator has power.
    pub fn engine_socket(&self) -> Result<PathBuf, LabError> {
        self.host_path(Path::new(ENGINE_SOCKET))
    }

    /// Converts a path on the radiator to one on this computer. Valid while the radiator has power.
    pub fn host_path(&self, path: &Path) -> Result<PathBuf, LabError> {
        let root = self.parts.with_machine(|m| Ok(PathBuf::from(format!("/proc/{}/root", m.pid()))))?;
        Ok(root.join(path.strip_prefix("/").unwrap_or(path)))
    }

    /// The folders of its `thermidor`, as paths on this computer. Valid while the radiator has power.
    pub fn paths(&self) -> Result<Paths, LabError> {
        Ok(Paths {
            data: self.host_path(&self.parts.inside().join("data"))?,
            run: self.host_path(Path::new(RUN_DIR))?,
        })
    }

    /// Calls `action` on a thread in the radiator's network.
    pub fn on_network<T: Send>(&self, action: impl FnOnce() -> T + Send) -> Result<T, LabError> {
        self.parts.with_machine(|machine| machine.on_network(action))
    }

    fn ping(&self) -> bool {
        let connected = self.engine_socket().ok().and_then(|path| UnixStream::connect(path).ok());
        let Some(mut stream) = connected else { return false };

        let mut response = String::new();
        stream.set_read_timeout(Some(Duration::from_secs(2))).is_ok()
            && stream.write_all(b"GET /_ping HTTP/1.0\r\n\r\n").is_ok()
            && stream.read_to_string(&mut response).is_ok()
            && response.contains("200 OK")
    }

    /// Ids of all processes on it that run `thermidor` with `verb` as the first argument, e.g. `volume-process`.
    pub fn pids_of(&self, verb: &str) -> Vec<u32> {
        let binary = self.parts.settings.binary.file_name();
        self.pids_where(|args| {
            args.first().is_some_and(|program| Path::new(program).file_name() == binary)
                && args.get(1).is_some_and(|arg| arg == verb)
        })
    }

    /// Ids of all processes on it whose command line matches, including those in containers.
    pub fn pids_where(&self, matches: impl Fn(&[String]) -> bool) -> Vec<u32> {
        let args = |pid: &u32| -> Vec<String> {
            // A process that has ended has no command line.
            let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            line.split(|b| *b == 0).map(|w| String::from_utf8_lossy(w).into_owned()).collect()
        };
        self.parts.settings.group.pids().into_iter().filter(|pid| matches(&args(pid))).collect()
    }

    /// Whether any process whose command line matches exists and is not frozen by the guard.
    pub fn runs_any(&self, matches: impl Fn(&[String]) -> bool) -> Result<bool, LabError> {
        for pid in self.pids_where(matches) {
            if !super::cgroup::is_frozen(pid)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Cuts its power: kills (-9) all its processes and takes its network link down. A separate disk loses unwritten
    /// data.
    pub fn power_off(&self) -> Result<(), LabError> {
        let Some(machine) = self.parts.machine.lock().take() else { return Ok(()) };

        // Every step runs even if an earlier one fails.
        let unplugged = self.parts.switch.unplug(self.port());
        let data = self.parts.inside().join("data");
        let lost = if self.has_own_disk() { disk::cut(&machine, &data) } else { Ok(()) };
        let ended = machine.end();

        let units = self.units.lock();
        let wanted: Vec<String> =
            units.iter().filter(|(_, u)| u.should_run()).map(|(n, _)| n.clone()).collect();
        units.values().for_each(Unit::down9);
        *self.enabled.lock() = wanted;

        unplugged.and(lost).and(ended)
    }

    /// Shuts the radiator down as an init system does: signals the daemon, waits for it, and then cuts the power.
    pub fn shut_down(&self) -> Result<(), LabError> {
        self.unit("run", |daemon| daemon.down_by(rustix::process::Signal::POWER, Duration::from_secs(300)))??;
        self.power_off()?;
        self.enabled.lock().push("run".into());
        Ok(())
    }

    /// Restores its power: the units that ran before start again, all at once.
    pub fn power_on(&self) -> Result<(), LabError> {
        if self.has_power() {
            return Ok(());
        }
        self.start_machine()?;

        let units = self.units.lock();
        for name in self.enabled.lock().drain(..) {
            if let Some(unit) = units.get(&name) {
                unit.up();
            }
        }
        Ok(())
    }

    /// Freezes all its processes, including those in containers; the network link stays up.
    pub fn freeze(&self) -> Result<(), LabError> {
        freeze::freeze(&self.parts.settings.group)
    }

    /// Ends a freeze.
    pub fn thaw(&self) -> Result<(), LabError> {
        freeze::thaw(&self.parts.settings.group)
    }

    fn start_machine(&self) -> Result<(), LabError> {
        let settings = &self.parts.settings;
        let machine = Machine::start(settings.group.clone(), OwnNamespaces::NetworkAndMounts)?;

        let outside = settings.dir.display();
        let inside = self.parts.inside();
        let inside = inside.display();
        let data = match settings.disk_mib {
            None => format!("mount --bind {outside}/data {inside}/data"),
            Some(mib) => {
                disk::mount_script(&settings.dir.join("disk"), mib, &self.parts.inside().join("data"))
            }
        };
        // An engine that has to switch forwarding on denies it by default, as on a real machine.
        machine.script(&format!(
            "mount -t tmpfs -o mode=755 tmpfs /run\n\
             echo 0 >/proc/sys/net/ipv4/ip_forward\n\
             mkdir -p {inside}/data {inside}/docker {RUN_DIR} /run/lock\n\
             {data}\n\
             mount --bind {outside}/docker {inside}/docker\n\
             echo '{{}}' >{inside}/daemon.json"
        ))?;
        if settings.only_cgroup_2 {
            machine.script(ONLY_CGROUP_2)?;
        }

        self.parts.switch.plug(settings.port, &machine)?;
        if settings.routed {
            machine.script(&gateway::radiator_script(address(crate::CLIENT)))?;
        }
        for script in self.boot_scripts.lock().iter() {
            machine.script(script)?;
        }

        *self.parts.machine.lock() = Some(machine);
        Ok(())
    }
}
