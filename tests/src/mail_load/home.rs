//! A home of three that runs mail. Its radiators have disks that lose unwritten data in a power cut.

use super::clients::{Endpoints, PASSWORD, USER, mailboxes};
use super::model::INBOX;
use crate::{options, replicas};
use anyhow::{Result, anyhow, ensure};
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};
use thermidor_api::states::{RadiatorState, ReplicaCondition};
use thermidor_lab::Lab;
use thermidor_lab::client::imap::{Imap, ImapError, Listing};
use thermidor_lab::command::output;
use thermidor_lab::home::{Home, Status};
use thermidor_lab::{Radiator, home_images};

pub const RADIATORS: [&str; 3] = ["salon", "bureau", "ballon"];
pub const SERVICE: &str = "mail";
pub const SECOND_VOLUME: &str = "second";
/// How long a home may take until it is whole again by itself, once all faults have ended.
pub const HEAL_TIMEOUT: Duration = Duration::from_secs(120);
/// How long listing all mailboxes may take, including refused sessions.
const LIST_TIMEOUT: Duration = Duration::from_secs(60);
/// The size of each radiator's disk.
const DISK_MIB: u64 = 480;

#[derive(Debug)]
pub struct MailHome {
    home: Home,
}

fn yaml(address: &str, service: Option<&str>) -> String {
    let radiators: String =
        RADIATORS.iter().map(|name| format!("  {name}: {{ heats: room, power: 250 }}\n")).collect();
    let services = |service| {
        format!(
            "services:\n  {service}:\n    recipe: mail\n    settings:\n      domain: maison.example\n      \
         accounts: {{ marie: {{ password: secret:mail/marie }} }}\n    volumes: [ \"mail:/srv/mail\" ]\n"
        )
    };
    format!(
        "home: maison\naddress: {address}/24\nradiators:\n{radiators}\
         placement: {{ minimum_stay: 1s, moves_per_day: 1000 }}\n{}\
         volumes:\n  {SERVICE}: {{ size: 256m, replicas: 3, durability: 2 }}\n",
        service.map(services).unwrap_or_default()
    )
}

impl MailHome {
    /// Forms the home, waits until mail runs and is in sync everywhere, and creates the mailboxes.
    pub fn form(test: &str) -> Result<Self> {
        let name = format!("{test}-{}", std::process::id());
        let mut options = options(&home_images())?;
        options.disk_mib = Some(DISK_MIB);
        options.own_clocks = true;
        let home = Home::new(Lab::new(&name, &RADIATORS, options)?, RADIATORS[0]);
        home.form_with(&["--forget-after=30s"])?;
        home.set_secret("mail/marie", PASSWORD)?;

        let formed = Self { home };
        formed.declare(Some(SERVICE))?;
        formed.wait_until_healed()?;

        formed.imap(|session| {
            for name in mailboxes() {
                match session.request(&format!("CREATE {name}")) {
                    Err(ImapError::Refused(error)) if error.contains("ALREADYEXISTS") => {}
                    made => drop(made?),
                }
            }
            Ok(())
        })?;
        Ok(formed)
    }

    /// Declares mail under this name, or only its volume.
    pub(super) fn declare(&self, service: Option<&str>) -> Result<()> {
        self.home.apply(&yaml(&self.home.lab.floating().to_string(), service))
    }

    /// Gives mail another volume beside its own, and waits until the home is whole with it.
    pub(super) fn add_second_volume(&self) -> Result<()> {
        let mounts = format!(":/srv/mail\", \"{SECOND_VOLUME}:/srv/second\"");
        let declared =
            yaml(&self.home.lab.floating().to_string(), Some(SERVICE)).replace(":/srv/mail\"", &mounts);
        self.home
            .apply(&format!("{declared}  {SECOND_VOLUME}: {{ size: 16m, replicas: 3, durability: 2 }}\n"))?;
        self.wait("the second volume", |s| s.volumes.len() == 2)?;
        self.wait_until_healed().map(drop)
    }

    /// Waits until mail runs under another name.
    pub(super) fn rename(&self, service: &str) -> Result<()> {
        self.declare(Some(service))?;
        self.wait("mail under its new name", |s| s.runs_on(service).is_some()).map(drop)
    }

    pub fn lab(&self) -> &Lab {
        &self.home.lab
    }

    pub fn endpoints(&self) -> Endpoints {
        let at = |port| SocketAddr::from((self.lab().floating(), port));
        Endpoints { smtp: at(25), imap: at(993) }
    }

    /// Waits until any radiator returns a status that meets a condition.
    pub(super) fn wait(&self, what: &str, wanted: impl Fn(&Status) -> bool) -> Result<Status> {
        self.wait_for_agreement(1, what, wanted)
    }

