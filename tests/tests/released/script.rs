//! What a person does with a release before its disks are stored. The script uses only documented commands.

use super::home::{
    CAVE, CHALET, COMMAND_TIMEOUT_S, Holdings, MAISON, MEMBERS, NOTES, RESTORED, SET_ASIDE, StoredFile,
    container, holds, in_container, lab, run_command, tag_released_base, wait_for_letter,
};
use anyhow::{Result, anyhow, ensure};
use std::fs;
use std::path::Path;
use thermidor_lab::client::load::Session;
use thermidor_lab::client::smtp::{Smtp, message_id};
use thermidor_lab::home::{Home, Status};
use thermidor_lab::images::Image;
use thermidor_tests::homes::apps::{container_of, eventually};
use thermidor_tests::homes::mail_clients::{USER, set_password};

/// The files and folders that `apply` reads.
pub const PROJECT: [&str; 3] = ["home.yaml", "welcome", "journal"];

/// The release without apps, in which a renamed service loses its backups.
pub const FIRST_RELEASE: &str = "8816656";

/// The notes' image before and after their tag is changed.
pub const IMAGES: [&str; 2] = ["debian:12-slim", "debian:bookworm-slim"];

const WELCOME: &str = "built from its context";
const BACKUP: &str = "backup: { every: 12h, to: [ alpes ], drill: never, retry: 5s }";
const REPLICAS: &str = "replicas: 3, durability: 1, on_degraded: continue";

/// What differs between the revisions of maison's `home.yaml`.
#[derive(Clone, Copy)]
struct Revision {
    notes_name: &'static str,
    notes_image: &'static str,
    has_build: bool,
    has_app: bool,
}

impl Revision {
    /// The site waits for a radiator that has not joined.
    fn yaml(self, floating: &str) -> String {
        let Self { notes_name, notes_image, has_build, has_app } = self;
        let mut yaml = format!(
            r#"home: maison
address: {floating}/24
radiators:
  salon:
    heats: room
    power: 250
    sensor: {{ file: {{ path: /run/temperature, stale: 10m }} }}
    comfort: {{ target: 20, schedule: {{ "22:00-06:00": 17 }} }}
  bureau: {{ heats: room, power: 250 }}
  cave: {{ heats: room, power: 250 }}
  grenier: {{ heats: water, tank: 200, power: 1000 }}
placement: {{ move_gain_w: 80, minimum_stay: 1h, moves_per_day: 4 }}
volumes:
  notes: {{ size: 32m, {REPLICAS} }}
  mail: {{ size: 256m, {REPLICAS} }}
services:
  {notes_name}:
    image: {notes_image}
    command: [ sleep, infinity ]
    environment: {{ TOKEN: "secret:notes/token", IMAGE: "{notes_image}" }}
    volumes: [ "notes:/data" ]
    mem_limit: 64m
    stop_grace_period: 1s
    {BACKUP}
  mail:
    recipe: mail
    settings:
      domain: maison.example
      accounts: {{ marie: {{ password: "secret:mail/marie", aliases: [ contact ] }} }}
    volumes: [ "mail:/srv/mail" ]
    {BACKUP}
  site:
    image: example.org/site:1
    ports: [ "8080:80" ]
    healthcheck: {{ test: "true", interval: 30s }}
    heat: elastic
    place: {{ only: [ grenier ] }}
"#
        );
        if has_build {
            yaml += "  welcome: { build: welcome, stop_grace_period: 1s }\n";
        }
        if has_app {
            yaml += &format!("apps:\n  journal: {{ compose: ./journal, size: 64m, {REPLICAS}, {BACKUP} }}\n");
        }
        yaml
    }

