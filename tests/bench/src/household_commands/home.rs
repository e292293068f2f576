//! A home with mail, apps, jobs and a backup disk, which grows to a multiple of the usual size.

use super::script::{ScriptLine, ScriptSection};
use crate::backup::files::write_small;
use crate::footprint::example_home::{NOTIFY, wait_until_healthy};
use crate::group::BenchEnvironment;
use crate::scale::home::{record_events, wait_until_quiet};
use anyhow::{Context, Result, anyhow, ensure};
use std::ops::Range;
use std::time::Instant;
use thermidor_api::{client, request};
use thermidor_lab::Radiator;
use thermidor_lab::command::{output, output_and_status};
use thermidor_lab::jobs::{JOBS_SERVICE, JOBS_VOLUME};
use thermidor_model::ServiceName;
use thermidor_tests::homes::apps::{eventually, in_part, write_project_file};
use thermidor_tests::homes::jobs::hall;
use thermidor_tests::homes::page::{PageClient, link_path, page_command};
use thermidor_tests::homes::places::{UsbDisk, add_backup, expect};
use thermidor_tests::homes::provider::{MAIL, ProviderHome};
use thermidor_tests::homes::three_radiators::RADIATORS;

/// What the usual home has. `commands.txt` checks the backups and the files.
const APPS: u32 = 5;
const BACKUPS: u32 = 10;
const ACCOUNTS: u32 = 30;
const EVENTS: u32 = 300;
const FILES: u32 = 2000;

/// The app that has the files and the backups.
const PHOTOS: &str = "photos";
const USB: &str = "/run/usb";
const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples");
const COMMAND_TIMEOUT_S: u64 = 90;

pub struct GrowingHome {
    provider: ProviderHome,
    /// Its size, as a multiple of the usual one. It is 0 until it has grown.
    scale: u32,
    /// The `PATH` of the script's lines, which begins with the folder of the measured program.
    search_path: String,
}

impl GrowingHome {
    /// Forms the home with mail, `photos` and the first backup.
    pub fn form(environment: &BenchEnvironment) -> Result<Self> {
        let programs = environment.thermidor.parent().context("the program is in no folder")?;
        let search_path = format!("{}:{}", programs.display(), std::env::var("PATH").context("read PATH")?);
        let formed = Self { provider: ProviderHome::form("bench-commands", None)?, scale: 0, search_path };
        let provider = &formed.provider;
        let home = &provider.home;

        write_project_file(home, &format!("{PHOTOS}/compose.yaml"), &compose(0))?;
        let head = format!(
            "home: maison\naddress: {}/24\nradiators:\n{}placement: {{ move_gain_w: 1000 }}\n{NOTIFY}\
             apps:\n  {PHOTOS}: {{ compose: ./apps/{PHOTOS}, size: 2g }}\n",
            home.lab.floating(),
            RADIATORS.map(hall).concat(),
        );
        provider.begin_file(&head, JOBS_VOLUME)?;
        let file = provider.file("home.yaml")?;
        let text = std::fs::read_to_string(&file)?;
        std::fs::write(&file, text.replace("\nservices:\n", &format!("\nservices:\n{JOBS_SERVICE}")))?;
        provider.set_up("example.org", &[])?;
        home.make_small_image()?;
        wait_until_healthy(home)?;

        formed.add_album("first", FILES)?;
        UsbDisk::formatted(home, "usb", "ext4")?.plug(formed.seat()?, USB)?;
        expect(add_backup(formed.seat()?, &[USB], "")?, true, "photos at disk: done")?;
        // A test restore would run beside the commands.
        provider.edit("every: 1h", "every: 1h, drill: never")?;
        Ok(formed)
    }

    pub fn radiators(&self) -> &[Radiator] {
        self.provider.home.lab.radiators()
    }

    /// Adds what a home of this scale has more, and waits until it is at rest.
    pub fn grow(&mut self, environment: &BenchEnvironment, scale: u32) -> Result<()> {
        let began = Instant::now();
        let report = |what: &str| environment.log(format!("{what} after {} s", began.elapsed().as_secs()));
        // The home is formed with one app and one backup.
        let new_numbers = |usual: u32| (usual * self.scale).max(1)..usual * scale;

        record_events(self.seat()?, EVENTS * (scale - self.scale))?;
        std::thread::scope(|scope| -> Result<()> {
            let backups = scope.spawn(|| new_numbers(BACKUPS).skip(1).try_for_each(|_| self.back_up()));
            self.add_accounts(new_numbers(ACCOUNTS))?;
            report(&format!("{} mail accounts", ACCOUNTS * scale));
            self.add_apps(new_numbers(APPS))?;
            report(&format!("{} apps", APPS * scale));
            backups.join().map_err(|_| anyhow!("the thread for the backups has panicked"))?
        })?;

        // Only the last backup has the new files. With them, the others would take several times as long to make.
        let new_files = FILES * (scale - self.scale.max(1));
        if new_files > 0 {
            self.add_album(&format!("of-{scale}"), new_files)?;
        }
        self.back_up()?;
        report(&format!("{} backups, the last of {} files", BACKUPS * scale, FILES * scale));

        wait_until_quiet(self.radiators())?;
        wait_until_healthy(&self.provider.home)?;
        report("at rest");
        self.scale = scale;
        Ok(())
    }

