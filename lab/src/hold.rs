//! Keeps a lab running after its test has ended, so that a person can look around in it.

use crate::Lab;
use crate::command::{LabError, at};
use std::path::Path;
use std::time::Duration;

impl Lab {
    /// If `THERMIDOR_LAB_HOLD` names a folder, writes a script for each machine's shell into a new folder there, and waits
    /// until that is removed.
    pub(crate) fn hold_if_asked(&self) -> Result<(), LabError> {
        let Some(parent) = std::env::var_os("THERMIDOR_LAB_HOLD") else { return Ok(()) };
        let folder = Path::new(&parent).join(&self.name);
        std::fs::create_dir_all(&folder).map_err(at("create", &folder))?;

        let mut shells = vec![("client", format!("nsenter -t {} -m -n bash", self.client.pid()))];
        for radiator in self.radiators.iter().filter(|radiator| radiator.has_power()) {
            shells.push((radiator.name(), radiator.shell_command()?));
        }
        for (name, shell) in shells {
            std::fs::write(folder.join(name), format!("exec {shell} \"$@\"\n"))
                .map_err(at("write to", &folder))?;
        }

        eprintln!("the lab keeps running until you remove {}", folder.display());
        while folder.exists() {
            std::thread::sleep(Duration::from_secs(1));
        }
        Ok(())
    }
}