    /// Applies it, and waits until its services run and their replicas are in sync.
    fn apply(self, home: &Home) -> Result<()> {
        home.apply(&self.yaml(&home.lab.floating().to_string()))?;
        let is_whole = |status: &Status| {
            let has_notes = status.runs_on(self.notes_name).is_some();
            has_notes && all_run_on(status, &MEMBERS) && MEMBERS.iter().all(|member| status.in_sync(member))
        };
        home.wait(COMMAND_TIMEOUT_S, "the services to run", is_whole).map(drop)
    }
}

/// Whether every service but the site runs on one of these radiators.
pub fn all_run_on(status: &Status, radiators: &[&str]) -> bool {
    let mut services = status.services.iter().filter(|service| service.name != "site");
    services.all(|service| status.runs_on(&service.name).is_some_and(|active| radiators.contains(&active)))
}

/// The result of the script.
pub struct Filled {
    pub home: Home,
    /// The recovery kit, as it was printed.
    pub kit: String,
    pub backed_up: Holdings,
}

/// Founds and fills both homes with a program, as far as the release allows. `midway` is called before the steps whose
/// outcome depends on the release.
pub fn run(
    name: &str,
    release: &str,
    binary: &Path,
    images: &[Image],
    midway: fn(&Home) -> Result<()>,
) -> Result<Filled> {
    let mut home = Home::new(lab(name, &MAISON, binary.to_owned(), images)?, MAISON[0]);
    create_both_homes(&mut home)?;

    let is_first = release == FIRST_RELEASE;
    let notes_name = if is_first { NOTES } else { "carnet" };
    let first = Revision { notes_name, notes_image: IMAGES[0], has_build: false, has_app: false };
    write_project(&home, !is_first)?;
    home.set_secret("notes/token", "thym-et-romarin")?;
    set_password(&home)?;

    home.befriend(CHALET, MAISON[0], "maison")?;
    first.apply(&home)?;
    home.wait_for_only_friend(COMMAND_TIMEOUT_S, MAISON[0])?;
    back_up(&home, notes_name)?;

    midway(&home)?;

    let renamed = Revision { notes_name: NOTES, has_build: true, has_app: !is_first, ..first };
    renamed.apply(&home)?;
    succeed(&home, "mail account add paul --alias info", "romarin-et-sauge-8\n")?;
    let backed_up = fill_and_back_up(&home, renamed.has_app)?;
    // This is a step of the changelog. The first release lacks the flag.
    let consent = if binary == thermidor_tests::program("thermidor")? { " --yes" } else { "" };
    change_tag_and_restore(&home, renamed, consent)?;

    home.run_here(&["target", "salon", "21"])?;
    let kit = home.run_here(&["kit", "print"])?;
    back_up(&home, "home-itself")?;
    Ok(Filled { home, kit, backed_up })
}

/// The machines get their addresses in the order of [`super::home::MACHINES`].
fn create_both_homes(home: &mut Home) -> Result<()> {
    home.form()?;
    for machine in [CHALET, CAVE] {
        home.lab.add(machine)?.engine_ready()?;
        tag_released_base(&home.lab, machine)?;
    }
    home.join(CAVE, &[])?;
    home.start_units(CAVE, true)?;
    home.wait(COMMAND_TIMEOUT_S, "three voters", |status| status.voters() == MEMBERS.len())?;

    let address = home.lab.radiator(CHALET)?.address();
    let yaml = format!(
        "home: alpes\nradiators: {{ chalet: {{ heats: room, power: 250 }} }}\nservices:\n  vault:\n    recipe: vault\n    \
         settings: {{ addresses: [\"{address}\"], lend: 32m }}\n    volumes: [ \"vault:/srv/vault\" ]\n\
         volumes: {{ vault: {{ size: 96m }} }}\n"
    );
    home.create_and_apply("alpes", CHALET, &yaml, "vault")?;
    home.switch_to(MAISON[0]);
    Ok(())
}

