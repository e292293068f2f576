//! A home of three that runs mail and was installed from the Debian package, with the real apt and dpkg. Each radiator
//! sees this computer's system with changes of its own on top. The lab stands in for systemd.

use super::mail_clients::{ClientsReport, MAIL_SERVICE, MAIL_VOLUME, MailClients, set_password};
use crate::options;
use anyhow::{Context as _, Result, ensure};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use thermidor_api::states::RadiatorState;
use thermidor_api::upgrade::Phase;
use thermidor_host::paths::Paths;
use thermidor_lab::command::{output, until};
use thermidor_lab::home::{Home, Status};
use thermidor_lab::images::Image;
use thermidor_lab::{Lab, home_images};
use thermidor_machine::replaced_program::runs_replaced_program;
use thermidor_machine::upgrade::record::{self, SwitchRecord};

pub const RADIATORS: [&str; 3] = ["salon", "bureau", "ballon"];
pub const WITNESS: &str = "router";
const VERBS: [&str; 4] = ["run", "guard", "ingress", "volume-process"];

/// How long an upgrade may take.
const UPGRADE_TIMEOUT_S: u64 = 900;

/// How long the members may take to reach a phase by themselves.
const PHASE_TIMEOUT: Duration = Duration::from_secs(300);

/// Mounts the overlays, whose changes are in the folder `$system`.
const MOUNT_SCRIPT: &str = r#"for folder in usr etc var; do
  mkdir -p "$system/$folder/upper" "$system/$folder/work"
  mount -t overlay -o "lowerdir=/$folder,upperdir=$system/$folder/upper,workdir=$system/$folder/work" overlay "/$folder"
done"#;

/// What the switcher's unit does at a boot.
const START_SWITCHER: &str =
    r#"setsid --fork /usr/lib/thermidor/thermidor switch </dev/null >>"$THERMIDOR_DATA/upgrade/log" 2>&1"#;

/// A moment of a switch that every participant passes. It may skip single phases.
#[derive(Debug, Clone, Copy)]
pub enum SwitchStep {
    Staged,
    Stopping,
    Trial,
    Starting,
    Returning,
}

impl SwitchStep {
    fn includes(self, phase: &Phase) -> bool {
        match self {
            Self::Staged => !phase.is_over(),
            Self::Stopping => matches!(phase, Phase::Stopping | Phase::Trial),
            Self::Trial => *phase == Phase::Trial,
            Self::Starting => *phase == Phase::Starting,
            Self::Returning => matches!(phase, Phase::Returning { .. }),
        }
    }
}

#[derive(Debug)]
pub struct PackagedHome {
    pub home: Home,
    packages: PathBuf,
    /// The package with which the home was formed.
    first: String,
}

impl PackagedHome {
    /// Installs version 1.0 of [the test packages](../../packages.sh) everywhere, and waits until mail runs.
    pub fn form(test: &str) -> Result<Self> {
        Self::form_from(test, None, &home_images())
    }

    /// Like [`Self::form`], with the package `first`, if there is one, and with these images.
    pub fn form_from(test: &str, first: Option<&Path>, images: &[Image]) -> Result<Self> {
        let options = options(images)?;
        let program = options.binary.clone();
        let lab = Lab::new(&format!("{test}-{}", std::process::id()), &RADIATORS, options)?;

        let packages = lab.dir().join("packages");
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("packages.sh");
        output(Command::new(script).arg(program).arg(&packages))?;
        let first = first.unwrap_or(&packages.join("1.deb")).display().to_string();

        let formed = Self { home: Home::new(lab, RADIATORS[0]), packages, first };
        RADIATORS.iter().try_for_each(|radiator| formed.install_first_package(radiator))?;
        formed.home.form()?;
        set_password(&formed.home)?;
        formed.home.apply(&formed.yaml())?;
        formed.wait_until_whole()?;
        Ok(formed)
    }

