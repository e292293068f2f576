//! Trims the file system: frees the blocks that it does not use, here and through replication on every replica. Runs
//! regularly, and when a person asks for it.

use super::control::Refused;
use super::loop_device::tool_command;
use super::role::{Process, Role};
use rand::RngExt;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::process::Command;
use tokio::sync::{Mutex, Notify};

/// Allows one trim at a time, and ends it early.
#[derive(Default)]
pub(super) struct Trimming {
    running: Mutex<()>,
    end: Notify,
}

impl Trimming {
    /// Ends a running trim, because the mount is about to be removed.
    pub(super) fn stop(&self) {
        self.end.notify_waiters();
    }
}

fn failed(what: &str, error: &dyn std::fmt::Display) -> Refused {
    Refused::Failed(format!("{what}: {error}"))
}

impl Process {
    fn is_mounted(&self) -> bool {
        match &self.state.lock().role {
            Role::Primary { attached: Some(attached), .. } => !attached.is_gone(),
            _ => false,
        }
    }

    /// A replica with a repair's snapshot would copy and flush all that is trimmed, while the service's writes wait.
    fn would_trim_stall(&self) -> bool {
        match &self.state.lock().role {
            Role::Primary { primary, .. } => primary.has_durable_snapshot_anywhere(),
            _ => false,
        }
    }

    /// Frees blocks that the mounted file system does not use and returns their size in bytes. Ends early when the
    /// volume is detached.
    pub(super) async fn trim(&self) -> Result<u64, Refused> {
        let Ok(_running) = self.trimming.running.try_lock() else {
            return Err(Refused::Failed("the volume is being trimmed already".into()));
        };

        let ended = self.trimming.end.notified();
        tokio::pin!(ended);
        let child = {
            // This waits for a running attach or detach. From here on, a detach ends the trim.
            let _step = self.steps.lock().await;
            ended.as_mut().enable();
            if !self.is_mounted() {
                return Err(Refused::NotActive("the volume is not mounted here".into()));
            }
            Command::from(tool_command("fstrim"))
                .arg("-v")
                .arg(self.paths.mount())
                .stdout(Stdio::piped())
                .stderr(Stdio::piped())
                .kill_on_drop(true)
                .spawn()
                .map_err(|e| failed("can't start fstrim", &e))?
        };

        let done = tokio::select! {
            done = child.wait_with_output() => done.map_err(|e| failed("can't read the result of fstrim", &e))?,
            () = ended => return Err(Refused::Failed("the volume is being detached".into())),
        };
        if !done.status.success() {
            return Err(failed("fstrim failed", &String::from_utf8_lossy(&done.stderr).trim()));
        }

        let output = String::from_utf8_lossy(&done.stdout).trim().to_string();
        trimmed_bytes(&output).ok_or_else(|| failed("the output of fstrim is not the expected one", &output))
    }

    /// Trims regularly, at times that differ between radiators.
    pub(super) async fn trim_periodically(self: Arc<Self>) {
        let interval = self.options.trim_interval.max(Duration::from_millis(1));
        let mut delay = interval.mul_f64(rand::rng().random_range(0.0..1.0));
        loop {
            tokio::time::sleep(delay).await;
            delay = interval.mul_f64(rand::rng().random_range(0.9..1.1));

            if !self.is_mounted() {
                continue;
            }
            if self.would_trim_stall() {
                tracing::info!(
                    "not trimming the file system: a replica keeps the snapshot from before a repair"
                );
                continue;
            }

            match self.trim().await {
                Ok(bytes) => tracing::info!(bytes, "trimmed the file system"),
                Err(reason) => tracing::warn!(%reason, "can't trim the file system"),
            }
        }
    }
}

/// Reads the number of bytes from a line like `/mnt: 1.5 GiB (1610612736 bytes) trimmed`.
fn trimmed_bytes(output: &str) -> Option<u64> {
    let (_, rest) = output.rsplit_once('(')?;
    rest.split_once(" bytes")?.0.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_trimmed_bytes_is_parsed() {
        assert_eq!(trimmed_bytes("/m (1)/mnt: 1.5 GiB (1610612736 bytes) trimmed"), Some(1_610_612_736));
        assert_eq!(trimmed_bytes("/mnt: nothing"), None);
    }
}
