//! Real radiators on one computer. Each has its own network, mounts, container engine and processes. They are
//! connected by a switch whose cables can be cut, together with a machine for clients.
//!
//! A lab uses one control group, one folder and its own namespaces. So it can be removed completely: kill the group,
//! delete the folder.
//!
//! [`Lab`] owns the machines and the switch, [`Radiator`] controls one machine, and [`home::Home`] runs `thermidor`
//! commands as a person would. The module [`client`] has the clients that check what a home has kept.
//!
//! ```no_run
//! use std::path::Path;
//! use thermidor_lab::home::Home;
//! use thermidor_lab::{Lab, Options};
//!
//! # fn main() -> anyhow::Result<()> {
//! let options = Options::beside(Path::new("/usr/bin/thermidor"));
//! let home = Home::new(Lab::new("example", &["salon", "bureau", "cave"], options)?, "salon");
//! home.form()?;
//!
//! home.lab.radiator("cave")?.power_off()?;
//! home.wait(60, "a quorum", |status| status.quorum)?;
//! # Ok(())
//! # }
//! ```

#![forbid(unsafe_code)]

pub mod cgroup;
pub mod client;
pub mod client_process;
pub mod command;
pub mod commands;
mod demo;
pub mod disk;
pub mod freeze;
mod gateway;
pub mod held_mounts;
mod hold;
pub mod home;
pub mod images;
pub mod internet;
pub mod jobs;
pub mod namespaces;
pub mod promise;
pub mod radiator;
pub mod registry;
mod stand_ins;
pub mod supervised_process;
pub mod switch;
mod wall_clock;

use cgroup::Cgroup;
pub use client_process::ClientProcess;
pub use command::LabError;
use images::Seed;
pub use images::home_images;
use namespaces::{Machine, OwnNamespaces};
pub use radiator::Radiator;
use radiator::RadiatorSettings;
use registry::Registration;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
use switch::{Port, Switch};
use thermidor_cli::lab::PROGRAM;

/// The floating address of a lab's home.
pub const FLOATING: Port = 50;
pub const CLIENT: Port = 100;
/// The first radiator's port.
const FIRST_RADIATOR_PORT: Port = 11;

/// The most radiators in a lab.
const RADIATORS_MAX: usize = 30;

#[derive(Debug, Clone)]
pub struct Options {
    /// The program `thermidor`, which the radiators run.
    pub binary: PathBuf,
    /// The folder for labs and their images.
    pub base: PathBuf,
    /// The images that the radiators start with. If this is `None`, their engines start empty.
    pub seed: Option<Seed>,
    /// Whether radiators have an engine.
    pub engine: bool,
    /// The size of a separate disk for each radiator's data. The disk can become full, and loses unwritten data in a
    /// power cut. If this is `None`, the data is in a folder on this computer.
    pub disk_mib: Option<u64>,
    /// Whether each radiator has its own wall clock, which [`Radiator::set_clock`] sets.
    pub own_clocks: bool,
    /// Whether the client's machine is the router and the name server of all machines.
    pub routed: bool,
    /// Whether radiators see only control groups of version 2, also on a computer that uses version 1. They then lack the
    /// controllers that version 1 has taken, but have the freezer.
    pub only_cgroup_2: bool,
    /// The program `thermidor-lab`, which the lab starts for its reaper and its clients.
    pub helper: PathBuf,
}

impl Options {
    /// Options for that `thermidor` with `thermidor-lab` beside it, and with the folders that `make` uses. An
    /// installed program keeps its images in `/var/cache`.
    pub fn beside(binary: &Path) -> Self {
        let built_in =
            binary.parent().filter(|folder| folder.ends_with("debug") || folder.ends_with("release"));
        let base =
            built_in.map_or_else(|| "/var/cache/thermidor-lab".into(), |folder| folder.with_file_name("lab"));
        let binary = binary.to_owned();
        Self {
            helper: binary.with_file_name(PROGRAM),
            binary,
            base,
            seed: None,
            engine: true,
            disk_mib: None,
            own_clocks: false,
            routed: false,
            only_cgroup_2: false,
        }
    }

    fn reaper(&self) -> Vec<String> {
        vec![self.helper.to_string_lossy().into_owned(), "lab-reap".into()]
    }

    /// Uses a seed with these images, and builds it first if necessary.
    pub fn with_images(mut self, images: &[images::Image], report: &dyn Fn(&str)) -> Result<Self, LabError> {
        self.seed = Some(images::seed(&self.base, images, &self.reaper(), report)?);
        Ok(self)
    }

    /// Uses a seed with the stand-ins for the images of `examples/apps/`.
    pub fn with_stand_ins(self, report: &dyn Fn(&str)) -> Result<Self, LabError> {
        self.with_images_apart("stand-ins", &stand_ins::stand_ins(), report)
    }

