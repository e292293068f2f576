//! A step of the second half: a friend's vault is rolled back to an earlier copy, and the friend's radiator loses its
//! power and returns with that copy. The home reports both, and keeps using the other friend.

use super::friends::{ALPES, FERME, PLAINE};
use super::steps::{Demo, SERVICE, title};
use crate::command::until;
use anyhow::{Context, Result};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long the friend may take to be reachable again.
const RETURN_TIMEOUT_S: u64 = 90;
/// How long copying a friend's vault may take. It is repeated if uploads change files meanwhile.
const COPY_TIMEOUT: Duration = Duration::from_secs(20);

impl Demo {
    /// The folder of this home in plaine's vault, and the folder for a copy of it.
    fn plaine_vault_and_copy(&self) -> Result<(PathBuf, PathBuf)> {
        let ferme = self.home.lab.radiator(FERME)?;
        Ok((ferme.paths()?.volume("vault").join("mnt/friends/maison"), ferme.dir().join("old")))
    }

    fn copy_on_ferme(&self, from: &Path, to: &Path) -> Result<()> {
        let ferme = self.home.lab.radiator(FERME)?;
        let script = format!(
            "rm -rf '{to}' && cp -a '{from}' '{to}' && sync -f '{to}'",
            from = from.display(),
            to = to.display()
        );

        let mut last_error = None;
        let copied = until(COPY_TIMEOUT, "plaine's vault to be copied", || {
            let run = ferme.run("sh", &["-c", &script]);
            Ok(run.map_err(|e| last_error = Some(e)).ok())
        });
        copied.with_context(|| last_error.map(|e| e.to_string()).unwrap_or_default()).map(drop)
    }

    /// Copies plaine's vault before the next backup.
    pub(super) fn copy_vault(&self) -> Result<()> {
        let (kept, old) = self.plaine_vault_and_copy()?;
        self.copy_on_ferme(&kept, &old)
    }

    pub(super) fn roll_vault_back(&mut self, current: &str) -> Result<()> {
        title("A friend's radiator loses its power, and returns with an older state of its vault");
        self.home.run_here(&["backup", "run"])?;
        let (kept, old) = self.plaine_vault_and_copy()?;
        self.copy_on_ferme(&old, &kept)?;

        let ferme = self.home.lab.radiator(FERME)?;
        let address = ferme.address().to_string();
        ferme.power_off()?;
        println!("  {PLAINE}'s vault is rolled back to before the last backup, and {FERME} loses its power");

        let run = ["backup", "run", SERVICE];
        let done = format!("{SERVICE} at {ALPES}: done");
        let away = self.home.expect_refusal_on(current, &run)?;
        let claim = "`backup run` names the unreachable friend, and the other one has the backup";
        self.ledger.claim(claim, away.contains(&done) && away.contains(&address), address);

        self.home.lab.radiator(FERME)?.power_on()?;
        self.home.wait_for_friend(RETURN_TIMEOUT_S, current, PLAINE)?;
        println!("  {FERME} has power again");
        let lost = self.home.expect_refusal_on(current, &run)?;
        self.home.run_here(&["backup", "ls"])?;

        let status = self.home.wait(30, "a status", |s| s.quorum)?;
        let warning = status.warnings.iter().find(|w| w.contains(PLAINE) && w.contains("has lost something"));
        let held = lost.contains("rolled back") && warning.is_some();
        let observed = warning.cloned().unwrap_or(lost.clone());
        self.ledger.claim("the rolled-back vault is noticed, and `status` reports it", held, observed);
        self.ledger.claim("the other friend still gets backups", lost.contains(&done), done);
        Ok(())
    }
}
