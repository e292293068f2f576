//! Reports data that a rescue or a recovery has left out. A machine that returns afterwards may have served alone, so the
//! household is told when it appears. Once it has joined again, only images that may be newer are reported.

use crate::observed::SharedObserved;
use crate::volumes::former_images;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;
use thermidor_api::format::listed;
use thermidor_host::paths::Paths;
use thermidor_host::threads::blocking;
use thermidor_model::{Problem, ProblemCode, ProblemSubject};
use thermidor_raft::Node;
use thermidor_worker::Worker;

const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// How long a machine counts as switched on after its last attempt to connect.
const ONLINE_WINDOW: Duration = Duration::from_secs(600);

const MANUAL_SECTION: &str = "\"A machine returns after a rescue\" in the manual";

fn returned_machine_problem(ip: IpAddr) -> Problem {
    let text = format!(
        "the home was rescued or recovered without the machine at {ip}, which is on again. Its copies are kept"
    );
    let hint = "let it join again with `thermidor invite`. The home then compares them, and tells you if one may be newer";
    // The home no longer knows its name, and each machine needs a message of its own.
    Problem::new(ProblemCode::MachineReturned, text)
        .about(ProblemSubject::Radiator { name: ip.to_string() })
        .advise(". ", hint)
}

/// Returns one problem for all the images that a machine has kept, or `None` if there are none.
fn kept_images_problem(radiator: String, folders: &[PathBuf]) -> Option<Problem> {
    let folder_phrase = match folders.len() {
        0 => return None,
        1 => "that folder",
        _ => "those folders",
    };

    let folders = Vec::from_iter(folders.iter().map(|folder| folder.display().to_string()));
    let text = format!("{} may have data that the home lacks", listed(&folders));
    let hint = format!("bring it back as {MANUAL_SECTION} shows, then delete {folder_phrase}");
    Some(
        Problem::new(ProblemCode::FilesKept, text)
            .about(ProblemSubject::Radiator { name: radiator })
            .advise(". ", hint),
    )
}

/// Reports machines that have returned after a rescue, and the images that this one has kept from before.
pub struct ReturnedMachineMonitor {
    node: Node,
    paths: Paths,
    shared: SharedObserved,
}

impl ReturnedMachineMonitor {
    pub fn new(node: Node, paths: Paths, shared: SharedObserved) -> Self {
        Self { node, paths, shared }
    }
}

impl Worker for ReturnedMachineMonitor {
    const WAITS_FIRST: bool = true;

    fn name(&self) -> &'static str {
        "returned-machines"
    }

    fn interval(&self) -> Option<Duration> {
        Some(POLL_INTERVAL)
    }

    async fn work(&mut self) -> anyhow::Result<()> {
        let state = self.node.state().borrow();
        let paths = self.paths.clone();
        let returned_ips = self.node.outdated_callers(ONLINE_WINDOW);
        let radiator = state.name_of(self.node.id());

        let folders = blocking(move || former_images::with_own_writes(&paths, &state)).await;
        let folders = folders.unwrap_or_else(|e| {
            tracing::warn!("can't list the images from before this machine joined again: {e}");
            Vec::new()
        });

        let mut problems = Vec::from_iter(kept_images_problem(radiator, &folders));
        problems.extend(returned_ips.iter().copied().map(returned_machine_problem));
        self.shared.lock().set_problems(ProblemCode::MachineReturned, problems);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_images_of_one_machine_are_one_problem() {
        assert!(kept_images_problem("cave".into(), &[]).is_none());
        let problem =
            kept_images_problem("cave".into(), &["former.1/mail".into(), "former.1/wiki".into()]).unwrap();
        assert_eq!(problem.id().to_string(), "files-kept/radiator/cave");
        assert_eq!(problem.text, "former.1/mail and former.1/wiki may have data that the home lacks");
    }
}
