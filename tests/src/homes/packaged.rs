//! A home of three that runs mail and was installed from the Debian package, with the real apt and dpkg. Each radiator
//! sees this computer's system with changes of its own on top. The lab stands in for systemd.

use super::mail_clients::{ClientsReport, MAIL_SERVICE, MAIL_VOLUME, MailClients, set_password};
use crate::options;
use anyhow::Result;
use std::path::{Path, PathBuf};
use std::process::Command;
use thermidor_lab::command::output;
use thermidor_lab::home::Home;
use thermidor_lab::images::Image;
use thermidor_lab::{Lab, home_images};
use thermidor_machine::replaced_program::runs_replaced_program;

pub const RADIATORS: [&str; 3] = ["salon", "bureau", "ballon"];
/// How long an upgrade may take, s.
const UPGRADE_S: u64 = 900;

/// Mounts the overlays, whose changes are in the folder `$1`, and installs the package `$2`.
const INSTALL: &str = r#"for folder in usr etc var; do
  mkdir -p "$1/$folder/upper" "$1/$folder/work"
  mount -t overlay -o "lowerdir=/$folder,upperdir=$1/$folder/upper,workdir=$1/$folder/work" overlay "/$folder"
done
rm -rf /var/lib/apt/lists/*
dpkg --install "$2""#;

#[derive(Debug)]
pub struct PackagedHome {
    pub home: Home,
    packages: PathBuf,
}

impl PackagedHome {
    /// Installs version 1.0 of [the test packages](../../packages.sh) everywhere, and waits until mail runs.
    pub fn form(test: &str) -> Result<Self> {
        Self::form_from(test, None, &home_images())
    }

    /// The same with the package `first`, if there is one, and with these images.
    pub fn form_from(test: &str, first: Option<&Path>, images: &[Image]) -> Result<Self> {
        let options = options(images)?;
        let program = options.binary.clone();
        let lab = Lab::new(&format!("{test}-{}", std::process::id()), &RADIATORS, options)?;
        let packages = lab.dir().join("packages");
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("packages.sh");
        output(Command::new(script).arg(program).arg(&packages))?;
        let formed = Self { home: Home::new(lab, RADIATORS[0]), packages };
        let first = first.map_or_else(|| formed.package("1"), |first| first.display().to_string());
        for radiator in formed.home.lab.radiators() {
            let system = radiator.dir().join("system");
            radiator.run("sh", &["-ec", INSTALL, "sh", &system.to_string_lossy(), &first])?;
            radiator.install(Path::new("/usr/bin/thermidor"));
        }
        formed.home.form()?;
        set_password(&formed.home)?;
        formed.home.apply(&formed.yaml())?;
        formed.home.wait(180, "mail to run", |s| {
            s.runs_on("mail").is_some()
                && s.address_holder().is_some()
                && RADIATORS.iter().all(|r| s.in_sync(r))
        })?;
        Ok(formed)
    }

    fn yaml(&self) -> String {
        let radiators: String =
            RADIATORS.iter().map(|r| format!("  {r}: {{ heats: room, power: 250 }}\n")).collect();
        format!(
            "home: maison\naddress: {}/24\nradiators:\n{radiators}services:\n{MAIL_SERVICE}volumes:\n{MAIL_VOLUME}",
            self.home.lab.floating()
        )
    }

    /// The path of the package `1`, `2`, `3` or `broken`.
    pub fn package(&self, name: &str) -> String {
        self.packages.join(format!("{name}.deb")).display().to_string()
    }

    /// Runs `thermidor upgrade`, and returns whether it succeeded and everything that it printed.
    pub fn upgrade(&self, args: &[&str]) -> Result<(bool, String)> {
        let radiator = self.home.lab.radiator(self.home.current_radiator())?;
        let done = radiator.thermidor(&[&["upgrade"], args].concat(), UPGRADE_S)?;
        let text = String::from_utf8([done.stdout, done.stderr].concat())?;
        println!("  # thermidor upgrade {}\n{text}", args.join(" "));
        Ok((done.status.success(), text))
    }

    /// The installed version on each radiator.
    pub fn versions(&self) -> Result<Vec<String>> {
        let query = ["--show", "--showformat=${Version}", "thermidor"];
        self.home.lab.radiators().iter().map(|radiator| Ok(radiator.run("dpkg-query", &query)?)).collect()
    }

    pub fn outdated(&self) -> Vec<String> {
        outdated(&self.home.lab)
    }

    /// Does something while mail arrives and clients connect, to the home's address and to each radiator's own.
    pub fn under_mail(&self, act: impl FnOnce() -> Result<()>) -> Result<ClientsReport> {
        let clients = MailClients::start(&self.home.lab)?;
        act()?;
        clients.stop(&self.home.lab)
    }
}

/// The processes that run a replaced program, as `RADIATOR VERB`.
pub fn outdated(lab: &Lab) -> Vec<String> {
    let verbs = ["run", "guard", "ingress", "volume-process"];
    let all = lab.radiators().iter().flat_map(|radiator| verbs.map(|verb| (radiator, verb)));
    all.filter(|(radiator, verb)| {
        radiator.pids_of(verb).iter().any(|pid| runs_replaced_program(&pid.to_string()))
    })
    .map(|(radiator, verb)| format!("{} {verb}", radiator.name()))
    .collect()
}
