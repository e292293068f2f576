//! `auto_update`: a standby builds the image of mail or of the web server again, all radiators take that one at
//! night, and a broken one is taken back without losing mail.
//!
//! The lab reaches no archive of Debian. So its mirror's base image has the service's packages already, and an
//! `apt-get` that only gives one of them another version.

use anyhow::{Context, Result, ensure};
use jiff::{Timestamp, ToSpan, ZonedDateTime};
use serde_json::json;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::Duration;
use thermidor_api::events::Wording;
use thermidor_api::{client, request};
use thermidor_lab::command::until;
use thermidor_lab::home::Home;
use thermidor_lab::images::BASE;
use thermidor_lab::{Lab, Options, home_images};
use thermidor_model::auto_update::AutoUpdateRecord;
use thermidor_model::state::Weight;
use thermidor_model::update::{UpdateEnd, UpdateStage};
use thermidor_model::{ServiceName, State};
use thermidor_services::docker::ImageSource;
use thermidor_services::recipe::mail::mail_image;
use thermidor_services::recipe::web::web_image;
use thermidor_tests::homes::mail_clients::{MAIL_SERVICE, MailClients, set_password};
use thermidor_tests::image_registry::{ImageRegistry, stdout};

const RADIATORS: [&str; 3] = ["salon", "bureau", "cave"];

/// Longer than the interval at which the radiators check their clocks.
const CLOCK_POLL_WAIT: Duration = Duration::from_secs(6);

/// Mail is still accepted and delivered, but nobody can read it.
const BREAK_IMAP: &str = "ln -sf /bin/false /usr/lib/dovecot/imap";

struct UpdatingHome {
    home: Home,
    service: ServiceName,
    image: ImageSource,
    /// The package that gets other versions.
    package: &'static str,
    mirror: ImageRegistry,
    /// The files of the image that the lab begins with.
    files: Vec<u8>,
    began: ZonedDateTime,
}

impl UpdatingHome {
    /// `declared` is the end of home.yaml.
    fn form(name: &str, image: ImageSource, package: &'static str, declared: &str) -> Result<Self> {
        let options = Options { own_clocks: true, ..thermidor_tests::options(&home_images())? };
        let lab = Lab::new(&format!("{name}-update-{}", std::process::id()), &RADIATORS, options)?;
        lab.engines_ready()?;

        let mirror = ImageRegistry::default();
        for radiator in lab.radiators() {
            mirror.serve_as_mirror(radiator)?;
        }

        let first = lab.radiator(RADIATORS[0])?;
        first.run("docker", &["create", "--name", "files", &image.reference()])?;
        let files = stdout(first.command("docker")?.args(["export", "files"]))?;
        first.run("docker", &["rm", "files"])?;

        let home = Home::new(lab, RADIATORS[0]);
        home.form()?;
        set_password(&home)?;
        let radiators = RADIATORS.map(|name| format!("  {name}: {{ heats: room, power: 250 }}\n")).concat();
        let address = home.lab.floating();
        home.apply(&format!(
            "home: maison\naddress: {address}/24\nradiators:\n{radiators}services:\n{declared}"
        ))?;

        Ok(Self {
            home,
            service: ServiceName::new(name).unwrap(),
            image,
            package,
            mirror,
            files,
            began: ZonedDateTime::now(),
        })
    }

    fn state(&self) -> State {
        let paths = self.home.lab.radiator(RADIATORS[0]).unwrap().paths().unwrap();
        client::call(&paths, request::State).unwrap()
    }

    fn record(&self) -> AutoUpdateRecord {
        self.state().auto_update_record(&self.service)
    }

    fn stage(&self) -> Option<UpdateStage> {
        self.state().updates.get(&self.service).map(|update| update.stage)
    }

    fn wait(&self, timeout_s: u64, what: &str, condition: impl Fn() -> bool) -> Result<()> {
        let waited = until(Duration::from_secs(timeout_s), what, || {
            std::thread::sleep(Duration::from_millis(500));
            Ok(condition().then_some(()))
        });
        waited.with_context(|| format!("{:#?}\n{:?}", self.state().events, self.home.status()))
    }

    /// Sets all clocks to a time so many days after the beginning.
    fn set_clocks(&self, day: i32, minutes: i64) -> Result<()> {
        let midnight = self.began.checked_add(day.days())?.start_of_day()?;
        let ahead_s = midnight.timestamp().as_second() + minutes * 60 - Timestamp::now().as_second();
        for radiator in self.home.lab.radiators() {
            radiator.set_clock(ahead_s)?;
        }
        Ok(())
    }

    /// Returns for each radiator the id of an image, or of a container's image.
    fn ids(&self, field: &str, name: &str) -> [Option<String>; 3] {
        RADIATORS.map(|radiator| {
            self.home.lab.radiator(radiator).unwrap().run("docker", &["inspect", "-f", field, name]).ok()
        })
    }

    fn wait_until_all_have(&self, id: &str) -> Result<()> {
        self.wait(300, "that image in all containers", || {
            self.ids("{{.Image}}", &format!("thermidor.maison.{}", self.service))
                .iter()
                .all(|own| own.as_deref() == Some(id))
        })
    }

