//! A home with the current program and one with a released program keep each other's backups.

use super::home::{COMMAND_TIMEOUT_S, NOTES, in_container, lab};
use anyhow::{Result, ensure};
use std::path::Path;
use thermidor_lab::home::Home;
use thermidor_lab::images::BASE;
use thermidor_tests::homes::apps::eventually;
use thermidor_tests::program;

/// A home of one radiator.
struct Friend {
    home: &'static str,
    radiator: &'static str,
}

const CURRENT: Friend = Friend { home: "maison", radiator: "salon" };
const RELEASED: Friend = Friend { home: "alpes", radiator: "chalet" };
/// The home that runs the current program, and invites the released one.
const HOST: Friend = Friend { home: "bretagne", radiator: "phare" };

impl Friend {
    fn create(&self, homes: &mut Home, friend: &Self) -> Result<()> {
        let Self { home, radiator } = self;
        let address = homes.lab.radiator(radiator)?.address();
        let yaml = |backup: &str| {
            format!(
                r#"home: {home}
radiators: {{ {radiator}: {{ heats: room, power: 250 }} }}
volumes: {{ vault: {{ size: 96m }}, notes: {{ size: 32m }} }}
services:
  vault:
    recipe: vault
    settings: {{ addresses: [ "{address}" ], lend: 32m }}
    volumes: [ "vault:/srv/vault" ]
  notes:
    image: {BASE}
    command: [ sleep, infinity ]
    stop_grace_period: 1s
    volumes: [ "notes:/data" ]
    {backup}
"#
            )
        };

        homes.create_and_apply(home, radiator, &yaml(""), "vault")?;
        let declared = yaml(&format!("backup: {{ every: 12h, to: [ {} ], drill: never }}", friend.home));
        Ok(std::fs::write(homes.lab.radiator(radiator)?.dir().join("with-backup.yaml"), declared)?)
    }

    fn in_notes(&self, homes: &Home, script: &str) -> Result<String> {
        let container = format!("thermidor.{}.{NOTES}", self.home);
        eventually(script, || in_container(homes, &[self.radiator], &container, script))
    }

    /// Backs up twice, and gets the later backup back.
    fn back_up_and_restore(&self, homes: &Home, friend: &Self) -> Result<()> {
        let file = homes.lab.radiator(self.radiator)?.dir().join("with-backup.yaml");
        homes.wait_for_friend(COMMAND_TIMEOUT_S, self.radiator, friend.home)?;
        homes.run_on(self.radiator, &["apply", &file.to_string_lossy(), "--yes"])?;
        for text in ["first", "second"] {
            self.in_notes(homes, &format!("echo {text} > /data/letter; sync -f /data"))?;
            eventually("a backup", || homes.run_on(self.radiator, &["backup", "run", NOTES]))?;
        }

        self.in_notes(homes, "rm /data/letter")?;
        homes.run_on(self.radiator, &["restore", NOTES, "/data/letter", "--from", friend.home])?;
        let letter = self.in_notes(homes, "cat /data/letter")?;
        ensure!(letter == "second", "{} got {letter:?} back", self.home);
        Ok(())
    }
}

pub fn friends_back_up_and_restore(released: &Path) -> Result<()> {
    let machines = [CURRENT.radiator, RELEASED.radiator, HOST.radiator];
    let lab = lab("released-friend", &machines, program("thermidor")?, &[])?;
    lab.radiator(RELEASED.radiator)?.install(released);
    let mut homes = Home::new(lab, CURRENT.radiator);
    CURRENT.create(&mut homes, &RELEASED)?;
    RELEASED.create(&mut homes, &CURRENT)?;
    HOST.create(&mut homes, &RELEASED)?;

    homes.befriend(RELEASED.radiator, CURRENT.radiator, CURRENT.home)?;
    homes.befriend(HOST.radiator, RELEASED.radiator, RELEASED.home)?;
    homes.wait_for_friend(COMMAND_TIMEOUT_S, RELEASED.radiator, HOST.home)?;

    CURRENT.back_up_and_restore(&homes, &RELEASED)?;
    RELEASED.back_up_and_restore(&homes, &CURRENT)
}