    /// Uses a seed that is kept in a folder of its own, for large images that few labs need.
    pub fn with_images_apart(
        mut self,
        folder: &str,
        images: &[images::Image],
        report: &dyn Fn(&str),
    ) -> Result<Self, LabError> {
        self.seed = Some(images::seed_apart(&self.base, folder, images, &self.reaper(), report)?);
        Ok(self)
    }
}

/// A lab; everything that it created is removed when this is dropped.
#[derive(Debug)]
pub struct Lab {
    // Fields are dropped in this order: processes end first, and the registration removes the rest at last.
    radiators: Vec<Radiator>,
    client: Arc<Machine>,
    switch: Arc<Switch>,
    group: Cgroup,
    name: String,
    dir: PathBuf,
    options: Options,
    /// The library that gives radiators their own wall clocks.
    clock: Option<PathBuf>,
    _registration: Registration,
}

impl Drop for Lab {
    fn drop(&mut self) {
        if let Err(error) = self.hold_if_asked() {
            eprintln!("can't keep the lab running: {error}");
        }

        let checked = self.ensure_no_panic();
        let has_failed = checked.is_err() || std::thread::panicking();

        // Only the runner learns that a test has returned an error, so it asks for the logs of every lab.
        let requested = std::env::var_os("THERMIDOR_LAB_LOGS").map(PathBuf::from);
        let Some(parent) = requested.or_else(|| has_failed.then(|| self.options.base.join("failed"))) else {
            return;
        };
        match self.keep_logs(&parent) {
            Ok(folder) if has_failed => eprintln!("the logs of the radiators are in {}", folder.display()),
            Ok(_) => {}
            Err(error) => eprintln!("can't keep the logs of the radiators: {error}"),
        }

        assert!(checked.is_ok() || std::thread::panicking(), "a process of the product has panicked");
    }
}

impl Lab {
    /// Checks that no process of the product has panicked so far. The lab does this at its end too.
    pub fn ensure_no_panic(&self) -> Result<(), LabError> {
        for log in self.radiators.iter().flat_map(|radiator| promise::logs_of(radiator.dir())) {
            match std::fs::read(&log) {
                Ok(output) => promise::ensure_no_panic(&log.to_string_lossy(), &output)?,
                // Its container has just been removed.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                Err(error) => return Err(command::at("read", &log)(error)),
            }
        }
        Ok(())
    }

    /// Copies the logs of all units to a folder that outlasts the lab.
    fn keep_logs(&self, parent: &Path) -> Result<PathBuf, LabError> {
        let kept = parent.join(&self.name);
        std::fs::create_dir_all(&kept).map_err(command::at("make", &kept))?;
        for radiator in &self.radiators {
            let from = radiator.dir().join("logs");
            let to = kept.join(radiator.name());
            command::output(Command::new("cp").arg("-rT").arg(from).arg(to))?;
        }
        Ok(kept)
    }

    /// Creates a lab with these radiators. They have power, and their engines are starting.
    pub fn new(name: &str, radiators: &[&str], options: Options) -> Result<Self, LabError> {
        let dir = options.base.join("run").join(name);
        let registration = Registration::new(name, &dir, &options.reaper())?;
        let dir = std::fs::canonicalize(&dir).map_err(command::at("find", &dir))?;
        let clock = options.own_clocks.then(|| wall_clock::build(&dir)).transpose()?;

        let group = Cgroup::of_lab(name)?;
        let switch = Arc::new(Switch::start(group.child("switch"))?);
        let own = if options.routed { OwnNamespaces::NetworkAndMounts } else { OwnNamespaces::Network };
        let client = Arc::new(Machine::start(group.child("client"), own)?);
        if options.routed {
            client.script(&gateway::client_script())?;
        }
        switch.plug(CLIENT, &client)?;

        let mut lab = Self {
            radiators: Vec::new(),
            client,
            switch,
            group,
            name: name.to_owned(),
            dir,
            options,
            clock,
            _registration: registration,
        };
        for radiator in radiators {
            lab.add(radiator)?;
        }
        Ok(lab)
    }

    /// Adds a radiator. It has power, and its engine is starting.
    pub fn add(&mut self, name: &str) -> Result<&Radiator, LabError> {
        self.add_with(name, self.options.engine, None)
    }

    /// Adds a machine without an engine, for a witness.
    pub fn add_witness(&mut self, name: &str) -> Result<&Radiator, LabError> {
        self.add_with(name, false, None)
    }

    /// Adds a radiator without images. Its Docker is the one in the folder `usr`, and keeps its images in containerd.
    pub fn add_with_newer_engine(&mut self, name: &str, usr: &Path) -> Result<&Radiator, LabError> {
        self.add_with(name, true, Some(usr.to_owned()))
    }