    /// From now on a build gives the package this suffix, and runs `more`.
    fn publish(&self, suffix: &str, more: &str) -> Result<()> {
        let package = self.package;
        let apt_get = format!(
            "rm -rf /usr/share/thermidor /var/lib/roundcube/plugins/thermidor_*\n\
             [ \"$1\" = install ] || exit 0\ncase $* in *python3-dnspython) exit 0; esac\n{more}\n\
             sed -i '/^Package: {package}$/,/^$/s/^Version: .*/&.{suffix}/' /var/lib/dpkg/status"
        );

        let root = tempfile::tempdir()?;
        let programs = root.path().join("usr/local/sbin");
        std::fs::create_dir_all(&programs)?;
        for (name, text) in [("apt-get", apt_get.as_str()), ("groupadd", ""), ("useradd", "")] {
            std::fs::write(programs.join(name), format!("#!/bin/sh -e\n{text}\n"))?;
            std::fs::set_permissions(programs.join(name), std::fs::Permissions::from_mode(0o755))?;
        }

        let layer = stdout(
            Command::new("tar").args(["-c", "--mode=755", "-f", "-", "usr"]).current_dir(root.path()),
        )?;
        let (_, tag) = BASE.split_once(':').context("the base image has no tag")?;
        self.mirror.publish_layers(tag, &[self.files.as_slice(), layer.as_slice()], &json!({}))
    }

    /// Lets a day pass until the image is built, and returns its id.
    fn build_on(&self, day: i32) -> Result<String> {
        let status = self.home.wait(180, "the service to run on all replicas", |s| {
            s.runs_on(self.service.as_str()).is_some() && RADIATORS.iter().all(|name| s.in_sync(name))
        })?;

        let before = self.record().begun_ms;
        let stage = self.stage();
        for minutes in (8 * 60..16 * 60).step_by(20) {
            self.set_clocks(day, minutes)?;
            std::thread::sleep(CLOCK_POLL_WAIT);
            if self.record().begun_ms != before {
                break;
            }
        }

        self.wait(300, "a build", || {
            let record = self.record();
            record.begun_ms != before && !record.is_building
        })?;
        let prepared = self.record().prepared.with_context(|| format!("{:#?}", self.state().events))?;
        ensure!(Vec::from_iter(prepared.packages.keys()) == [self.package], "{prepared:?}");
        std::thread::sleep(CLOCK_POLL_WAIT);
        ensure!(self.stage() == stage, "an update has begun by day");

        let image = self.image.clone().at_version(Some(prepared.change.new)).reference();
        let ids = RADIATORS.into_iter().zip(self.ids("{{.Id}}", &image));
        let built: Vec<(&str, String)> = ids.filter_map(|(name, id)| Some((name, id?))).collect();
        ensure!(
            built.len() == 1 && status.runs_on(self.service.as_str()) != Some(built[0].0),
            "built by {built:?}"
        );
        Ok(built[0].1.clone())
    }

    /// Tries the image in the night after `day`. No radiator can build now, so the image must come from the one
    /// that has built it.
    fn try_at_night(&self, day: i32, id: &str) -> Result<()> {
        self.mirror.withdraw();
        self.set_clocks(day + 1, 3 * 60 + 10)?;
        self.wait(400, "the new image to be tried", || self.stage() == Some(UpdateStage::Trying))?;
        self.wait_until_all_have(id)
    }

    fn wait_for_end(&self, end: UpdateEnd) -> Result<()> {
        self.wait(420, "the update to be over", || self.record().prepared.is_none())?;
        ensure!(self.stage() == Some(UpdateStage::Over(end)), "{:#?}", self.state().events);
        Ok(())
    }
}

#[test]
fn a_standbys_image_is_taken_by_all_and_a_broken_one_is_taken_back_while_the_mail_stays() -> Result<()> {
    let service = MAIL_SERVICE.replace("settings: { ", "settings: { auto_update: true, probe_every: 5s, ");
    let declared = format!("{service}volumes:\n  mail: {{ size: 256m, replicas: 3 }}\n");
    let updating = UpdatingHome::form("mail", mail_image(), "postfix", &declared)?;

    updating.publish("good", "")?;
    let good = updating.build_on(9)?;
    updating.try_at_night(9, &good)?;
    updating.wait_for_end(UpdateEnd::Good)?;

    updating.publish("bad", BREAK_IMAP)?;
    let bad = updating.build_on(18)?;
    updating.try_at_night(18, &bad)?;
    let clients = MailClients::start_sender(&updating.home.lab)?;
    ensure!(updating.stage() == Some(UpdateStage::Trying), "the broken image has accepted no mail");

    updating.wait_for_end(UpdateEnd::WentBack)?;
    updating.wait_until_all_have(&good)?;
    updating.home.wait(120, "mail to run again", |s| s.runs_on("mail").is_some())?;
    let report = clients.stop(&updating.home.lab)?;
    ensure!(report.messages > 0, "{report:?}");

    ensure!(updating.record().failed.contains_key("postfix"), "{:?}", updating.record());
    let events = updating.state().events;
    let is_reported = events.iter().any(|event| {
        event.fact.weight() == Weight::Mail && Wording::of(&event.fact).text.contains("with all its mail")
    });
    ensure!(is_reported, "{events:#?}");
    Ok(())
}

/// The home has no site: containers keep the real time, so a certificate would have expired by the radiators' clocks.
#[test]
fn the_web_server_gets_newer_packages_at_night_without_a_setting() -> Result<()> {
    let updating = UpdatingHome::form("web", web_image(), "caddy", "  web: { recipe: web }\n")?;
    updating.publish("good", "")?;
    let good = updating.build_on(9)?;
    updating.try_at_night(9, &good)?;
    updating.wait_for_end(UpdateEnd::Good)
}
