//! A home is upgraded from a released version, one radiator after another, while mail arrives and a client writes.
//! Between two upgrades the services move and a radiator loses its power, so every pair of versions works together. `make test TIER=upgrade`
//! builds the released program.

use anyhow::{Context, Result, ensure};
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;
use thermidor_lab::command::{LabError, until};
use thermidor_lab::home::Home;
use thermidor_lab::images::{BuildSource, Image};
use thermidor_lab::{Lab, Options, home_images};
use thermidor_model::state::FORMAT;
use thermidor_services::docker::ImageSource;
use thermidor_services::recipe::image_context::{Asset, image};
use thermidor_services::recipe::mail::mail_image;
use thermidor_tests::homes::agreement::{GreetedClient, Sight};
use thermidor_tests::homes::mail_clients::{MAIL_SERVICE, MAIL_VOLUME, MailClients, set_password};
use thermidor_tests::homes::new_image::upgrade_without_mirror;
use thermidor_tests::homes::packaged::{PackagedHome, outdated};
use thermidor_tests::homes::three_radiators::{RADIATORS, RecordHome, SERVICE};
use thermidor_tests::image_registry::stdout;
use thermidor_tests::options;

/// The environment variable with the path of the released `thermidor`.
const RELEASED: &str = "THERMIDOR_RELEASED";

/// The environment variable with its commit.
const COMMIT: &str = "THERMIDOR_RELEASED_COMMIT";

/// The releases after which CHANGELOG.md leaves steps to a person.
const WITH_STEPS_BY_HAND: [&str; 2] = ["8816656", "1b6871b"];

fn released_program() -> Result<PathBuf> {
    std::env::var_os(RELEASED).map(PathBuf::from).context("run `make test TIER=upgrade`")
}

/// The mail image of the released version. A lab's radiators can't build it themselves, for they have no internet.
fn released_mail_image() -> Result<Image> {
    let commit = std::env::var(COMMIT).context("run `make test TIER=upgrade`")?;
    let show = |path: &str| stdout(Command::new("git").arg("show").arg(format!("{commit}:services/{path}")));
    let asset = |path: &'static str| -> Result<Asset> {
        let bytes = show(&format!("mail/{path}"))?.leak();
        Ok(Asset { path, executable: bytes.starts_with(b"#!"), bytes })
    };
    // The recipe lists the files in their order. That of the first release has another form.
    let recipe: &str = String::from_utf8(show("src/recipe/mail.rs").unwrap_or_default())?.leak();
    let mut files: Vec<&str> =
        recipe.split("asset!(\"").skip(1).filter_map(|rest| rest.split('"').next()).collect();
    if files.is_empty() {
        files = vec!["Dockerfile", "main.cf", "master.cf", "dovecot.conf", "entrypoint"];
    }
    let source = image("mail", &files.into_iter().map(asset).collect::<Result<Vec<_>>>()?);
    let ImageSource::Build { context, .. } = &source else { anyhow::bail!("mail is not built") };
    Ok(Image { tag: source.reference(), context: BuildSource::Packed(context.to_vec()) })
}

/// The images that a home needs before and after the upgrade.
fn images_of_both() -> Result<Vec<Image>> {
    Ok([home_images(), vec![released_mail_image()?]].concat())
}

/// Whether the released version has this version's feature level, so that an upgrade raises none.
fn has_same_level() -> Result<bool> {
    let commit = std::env::var(COMMIT).context("run `make test TIER=upgrade`")?;
    let line = format!("pub const FORMAT: u32 = {FORMAT};");
    let found =
        Command::new("git").args(["grep", "--quiet", "-F", &line, &commit, "--", ":/model"]).status()?;
    Ok(found.success())
}

struct Upgrade {
    home: RecordHome,
    new: PathBuf,
}

impl Upgrade {
    /// A home of the released version.
    fn from_released(test: &str) -> Result<Self> {
        let old = released_program()?;
        let new = options(&images_of_both()?)?;
        let released = |options: &mut Options| *options = Options { binary: old.clone(), ..new.clone() };
        let home = RecordHome::form_on(test, &released, &[])?;
        set_password(&home.home)?;
        home.declare_with(MAIL_SERVICE, MAIL_VOLUME)?;
        home.home.wait(180, "mail to run", |s| s.runs_on("mail").is_some())?;
        home.wait_until_healed()?;
        Ok(Self { home, new: new.binary })
    }