    fn install_first_package(&self, machine: &str) -> Result<()> {
        let machine = self.home.lab.radiator(machine)?;
        machine
            .run_at_each_boot(format!("system={}\n{MOUNT_SCRIPT}", machine.dir().join("system").display()))?;
        let install = r#"rm -rf /var/lib/apt/lists/*; dpkg --install "$1""#;
        machine.run("sh", &["-ec", install, "sh", &self.first])?;
        machine.install(Path::new("/usr/bin/thermidor"));
        Ok(())
    }

    /// Lets [`WITNESS`] join, with the first package.
    pub fn add_witness(&mut self) -> Result<()> {
        self.home.lab.add_witness(WITNESS)?;
        self.install_first_package(WITNESS)?;
        self.home.join(WITNESS, &["--witness"])?;
        self.home.start_units(WITNESS, false)?;
        self.wait_until_on(WITNESS)
    }

    pub fn wait_until_on(&self, member: &str) -> Result<()> {
        let is_on = |s: &Status| s.member(member).is_some_and(|it| it.state == RadiatorState::On);
        self.home.wait(120, &format!("{member} to be on"), is_on).map(drop)
    }

    /// Waits until `status` has a warning that contains `text`.
    pub fn wait_for_warning(&self, text: &str) -> Result<()> {
        self.home.wait(120, text, |s| s.warnings.iter().any(|warning| warning.contains(text))).map(drop)
    }

    /// Runs `apt-mark hold` or `unhold` on a member.
    pub fn apt_mark(&self, member: &str, mark: &str) -> Result<()> {
        self.home.lab.radiator(member)?.run("apt-mark", &[mark, "thermidor"])?;
        Ok(())
    }

    pub fn wait_until_whole(&self) -> Result<()> {
        let is_whole = |s: &Status| {
            s.runs_on("mail").is_some()
                && s.address_holder().is_some()
                && RADIATORS.iter().all(|r| s.in_sync(r))
        };
        self.home.wait(180, "mail to run, with its data on every radiator", is_whole).map(drop)
    }

    pub fn yaml(&self) -> String {
        let radiators: String =
            RADIATORS.iter().map(|r| format!("  {r}: {{ heats: room, power: 250 }}\n")).collect();
        format!(
            "home: maison\naddress: {}/24\nradiators:\n{radiators}services:\n{MAIL_SERVICE}volumes:\n{MAIL_VOLUME}",
            self.home.lab.floating()
        )
    }

    /// The path of the package `1`, `2`, `3`, `broken` or `sick`.
    pub fn package(&self, name: &str) -> String {
        self.packages.join(format!("{name}.deb")).display().to_string()
    }

    /// Runs `thermidor upgrade`, and returns whether it succeeded and everything that it printed.
    pub fn upgrade(&self, args: &[&str]) -> Result<(bool, String)> {
        let radiator = self.home.lab.radiator(self.home.current_radiator())?;
        let output = radiator.thermidor(&[&["upgrade", "--yes"], args].concat(), UPGRADE_TIMEOUT_S)?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        println!("  # thermidor upgrade {}\n{text}", args.join(" "));
        Ok((output.status.success(), text))
    }

    /// Installs a package on one radiator, as a person does.
    pub fn apt_install(&self, radiator: &str, package: &str) -> Result<()> {
        // The daemon may be installing a package that it was sent.
        let script = r#"apt-get install --yes --reinstall --allow-downgrades \
            -o APT::Sandbox::User=root -o DPkg::Lock::Timeout=300 "$1""#;
        self.home.lab.radiator(radiator)?.run("sh", &["-ec", script, "sh", &self.package(package)])?;
        Ok(())
    }

    /// The version of the test package whose program the units of each member run.
    pub fn versions(&self) -> Result<Vec<String>> {
        let script = "tail --bytes=3 /usr/bin/thermidor | tr --delete --complement 0-9.";
        self.home.lab.radiators().iter().map(|radiator| Ok(radiator.run("sh", &["-c", script])?)).collect()
    }

    /// The ids of all processes of Thermidor.
    pub fn processes(&self) -> Vec<Vec<u32>> {
        let radiators = self.home.lab.radiators().iter();
        radiators.flat_map(|radiator| VERBS.map(|verb| radiator.pids_of(verb))).collect()
    }

