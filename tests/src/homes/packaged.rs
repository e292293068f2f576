//! A home of three that runs mail and was installed from the Debian package, with the real apt and dpkg. Each radiator
//! sees this computer's system with changes of its own on top. The lab stands in for systemd.

use crate::options;
use anyhow::{Context, Result, ensure};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use thermidor_lab::client::audit::audit;
use thermidor_lab::client::connect_probe::ConnectReport;
use thermidor_lab::client::load::DeliveryReport;
use thermidor_lab::client::smtp::message_id;
use thermidor_lab::command::{output, until};
use thermidor_lab::home::Home;
use thermidor_lab::{ClientProcess, Lab, home_images};
use thermidor_supervisor::replaced_program::runs_replaced_program;

pub const RADIATORS: [&str; 3] = ["salon", "bureau", "ballon"];
const USER: &str = "marie@maison.example";
const PASSWORD: &str = "lavande-et-thym-7";
/// How long an upgrade and its clients may take, s.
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

/// What clients noticed.
#[derive(Debug)]
pub struct ClientsReport {
    pub connections: u64,
    /// Connections that got no greeting.
    pub refused: u64,
    /// Longest wait for a greeting, ms.
    pub longest_wait_ms: u64,
    pub messages: usize,
    /// Accepted messages that are not in the mailbox.
    pub lost: usize,
}

impl PackagedHome {
    /// Installs version 1.0 of [the test packages](../../packages.sh) everywhere, and waits until mail runs.
    pub fn form(test: &str) -> Result<Self> {
        let options = options(&home_images())?;
        let program = options.binary.clone();
        let lab = Lab::new(&format!("{test}-{}", std::process::id()), &RADIATORS, options)?;
        let packages = lab.dir().join("packages");
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("packages.sh");
        output(Command::new(script).arg(program).arg(&packages))?;
        let formed = Self { home: Home::new(lab, RADIATORS[0]), packages };
        for radiator in formed.home.lab.radiators() {
            let system = radiator.dir().join("system");
            radiator.run("sh", &["-ec", INSTALL, "sh", &system.to_string_lossy(), &formed.package("1")])?;
            radiator.install(Path::new("/usr/bin/thermidor"));
        }
        formed.home.form()?;
        formed.home.set_secret("mail/marie", PASSWORD)?;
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
            "home: maison\naddress: {}/24\nradiators:\n{radiators}services:\n  mail:\n    recipe: mail\n    \
             settings: {{ domain: maison.example, accounts: {{ marie: {{ password: \"secret:mail/marie\" }} }} }}\n    \
             volumes: [ \"mail:/srv/mail\" ]\nvolumes:\n  mail: {{ size: 256m }}\n",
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

    /// The processes that run a replaced program, as `RADIATOR VERB`.
    pub fn outdated(&self) -> Vec<String> {
        let verbs = ["run", "guard", "ingress", "volume-process"];
        let all = self.home.lab.radiators().iter().flat_map(|radiator| verbs.map(|verb| (radiator, verb)));
        all.filter(|(radiator, verb)| {
            radiator.pids_of(verb).iter().any(|pid| runs_replaced_program(&pid.to_string()))
        })
        .map(|(radiator, verb)| format!("{} {verb}", radiator.name()))
        .collect()
    }

    /// Does something while mail arrives and clients connect, to the home's address and to each radiator's own.
    pub fn under_mail(&self, act: impl FnOnce() -> Result<()>) -> Result<ClientsReport> {
        let (lab, limit) = (&self.home.lab, UPGRADE_S.to_string());
        let start = |args: &[&str]| ClientProcess::start(lab, &[args, &["--limit-s", &limit]].concat(), &[]);
        let smtp = format!("{}:25", lab.floating());
        let send = |more: &[&str]| {
            start(&[&["smtp", "--to", &smtp, "--rcpt", USER, "--parallel", "1"], more].concat())
        };
        let first: DeliveryReport = send(&["--prefix", "first", "--count", "1"])?.report()?;
        ensure!(first.acknowledged.len() == 1, "mail is not accepted: {first:?}");

        let sender = send(&["--prefix", "during", "--pause-ms", "200"])?;
        let addresses = lab.radiators().iter().map(|radiator| radiator.address()).chain([lab.floating()]);
        let connect = |ip| start(&["connect", "--to", &format!("{ip}:25"), "--every-ms", "100"]);
        let probes = addresses.map(connect).collect::<Result<Vec<_>, _>>()?;
        act()?;
        let probes =
            probes.into_iter().map(ClientProcess::stop).collect::<Result<Vec<ConnectReport>, _>>()?;
        println!("{probes:#?}");
        let sent: DeliveryReport = sender.stop()?;
        ensure!(sent.refused.is_empty(), "messages were refused: {:?}", sent.refused);
        Ok(ClientsReport {
            connections: probes.iter().map(|probe| probe.tried).sum(),
            refused: probes.iter().map(|probe| probe.tried - probe.greeted).sum(),
            longest_wait_ms: probes.iter().map(|probe| probe.longest_wait_ms).max().unwrap_or_default(),
            messages: sent.acknowledged.len(),
            lost: self.missing(&sent.acknowledged)?,
        })
    }

    /// How many of these messages do not reach the mailbox.
    fn missing(&self, names: &[String]) -> Result<usize> {
        let ids: Vec<String> = names.iter().map(|name| message_id(name)).collect();
        let args = ["imap", "--to", &format!("{}:993", self.home.lab.floating()), "--user", USER];
        let mut missing = None;
        let delivered = until(Duration::from_secs(60), "every message", || {
            let present: Vec<String> =
                ClientProcess::start(&self.home.lab, &args, &[("THERMIDOR_IMAP_PASSWORD", PASSWORD)])?
                    .report()?;
            missing = Some(audit(&ids, &present).missing.len());
            Ok((missing == Some(0)).then_some(()))
        });
        missing.with_context(|| format!("can't read the mailbox: {delivered:?}"))
    }
}
