//! The second half of the demo: two friends keep the home's backups, and one friend's vault is rolled back to an older
//! state. Then every machine of the home is lost, and the home is recovered on an empty one from 24 words.

use super::steps::{Demo, RADIATORS, SERVICE, ms, title};
use crate::client::smtp::message_id;
use crate::command::until;
use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use std::fs;
use std::time::{Duration, Instant};
use thermidor_api::backups::BackupLine;

/// The friends' homes, and the radiator of each.
pub(super) const ALPES: &str = "alpes";
const CHALET: &str = "chalet";
pub(super) const PLAINE: &str = "plaine";
pub(super) const FERME: &str = "ferme";
pub(super) const FRIENDS: [(&str, &str); 2] = [(ALPES, CHALET), (PLAINE, FERME)];

/// The new machine after the fire.
const BARE_MACHINE: &str = "neuf";
/// The subject of a message from the first half.
const KNOWN_SUBJECT: &str = "first-0";

#[derive(Deserialize)]
struct Backups {
    items: Vec<BackupLine>,
}

impl Demo {
    /// Runs the second half on the home that the first half left.
    pub fn friends(&mut self) -> Result<()> {
        let current = self.home.current_radiator().to_owned();
        self.pair(&current)?;
        self.back_up(&current)?;
        self.copy_vault()?;
        self.search_the_friends_disk()?;
        self.roll_vault_back(&current)?;
        let words = self.print_the_kit(&current)?;
        self.burn_down()?;
        self.recover(&words)
    }

    pub(super) fn pair(&mut self, current: &str) -> Result<()> {
        title("Two other homes lend space for backups: they pair by a code and four words");
        // Both engines start in parallel.
        for (_, radiator) in FRIENDS {
            self.home.lab.add(radiator)?;
        }

        let mut reached = true;
        for (friend, radiator) in FRIENDS {
            self.home.lab.radiator(radiator)?.engine_ready()?;
            let address = self.home.lab.radiator(radiator)?.address().to_string();
            self.home.create_and_apply(
                friend,
                radiator,
                &friends_yaml(friend, radiator, &address),
                "vault",
            )?;
            self.home.switch_to(current);
            self.home.befriend(radiator, current, "maison")?;
            reached &= self.home.wait_for_friend(30, current, friend).is_ok();
        }

        self.home.run_here(&["friend", "ls"])?;
        let text = "both homes are friends now, each verified by its key";
        self.ledger.claim(text, reached, "");
        Ok(())
    }

    fn back_up(&mut self, current: &str) -> Result<()> {
        title("home.yaml asks for a backup every minute, which then runs automatically");
        let yaml = self.yaml().replace("    volumes: [ \"mail:/srv/mail\" ]\n", VOLUMES_AND_BACKUP);
        println!("    {}", VOLUMES_AND_BACKUP.lines().last().unwrap_or_default().trim());
        self.home.apply(&yaml)?;

        let begun = u64::try_from(jiff::Timestamp::now().as_millisecond())?;
        let began = Instant::now();
        let mut last = Vec::new();
        let proved =
            until(Duration::from_secs(180), "verified backups of mail and of the home's own state", || {
                std::thread::sleep(Duration::from_millis(500));
                let output =
                    self.home.lab.radiator(current)?.thermidor(&["backup", "ls", "-o", "json"], 30)?;
                last = serde_json::from_slice::<Backups>(&output.stdout).map(|b| b.items).unwrap_or_default();
                let is_proved = |l: &BackupLine| l.proved_ms.is_some_and(|at| at >= begun);
                let is_at = |subject: &str, friend: &str| {
                    last.iter().any(|l| l.subject == subject && l.friend == friend && is_proved(l))
                };
                let all = FRIENDS.iter().all(|(f, _)| [SERVICE, "home-itself"].iter().all(|s| is_at(s, f)));
                Ok(all.then_some(()))
            });
        self.ledger.time(
            "from `apply` until both friends have verified backups of mail and the home's state",
            ms(began),
        );

        self.home.run_here(&["backup", "ls"])?;
        let observed: Vec<String> = last.iter().filter_map(|l| l.failure.clone()).collect();
        let claim = "mail and the home's state are backed up, and a part of each backup is read back";
        self.ledger.claim(claim, proved.is_ok(), observed.join("; "));
        Ok(())
    }