    fn add_with(
        &mut self,
        name: &str,
        engine: bool,
        newer_engine: Option<PathBuf>,
    ) -> Result<&Radiator, LabError> {
        let refused = |reason: &str| LabError::Refused { name: name.to_owned(), reason: reason.to_owned() };
        if thermidor_model::RadiatorName::new(name).is_err() || ["switch", "client"].contains(&name) {
            return Err(refused("the name is invalid or reserved"));
        }
        if self.radiators.iter().any(|r| r.name() == name) || self.radiators.len() == RADIATORS_MAX {
            return Err(refused("it exists already, or the lab has too many radiators"));
        }

        let seed = if engine && newer_engine.is_none() { self.options.seed.clone() } else { None };
        let settings = RadiatorSettings {
            lab: self.name.clone(),
            name: name.to_owned(),
            port: FIRST_RADIATOR_PORT + self.radiators.len() as Port,
            dir: self.dir.join(name),
            group: self.group.child(name),
            binary: self.options.binary.clone(),
            seed,
            engine,
            newer_engine,
            disk_mib: self.options.disk_mib,
            clock: self.clock.clone(),
            routed: self.options.routed,
            only_cgroup_2: self.options.only_cgroup_2,
        };
        self.radiators.push(Radiator::new(settings, self.switch.clone())?);
        Ok(&self.radiators[self.radiators.len() - 1])
    }

    pub fn radiator(&self, name: &str) -> Result<&Radiator, LabError> {
        let found = self.radiators.iter().find(|r| r.name() == name);
        found.ok_or_else(|| LabError::Unknown { what: "radiator", name: name.to_owned() })
    }

    /// All radiators, in the order of their creation.
    pub fn radiators(&self) -> &[Radiator] {
        &self.radiators
    }

    /// Waits until every radiator's engine answers.
    pub fn engines_ready(&self) -> Result<(), LabError> {
        self.radiators.iter().filter(|r| r.has_engine()).try_for_each(Radiator::engine_ready)
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The home's floating address.
    pub fn floating(&self) -> Ipv4Addr {
        switch::address(FLOATING)
    }

    /// A command that runs on the client's machine.
    pub fn client(&self, program: &str) -> Command {
        self.client.command(program)
    }

    /// Calls `action` on a thread in the client's network.
    pub fn as_client<T: Send>(&self, action: impl FnOnce() -> T + Send) -> Result<T, LabError> {
        self.client.on_network(action)
    }

    /// Cuts one direction: nothing that `from` sends reaches `to`. `client` is the client's machine.
    pub fn cut_way(&self, from: &str, to: &str) -> Result<(), LabError> {
        self.switch.cut(self.port(from)?, self.port(to)?)
    }

    /// Cuts both directions between two machines.
    pub fn cut(&self, one: &str, other: &str) -> Result<(), LabError> {
        self.cut_way(one, other)?;
        self.cut_way(other, one)
    }

    /// Cuts a machine off from all others; its link stays up.
    pub fn cut_all(&self, name: &str) -> Result<(), LabError> {
        self.switch.cut_all(self.port(name)?)
    }

    /// Drops this percentage of the frames that a machine sends.
    pub fn drop_percent(&self, name: &str, percent: u8) -> Result<(), LabError> {
        self.switch.drop_percent(self.port(name)?, percent)
    }

    pub fn heal(&self) -> Result<(), LabError> {
        self.switch.heal()
    }

    /// The switch loses its power: the links of all radiators go down at once.
    pub fn switch_off(&self) -> Result<(), LabError> {
        self.switch.set_links(&self.ports_with_power(), false)
    }

    /// Brings one radiator's link back after [`Self::switch_off`].
    pub fn reconnect(&self, name: &str) -> Result<(), LabError> {
        self.switch.set_links(&[self.port(name)?], true)
    }

    /// Brings all links back.
    pub fn switch_on(&self) -> Result<(), LabError> {
        self.switch.set_links(&self.ports_with_power(), true)
    }

    /// Reboots the switch. After the outage the links return one by one, in this order, and `apart` from one another.
    pub fn reboot_switch(&self, outage: Duration, order: &[&str], apart: Duration) -> Result<(), LabError> {
        self.switch_off()?;
        for (number, name) in order.iter().enumerate() {
            std::thread::sleep(if number == 0 { outage } else { apart });
            self.reconnect(name)?;
        }
        Ok(())
    }

    fn ports_with_power(&self) -> Vec<Port> {
        self.radiators.iter().filter(|radiator| radiator.has_power()).map(Radiator::port).collect()
    }

    fn port(&self, name: &str) -> Result<Port, LabError> {
        if name == "client" { Ok(CLIENT) } else { Ok(self.radiator(name)?.port()) }
    }
}