    /// Waits until `count` radiators, queried one after another, return a status that meets a condition.
    fn wait_for_agreement(
        &self,
        count: usize,
        what: &str,
        wanted: impl Fn(&Status) -> bool,
    ) -> Result<Status> {
        let began = Instant::now();
        let mut last = None;
        loop {
            let mut agreeing = 0;
            for name in self.lab().radiators().iter().filter(|it| it.has_power()).map(Radiator::name) {
                match self.home.status_on(name)? {
                    Some(status) if wanted(&status) => {
                        agreeing += 1;
                        if agreeing == count {
                            return Ok(status);
                        }
                    }
                    status => last = status.map(|status| (name, status)).or(last),
                }
            }

            ensure!(began.elapsed() < HEAL_TIMEOUT, "{what} never came; the last to disagree was {last:?}");
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    /// Waits until mail runs and every radiator is on, at its own address, in sync and without a problem. All of them
    /// must say so: one that the leader can't reach has an old state.
    pub fn wait_until_healed(&self) -> Result<Status> {
        let is_there = |s: &Status, radiator: &Radiator| {
            let at = format!("{}:", radiator.address());
            s.member(radiator.name()).is_some_and(|m| {
                m.state == RadiatorState::On
                    && m.votes
                    && m.address.as_ref().is_some_and(|known| known.starts_with(&at))
            })
        };

        self.wait_for_agreement(RADIATORS.len(), "a healed home", |s| {
            s.runs_on(SERVICE).is_some()
                && s.leader.is_some()
                && RADIATORS.iter().all(|r| s.in_sync(r))
                && self.lab().radiators().iter().all(|r| is_there(s, r))
                && s.radiators.iter().all(|m| m.troubles.is_empty())
        })
    }

    fn imap<T: Send>(&self, action: impl Fn(&mut Imap) -> Result<T, ImapError> + Send + Sync) -> Result<T> {
        let began = Instant::now();
        loop {
            let endpoints = self.endpoints();
            let session =
                || Imap::open(endpoints.imap, USER, PASSWORD).and_then(|mut session| action(&mut session));
            match self.lab().as_client(session)? {
                Ok(done) => return Ok(done),
                Err(error) if began.elapsed() > LIST_TIMEOUT => {
                    return Err(anyhow!("IMAP in a healed home: {error:?}"));
                }
                Err(_) => std::thread::sleep(Duration::from_millis(200)),
            }
        }
    }

    /// The contents of all mailboxes.
    pub fn list(&self) -> Result<Listing> {
        let names: Vec<String> = [INBOX.to_owned()].into_iter().chain(mailboxes()).collect();
        self.imap(|session| session.list(&names))
    }

    /// Stops mail cleanly, checks that all replicas have the same file system without errors, and starts mail again.
    pub fn detach_and_check(&self) -> Result<()> {
        self.declare(None)?;
        self.wait("every replica at rest", |s| {
            let resting = |v: &thermidor_lab::home::Volume| {
                v.replicas.iter().all(|r| r.in_sync && r.state != ReplicaCondition::Active)
            };
            s.service(SERVICE).is_none() && s.volumes.iter().all(resting)
        })?;
        self.wait_until_detached()?;

        replicas::check_equal(self.lab(), &RADIATORS, SERVICE)?;
        replicas::check_file_systems(self.lab(), &RADIATORS, SERVICE)?;

        self.declare(Some(SERVICE))?;
        self.wait_until_healed().map(drop)
    }

    /// Waits until the volume is not mounted on any radiator.
    fn wait_until_detached(&self) -> Result<()> {
        let began = Instant::now();
        for radiator in self.lab().radiators() {
            let mounted = || {
                radiator.run("grep", &["-c", "/volumes/mail/", "/proc/mounts"]).is_ok_and(|n| n.trim() != "0")
            };
            while mounted() {
                ensure!(began.elapsed() < HEAL_TIMEOUT, "{} never detached the volume", radiator.name());
                std::thread::sleep(Duration::from_millis(100));
            }
        }
        Ok(())
    }

    /// Copies the radiators' logs and a list of the mailboxes' files into a folder.
    pub fn keep_evidence(&self, to: &Path) -> Result<()> {
        std::fs::create_dir_all(to)?;
        for radiator in self.lab().radiators() {
            let name = radiator.name();
            output(
                std::process::Command::new("cp")
                    .arg("-a")
                    .arg(radiator.dir().join("logs"))
                    .arg(to.join(name)),
            )?;

            let script = "docker logs thermidor.maison.mail 2>&1; docker exec thermidor.maison.mail \
                        sh -c 'cd /srv/mail && find . -type f -ls; postqueue -p; ps -ef' 2>&1 || :";
            std::fs::write(to.join(format!("{name}.mail")), radiator.run("sh", &["-c", script])?)?;
        }
        Ok(())
    }
}