    /// Installs the new version on a radiator, and restarts its daemon as the package does. All other processes go on.
    fn upgrade(&mut self, name: &str) -> Result<()> {
        println!("upgrading {name}");
        self.home.run_commands_away_from(&[name])?;
        let new = self.new.clone();
        self.home.audit_during(|home| {
            let radiator = home.radiator(name)?;
            radiator.install(&new);
            radiator.unit("run", |unit| unit.down())??;
            Ok(radiator.unit("run", |unit| unit.up())?)
        })?;
        Ok(())
    }

    /// Takes a radiator's power away for a moment: then all its processes are those of the installed version.
    fn restart(&mut self, name: &str) -> Result<()> {
        println!("restarting {name}");
        self.home.run_commands_away_from(&[name])?;
        self.home.audit_during(|home| {
            let radiator = home.radiator(name)?;
            radiator.power_off()?;
            std::thread::sleep(Duration::from_secs(3));
            Ok(radiator.power_on()?)
        })?;
        // The daemon is back before its engine, and until then refuses a move.
        self.home.home.lab.engines_ready()?;
        let lacks_engine = |trouble: &String| trouble.contains("container engine");
        self.home.home.wait(120, "the daemon to see its engine", |s| {
            s.member(name).is_some_and(|member| !member.troubles.iter().any(lacks_engine))
        })?;
        Ok(())
    }

    fn move_to(&mut self, name: &str) -> Result<()> {
        self.home.audit_during(|home| {
            for service in [SERVICE, "mail"] {
                let status = home.home.wait(120, "the service to run", |s| s.runs_on(service).is_some())?;
                if status.runs_on(service) != Some(name) {
                    home.home.run_here(&["move", service, name])?;
                    home.home.wait(60, "the move", |s| s.runs_on(service) == Some(name))?;
                }
            }
            Ok(())
        })?;
        Ok(())
    }

    fn in_order(test: &str, order: [usize; 3]) -> Result<()> {
        let mut home = Self::from_released(test)?;
        let [first, second, third] = order.map(|place| RADIATORS[place]);
        let clients = MailClients::start_sender(&home.home.home.lab)?;
        home.upgrade(first)?;
        home.restart(first)?;
        home.move_to(first)?;
        home.upgrade(second)?;
        // Its daemon is new, and its guard, ingress and volume processes are still the released ones.
        home.move_to(second)?;
        // Back, so that the power cut causes a failover.
        home.move_to(first)?;
        home.restart(first)?;
        home.move_to(third)?;
        home.restart(third)?;
        home.upgrade(third)?;
        home.restart(third)?;
        let is_level_kept = has_same_level()?;
        until(Duration::from_secs(60), "the home to use the new version", || {
            let raised = |name: &&str| -> Result<bool, LabError> {
                let log = home.home.home.lab.radiator(name)?.dir().join("logs/run.log");
                Ok(fs::read_to_string(log).unwrap_or_default().contains("the home uses what it adds"))
            };
            let logs: Vec<bool> = RADIATORS.iter().map(raised).collect::<Result<_, _>>()?;
            Ok((is_level_kept || logs.contains(&true)).then_some(()))
        })?;
        let status = home.home.wait_until_healed()?;
        let older = status.warnings.iter().find(|warning| warning.contains("older version"));
        ensure!(older.is_none(), "{older:?}");
        home.home.home.wait(120, "mail to run", |s| s.runs_on("mail").is_some())?;
        let mail = clients.stop(&home.home.home.lab)?;
        ensure!(mail.messages > 20, "{mail:?}");
        println!("{} messages, none lost", mail.messages);
        let commit = std::env::var(COMMIT)?;
        if !WITH_STEPS_BY_HAND.iter().any(|release| commit.starts_with(release)) {
            home.home.agrees("an upgrade that leaves nothing to a person", Sight::is_healthy)?;
        }
        home.home.check_replicas()
    }
}