    /// Waits until a radiator's switcher has reached a phase, and returns that.
    pub fn wait_for_phase(&self, radiator: &str, wanted: impl Fn(&Phase) -> bool) -> Result<Phase> {
        let data = self.home.lab.radiator(radiator)?.dir().join("data");
        let paths = Paths { run: data.clone(), data };
        let phase = || SwitchRecord::read(&paths).ok().flatten().map(|record| record.progress.phase);
        let reached = until(PHASE_TIMEOUT, &format!("a phase on {radiator}"), || Ok(phase().filter(&wanted)));
        reached.with_context(|| std::fs::read_to_string(record::log(&paths)).unwrap_or_default())
    }

    pub fn power_on(&self, radiator: &str) -> Result<()> {
        let radiator = self.home.lab.radiator(radiator)?;
        radiator.power_on()?;
        if radiator.dir().join("data/upgrade/switch.json").exists() {
            radiator.run("sh", &["-c", START_SWITCHER])?;
        }
        Ok(())
    }

    /// Installs a package everywhere, and cuts the power of these radiators when the first of them is at that step.
    /// Checks that the home then ends on one version, with all mail that it has accepted.
    pub fn survives_power_cut(&self, package: &str, step: SwitchStep, radiators: &[&str]) -> Result<()> {
        self.under_mail(|| {
            self.stage_everywhere(package)?;
            let phase = self.wait_for_phase(radiators[0], |phase| step.includes(phase))?;
            radiators.iter().try_for_each(|radiator| self.home.lab.radiator(radiator)?.power_off())?;
            println!("the power of {radiators:?} has failed in the phase {phase:?} of the package {package}");
            self.restore_power(radiators)
        })?;

        let versions = self.versions()?;
        ensure!(versions.iter().all(|version| *version == versions[0]), "{versions:?}");
        ensure!(self.outdated().is_empty(), "{:?}", self.outdated());
        Ok(())
    }

    /// On a busy computer the switch would overtake the last apt, so the first switcher is paused until that has ended.
    fn stage_everywhere(&self, package: &str) -> Result<()> {
        let [first, others @ ..] = RADIATORS;
        self.apt_install(first, package)?;
        let machine = self.home.lab.radiator(first)?;
        let switcher = machine.pids_of("switch").pop().context("no switcher runs")?;
        let signal = |name: &str| output(Command::new("kill").args([name, &switcher.to_string()]));

        signal("-STOP")?;
        others.iter().try_for_each(|radiator| self.apt_install(radiator, package))?;
        signal("-CONT")?;
        Ok(())
    }

    /// Restores the power of these radiators, once the others have ended the switch alone.
    fn restore_power(&self, radiators: &[&str]) -> Result<()> {
        if radiators.len() < RADIATORS.len() {
            self.wait_for_phase(self.home.current_radiator(), Phase::is_over)?;
            self.home.wait(120, "mail to run without that radiator", |s| s.runs_on("mail").is_some())?;
        }

        radiators.iter().try_for_each(|radiator| self.power_on(radiator))?;
        for radiator in RADIATORS {
            self.wait_for_phase(radiator, Phase::is_over)?;
        }
        self.wait_until_whole()
    }

    pub fn outdated(&self) -> Vec<String> {
        outdated(&self.home.lab)
    }

    /// Does something while mail arrives, and checks that no accepted message is lost.
    pub fn under_mail(&self, action: impl FnOnce() -> Result<()>) -> Result<ClientsReport> {
        let clients = MailClients::start_sender(&self.home.lab)?;
        action()?;
        clients.stop(&self.home.lab)
    }
}

/// The processes that run a replaced program, as `RADIATOR VERB`.
pub fn outdated(lab: &Lab) -> Vec<String> {
    let all = lab.radiators().iter().flat_map(|radiator| VERBS.map(|verb| (radiator, verb)));
    all.filter(|(radiator, verb)| {
        radiator.pids_of(verb).iter().any(|pid| runs_replaced_program(&pid.to_string()))
    })
    .map(|(radiator, verb)| format!("{} {verb}", radiator.name()))
    .collect()
}