    /// Adds the accounts through the daemon, because the command would wait for the mail server after each one.
    fn add_accounts(&self, numbers: Range<u32>) -> Result<()> {
        let paths = self.seat()?.paths()?;
        for number in numbers {
            let account = request::MailAccount {
                service: ServiceName::new(MAIL)?,
                account: format!("person{number}"),
                password: Some(format!("lavande-et-thym-{number}")),
                aliases: Some(Vec::new()),
                remove: false,
                reopen: false,
            };
            client::call(&paths, account).with_context(|| format!("add account {number}"))?;
        }
        Ok(())
    }

    fn add_apps(&self, numbers: Range<u32>) -> Result<()> {
        let mut entries = String::from("\napps:\n");
        for number in numbers {
            let name = format!("app{number}");
            write_project_file(&self.provider.home, &format!("{name}/compose.yaml"), &compose(number))?;
            entries += &format!("  {name}: {{ compose: ./apps/{name}, size: 64m, backup: none }}\n");
        }
        self.provider.edit("\napps:\n", &entries)?;
        wait_until_healthy(&self.provider.home).map(drop)
    }

    /// Writes files to `albums/` beside home.yaml, and copies them into the app.
    fn add_album(&self, name: &str, files: u32) -> Result<()> {
        let folder = self.provider.file("albums")?.join(name);
        write_small(&folder, u64::from(files))?;
        in_part(&self.provider.home, PHOTOS, "web", "mkdir -p /data/albums")?;
        let destination = format!("{PHOTOS}:/data/albums/");
        self.provider.home.run_here(&["cp", &folder.to_string_lossy(), &destination]).map(drop)
    }

    /// Changes a file first, so that the backup is not skipped.
    fn back_up(&self) -> Result<()> {
        eventually("a backup", || {
            in_part(&self.provider.home, PHOTOS, "web", "date >>/data/diary")?;
            output(&mut self.seat()?.thermidor_command(&["backup", "run", PHOTOS], COMMAND_TIMEOUT_S)?)?;
            Ok(())
        })
    }

    /// A browser on the client's machine, logged in as an admin.
    pub fn log_in(&self) -> Result<PageClient<'_>> {
        let home = &self.provider.home;
        let link = link_path(&page_command(home, &[])?, "https")?;
        PageClient::secure(home, home.lab.floating())?.logged_in(&link)
    }

    /// Runs a line of the script in a shell, and returns all that it prints.
    pub fn run(&self, line: &ScriptLine) -> Result<String> {
        let seat = self.seat()?;
        let mut command = seat.command("env")?;
        command.arg("--chdir").arg(seat.dir()).arg(format!("PATH={}", self.search_path));
        command.env("SHELL", "/bin/sh").env("EXAMPLES", EXAMPLES).env("SCALE", self.scale.to_string());
        command.args(["timeout", "--kill-after=5", &COMMAND_TIMEOUT_S.to_string()]);
        if line.section == ScriptSection::Change && line.is_timed {
            command.args(["script", "--quiet", "--return", "--command", &line.text, "/dev/null"]);
        } else {
            command.args(["sh", "-c", &line.text]);
        }

        let result = output_and_status(&mut command)?;
        let text = String::from_utf8_lossy(&[result.stdout, result.stderr].concat()).into_owned();
        ensure!(result.status.success(), "{}: {text}", result.status);
        Ok(text)
    }

    fn seat(&self) -> Result<&Radiator> {
        let home = &self.provider.home;
        Ok(home.lab.radiator(home.current_radiator())?)
    }
}

/// An app that only listens, with a port and a volume of its own.
fn compose(number: u32) -> String {
    format!(
        r#"services:
  web:
    image: thermidor/record:1
    ports: [ "{}:7000" ]
    volumes: [ "data:/data" ]
volumes:
  data:
"#,
        20_000 + number
    )
}