/// The package restarts only the daemon.
#[test]
fn guard_and_ingress_restart_automatically_with_a_replaced_program() {
    let mut options = options(&[]).unwrap();
    let program = options.base.join(format!("thermidor-{}", std::process::id()));
    fs::copy(&options.binary, &program).unwrap();
    let new = program.with_extension("new");
    fs::copy(&options.binary, &new).unwrap();
    options.binary.clone_from(&program);
    let lab = Lab::new(&format!("replaced-{}", std::process::id()), &["salon"], options).unwrap();
    let home = Home::new(lab, "salon");
    home.form().unwrap();
    let salon = home.lab.radiator("salon").unwrap();
    let beside = || {
        Ok::<_, LabError>(
            ["guard", "ingress"].iter().all(|verb| !salon.pids_of(verb).is_empty()).then_some(()),
        )
    };
    until(Duration::from_secs(30), "guard and ingress to run", beside).unwrap();
    let guard = salon.pids_of("guard");
    fs::rename(&new, &program).unwrap();
    // Whoever installs it restarts the daemon.
    let changed = || Ok(beside()?.filter(|()| outdated(&home.lab) == ["salon run"]));
    let taken = until(Duration::from_secs(60), "guard and ingress to take the new program", changed);
    let guard_after = salon.pids_of("guard");
    drop(home);
    fs::remove_file(&program).unwrap();
    taken.unwrap();
    assert_eq!(guard_after, guard, "leases would end while systemd starts another guard");
}

#[test]
fn processes_that_are_in_use_take_a_replaced_program_at_night() {
    let folder = tempfile::tempdir_in(options(&[]).unwrap().base).unwrap();
    let (program, new) = (folder.path().join("thermidor"), folder.path().join("new"));
    for copy in [&program, &new] {
        fs::copy(options(&[]).unwrap().binary, copy).unwrap();
    }
    let own = |options: &mut Options| (options.binary, options.own_clocks) = (program.clone(), true);
    let mut home = RecordHome::form_on("night", &own, &[]).unwrap();
    let active = home.active().unwrap();
    let a_day_passes = |home: &RecordHome| -> Result<()> {
        let lab = &home.home.lab;
        let set_clocks = |hour: i8, minute: i8| -> Result<()> {
            let now = jiff::Zoned::now();
            let then = now.tomorrow()?.with().hour(hour).minute(minute).build()?;
            let ahead_s = then.timestamp().as_second() - now.timestamp().as_second();
            Ok(lab.radiators().iter().try_for_each(|radiator| radiator.set_clock(ahead_s))?)
        };
        set_clocks(1, 0)?;
        fs::rename(&new, &program)?;
        for radiator in lab.radiators() {
            radiator.unit("run", |unit| unit.down())??;
            radiator.unit("run", |unit| unit.up())?;
            home.wait_until_healed()?;
        }
        // Each process looks every ten seconds.
        std::thread::sleep(Duration::from_secs(25));
        let in_use = ["guard", "volume-process"].map(|verb| format!("{active} {verb}"));
        ensure!(in_use.iter().all(|process| outdated(lab).contains(process)), "{:?}", outdated(lab));
        set_clocks(3, 31)?;
        let all_new = || Ok(outdated(lab).is_empty().then_some(()));
        Ok(until(Duration::from_secs(300), "every process to take the new program", all_new)?)
    };
    home.audit_during(a_day_passes).unwrap();
}

#[test]
#[ignore = "needs a released program: make test TIER=upgrade"]
fn the_released_mail_image_stands_in_until_the_new_one_is_there() -> Result<()> {
    let old = released_program()?;
    // The first release has no package. Its homes upgrade with `system install`, which restarts all units.
    let has_package = !std::env::var(COMMIT)?.starts_with("8816656");
    let units: &[&str] = if has_package { &["run"] } else { &["guard", "ingress", "run"] };
    upgrade_without_mirror("released-image", &old, &images_of_both()?, units)
}

