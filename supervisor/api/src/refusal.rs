//! The error of commands on a machine that its home refuses. The daemon ends when it learns of the refusal, and no
//! command reaches it afterwards, so it leaves the reason in a file.

use super::CommandError;
use std::path::PathBuf;
use thermidor_host::durable_file;
use thermidor_host::paths::Paths;
use tracing::warn;

/// The hint, which is the same for every command.
const JOIN_AGAIN: &str = "to let it join again, run `thermidor invite` on a radiator of the home, and `thermidor join` \
                          here. It keeps its data";

fn file(paths: &Paths) -> PathBuf {
    paths.data.join("refused")
}

/// The error of a command on a machine that the home refuses.
pub fn error(reason: &str) -> CommandError {
    CommandError::new(format!("the home refuses this machine: {reason}")).with_hint(JOIN_AGAIN)
}

/// Keeps the reason for the commands that find no daemon.
pub fn record(paths: &Paths, reason: &str) {
    if let Err(e) = durable_file::write_atomic(&file(paths), reason.as_bytes()) {
        warn!("can't note that the home refuses this machine: {e}");
    }
}

/// Forgets the reason: the daemon runs, and will find out again.
pub fn forget(paths: &Paths) {
    if let Err(e) = durable_file::remove_if_there(&file(paths)) {
        warn!("can't remove {}: {e}", file(paths).display());
    }
}

/// The reason, if the daemon has ended because the home refuses this machine.
pub fn reason(paths: &Paths) -> Option<String> {
    Some(std::fs::read_to_string(file(paths)).ok()?.trim().to_owned())
}

/// Returns the recorded reason as an error.
pub fn recorded(paths: &Paths) -> Option<CommandError> {
    reason(paths).as_deref().map(error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_known_until_the_daemon_runs_again() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths { data: dir.path().into(), run: dir.path().into() };
        assert_eq!(recorded(&paths), None);

        record(&paths, "it has left");
        let refused = recorded(&paths).unwrap();
        assert_eq!(refused.text, "the home refuses this machine: it has left");
        assert!(refused.hint.unwrap().contains("`thermidor join`"));

        forget(&paths);
        assert_eq!(recorded(&paths), None);
    }
}
