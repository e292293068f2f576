//! An ingress that is never idle changes to a new program only at night. Apps and a gateway can't wait for that.

use rustix::process::{Signal, kill_process};
use thermidor_host::paths::Paths;
use thermidor_ingress::{IngressStatus, Routes};
use thermidor_machine::replaced_program::outdated_process;
use tracing::warn;

const TROUBLE: &str = "the ingress here is of an earlier version, which does not serve all ports of apps; if this stays, run \
                       `systemctl restart thermidor-ingress`";

/// Whether the ingress that ran last is of a version without apps.
fn is_older(paths: &Paths) -> bool {
    IngressStatus::read(&paths.run).is_some_and(|status| !status.knows_apps)
}

/// Asks an ingress that can't follow this table to change its program. Returns the trouble until it has.
pub fn renew_for(table: &Routes, paths: &Paths) -> Option<String> {
    if table.parts().next().is_none() || !is_older(paths) {
        return None;
    }
    ask_to_renew(paths);
    Some(TROUBLE.to_owned())
}

/// Does nothing if the ingress runs the present program.
pub fn ask_to_renew(paths: &Paths) {
    if let Some(Err(e)) = outdated_process(paths, "ingress").map(|pid| kill_process(pid, Signal::HUP)) {
        warn!("can't ask the ingress to change to the new program: {e}");
    }
}