/// The release's own command and installer do the work, and they have to understand the new daemon.
#[test]
#[ignore = "needs a released package: make test TIER=upgrade"]
fn the_released_package_upgrades_itself_with_one_command() -> Result<()> {
    let program = released_program()?;
    let files = fs::read_dir(program.with_file_name(""))?.map(|entry| Ok(entry?.path()));
    let files = files.collect::<Result<Vec<_>>>()?;
    let package = files.iter().find(|file| file.extension().is_some_and(|extension| extension == "deb"));
    let package = package.with_context(|| format!("remove {}: it has no package", program.display()))?;
    let home = PackagedHome::form_from("released-package", Some(package), &images_of_both()?)?;
    let released = stdout(Command::new("dpkg-deb").arg("--field").arg(package).arg("Version"))?;
    assert_eq!(home.versions()?, [String::from_utf8(released)?.trim(); 3]);
    let clients = home.under_mail(|| {
        let (done, text) = home.upgrade(&[&home.package("2")])?;
        ensure!(done && text.matches("was upgraded").count() == 3, "{text}");
        let address = (home.home.lab.floating(), 25).into();
        let client = GreetedClient { home: &home.home, service: "mail", address, first_words: "" };
        client.agrees("an upgraded home", Sight::is_healthy).map(drop)
    })?;
    println!("{clients:?}");
    ensure!(home.versions()? == ["2.0"; 3] && home.outdated().is_empty(), "{:?}", home.outdated());
    ensure!(clients.messages > 20 && clients.refused == 0, "{clients:?}");
    Ok(())
}

#[test]
#[ignore = "needs a released program: make test TIER=upgrade"]
fn a_script_for_the_release_still_works() -> Result<()> {
    let old = released_program()?;
    let commit = std::env::var(COMMIT)?;
    crate::released::script_runs_with_both(commit.get(..7).context("FROM needs seven digits")?, &old)
}

#[test]
#[ignore = "needs a released commit: make test TIER=upgrade"]
fn the_released_and_the_new_mail_image_take_turns_on_one_volume() -> Result<()> {
    let released = released_mail_image()?;
    let tags = [released.tag.clone(), mail_image().reference()];
    let lab = thermidor_tests::lab("two-images", &["salon"], &[home_images(), vec![released]].concat())?;
    let mut python = lab.radiator("salon")?.command("/usr/bin/python3")?;
    stdout(python.args(["-c", include_str!("../mail/two_images.py")]).args(tags)).map(drop)
}

#[test]
#[ignore = "needs a released program: make test TIER=upgrade"]
fn a_radiator_that_was_off_during_the_upgrade_returns_with_the_released_version() -> Result<()> {
    let mut upgrade = Upgrade::from_released("upgrade-summer")?;
    let ([first, second, away], new) = (RADIATORS, upgrade.new.clone());
    upgrade.home.audit_during(|home| {
        home.home.run_here(&["off", away, "--power-off"])?;
        home.radiator(away)?.power_off()?;
        for name in [first, second] {
            let radiator = home.radiator(name)?;
            radiator.install(&new);
            radiator.power_off().and_then(|()| radiator.power_on())?;
            home.home
                .wait(120, "its return", |s| s.quorum && s.in_sync(name) && s.runs_on(SERVICE).is_some())?;
            home.wait_for_lines(&home.service_address(), &home.round_prefix(), 50)?;
        }
        home.radiator(away)?.power_on()?;
        home.home.run_here(&["on", away]).map(drop)
    })?;
    upgrade.home.home.run_here(&["volume", "check", SERVICE])?;
    upgrade.upgrade(away)?;
    upgrade.home.check_replicas()
}

macro_rules! orders {
    ($($name:ident: $order:expr;)*) => {$(
        #[test]
        #[ignore = "needs a released program: make test TIER=upgrade"]
        fn $name() {
            Upgrade::in_order(&stringify!($name).replace('_', "-"), $order).unwrap();
        }
    )*};
}

orders! {
    upgrade_123: [0, 1, 2];
    upgrade_132: [0, 2, 1];
    upgrade_213: [1, 0, 2];
    upgrade_231: [1, 2, 0];
    upgrade_312: [2, 0, 1];
    upgrade_321: [2, 1, 0];
}