    fn search_the_friends_disk(&mut self) -> Result<()> {
        title("A friend's disk is searched for text from the mail");
        let chalet = self.home.lab.radiator(CHALET)?;
        let vault = chalet.paths()?.volume("vault").join("mnt").display().to_string();
        let file_count = chalet.run("sh", &["-c", &format!("find {vault} -type f -size +4k | wc -l")])?;

        let known = message_id(KNOWN_SUBJECT);
        let search = format!("grep -rlaF -e '{known}' -e '{KNOWN_SUBJECT}' -e marie {vault} || true");
        let matches = chalet.run("sh", &["-c", &search])?;

        let files: u32 = file_count.trim().parse().context("the number of files")?;
        let observed =
            if matches.trim().is_empty() { format!("{files} files searched") } else { matches.clone() };
        let claim = "the friend's disk contains no Message-ID, subject or name that can be read";
        self.ledger.claim(claim, files > 0 && matches.trim().is_empty(), observed);
        Ok(())
    }

    pub(super) fn print_the_kit(&mut self, current: &str) -> Result<String> {
        title("The recovery kit is printed");
        let output = self.home.lab.radiator(current)?.thermidor(&["kit", "print", "-o", "words"], 30)?;
        let output = String::from_utf8(output.stdout).context("the words")?;
        let words = output.lines().find(|line| line.split(' ').count() == 24).context("24 words")?;
        println!("  {current}# thermidor kit print    (the words are not shown here)");
        Ok(words.to_owned())
    }

    fn burn_down(&mut self) -> Result<()> {
        title("The house burns down: every machine of the home is lost with its disk");

        let mut lost = Vec::new();
        for radiator in
            self.home.lab.radiators().iter().filter(|r| FRIENDS.iter().all(|(_, f)| r.name() != *f))
        {
            radiator.power_off()?;
            let data = radiator.dir().join("data");
            if data.exists() {
                fs::rename(&data, radiator.dir().join("data.burnt"))
                    .with_context(|| data.display().to_string())?;
            }
            lost.push(radiator.name().to_owned());
        }

        println!("  {} are lost", lost.join(", "));
        Ok(())
    }

    fn recover(&mut self, words: &str) -> Result<()> {
        title("The home is recovered on an empty machine, from 24 words and the friends' addresses");
        self.home.lab.add(BARE_MACHINE)?.engine_ready()?;
        let machine = self.home.lab.radiator(BARE_MACHINE)?;
        let page = machine.dir().join("page").display().to_string();
        fs::write(&page, format!("{words}\n")).context("the page")?;

        let chalet = self.home.lab.radiator(CHALET)?.address().to_string();
        let ferme = self.home.lab.radiator(FERME)?.address().to_string();
        let listen = self.home.listener(BARE_MACHINE)?;
        let name = RADIATORS[0];
        let began = Instant::now();
        let args = [
            "recover",
            "--yes",
            "--kit",
            &page,
            "--friend",
            &ferme,
            "--friend",
            &chalet,
            "--radiator",
            name,
            "--listen",
            &listen,
            "--others-are-unplugged",
        ];
        let output = self.home.run_on(BARE_MACHINE, &args)?;
        ensure!(output.contains("is recovered from"), "{output}");

        let claim = "the newest of both friends' backups is used, not the rolled-back one";
        self.ledger.claim(claim, output.contains(&format!("is recovered from {ALPES}")), "");

        self.home.start_units(BARE_MACHINE, true)?;
        self.home.switch_to(BARE_MACHINE);
        self.home.wait(180, "mail to run again", |s| s.runs_on(SERVICE).is_some())?;
        self.ledger.time("from the empty machine until mail runs", ms(began));
        self.home.run_here(&["status"])?;

        let claim = "the new machine is the home, with its settings, accounts and mail";
        self.ledger.claim(claim, true, "");
        self.audit("every accepted message can be read by IMAP, with the old password")
    }
}

/// The lines that replace mail's `volumes:` line to turn its backups on.
const VOLUMES_AND_BACKUP: &str = "    volumes: [ \"mail:/srv/mail\" ]\n    backup: { every: 1m, retry: 20s, to: [alpes, plaine], drill: never }\n";

fn friends_yaml(friend: &str, radiator: &str, address: &str) -> String {
    format!(
        "home: {friend}\nradiators: {{ {radiator}: {{ heats: room, power: 250 }} }}\nservices:\n  vault:\n    \
         recipe: vault\n    settings: {{ addresses: [\"{address}\"], lend: 500m }}\n    \
         volumes: [ \"vault:/srv/vault\" ]\nvolumes: {{ vault: {{ size: 1g }} }}\n"
    )
}