/// Writes the build context and the app's Compose file.
fn write_project(home: &Home, has_app: bool) -> Result<()> {
    let folder = home.lab.radiator(MAISON[0])?.dir();
    let image = IMAGES[1];
    fs::create_dir(folder.join("welcome"))?;
    let dockerfile = format!("FROM {image}\nCOPY page /page\nCMD [\"sleep\", \"infinity\"]\n");
    fs::write(folder.join("welcome/Dockerfile"), dockerfile)?;
    fs::write(folder.join("welcome/page"), WELCOME)?;

    if has_app {
        let compose = format!(
            "services:\n  writer:\n    image: {image}\n    command: [ sleep, infinity ]\n    stop_grace_period: 1s\n    \
             environment: {{ LANG: C.UTF-8 }}\n    volumes: [ \"pages:/pages\" ]\nvolumes:\n  pages:\n"
        );
        fs::create_dir(folder.join("journal"))?;
        fs::write(folder.join("journal/compose.yaml"), compose)?;
    }
    Ok(())
}

fn fill_and_back_up(home: &Home, has_app: bool) -> Result<Holdings> {
    in_notes(home, &format!("echo {RESTORED} > /data/letter; seq 5000 > /data/numbers; sync -f /data"))?;
    let page = StoredFile { container: container("welcome"), path: "/page".into(), text: WELCOME.into() };
    let mut holdings = Holdings { messages: Vec::new(), files: vec![page] };
    for name in ["first", "second", "third"] {
        holdings.messages.push(send_mail(home, name)?);
    }
    if has_app {
        holdings.files.push(write_file(home, container_of("journal", "writer"), "/pages/monday")?);
    }
    holds(home, &MEMBERS, &holdings)?;

    for service in [NOTES, "mail"].into_iter().chain(has_app.then_some("journal")) {
        back_up(home, service)?;
    }
    Ok(holdings)
}

/// From 9c9b6654 on a changed tag begins an update, which is counted together with the restores. The restore keeps the
/// earlier files.
fn change_tag_and_restore(home: &Home, revision: Revision, consent: &str) -> Result<()> {
    Revision { notes_image: IMAGES[1], ..revision }.apply(home)?;
    let is_new = format!("test \"$IMAGE\" = {}", IMAGES[1]);
    in_notes(home, &format!("{is_new}; echo {SET_ASIDE} > /data/letter; sync -f /data"))?;
    succeed(home, &format!("restore notes --from alpes{consent}"), "")?;
    wait_for_letter(home, &MEMBERS, RESTORED)
}

/// Runs a command, with more time than [`Home::run_here`] allows.
fn succeed(home: &Home, line: &str, typed: &str) -> Result<()> {
    println!("  {}# thermidor {line}", MAISON[0]);
    let done = run_command(home, MAISON[0], line, typed)?;
    ensure!(done.status.success(), "{line}: {done:?}");
    Ok(())
}

/// A backup fails if its service moves meanwhile, as it may on a busy computer.
fn back_up(home: &Home, subject: &str) -> Result<()> {
    eventually("a backup", || succeed(home, &format!("backup run {subject}"), ""))
}

fn in_notes(home: &Home, script: &str) -> Result<()> {
    eventually(script, || in_container(home, &MEMBERS, &container(NOTES), script)).map(drop)
}

pub fn write_file(home: &Home, container: String, path: &str) -> Result<StoredFile> {
    let text = format!("written to {path}");
    let script = format!("echo {text} > {path}; sync -f {path}");
    eventually(&script, || in_container(home, &MEMBERS, &container, &script))?;
    Ok(StoredFile { container, path: path.into(), text })
}

/// Sends a message to marie, and returns its Message-ID.
pub fn send_mail(home: &Home, name: &str) -> Result<String> {
    let address = (home.lab.floating(), 25).into();
    let send = || Smtp::open(address, "sender@elsewhere.example", &[USER.into()])?.put(name);
    eventually("mail to be accepted", || home.lab.as_client(send)?.map_err(|error| anyhow!("{error:?}")))?;
    Ok(message_id(name))
}
