//! Reports data that a rescue or a recovery has left out. A machine that returns afterwards may have served alone, so the
//! household is told when it appears, and reminded after it has joined again.

use crate::observed::SharedObserved;
use crate::volumes::former_images;
use std::net::IpAddr;
use std::time::Duration;
use thermidor_host::paths::Paths;
use thermidor_host::threads::blocking;
use thermidor_host::ticks::tick;
use thermidor_model::{Problem, ProblemCode, ProblemSubject, State};
use thermidor_raft::Node;

const EVERY: Duration = Duration::from_secs(10);
/// A machine counts as on for so long after its last attempt to connect.
const ON_FOR: Duration = Duration::from_secs(600);

const RECIPE: &str = "\"A machine returns after a rescue\" in the manual";

fn returned(ip: IpAddr) -> Problem {
    let text = format!(
        "the home was rescued or recovered without the machine at {ip}, which is on again. It may have mail or other data \
         that the home lacks, and its copies are kept"
    );
    // The home no longer knows its name, and each machine needs a message of its own.
    Problem::new(ProblemCode::MachineReturned, text)
        .about(ProblemSubject::Radiator { name: ip.to_string() })
        .advise(". ", format!("follow {RECIPE}"))
}

/// Blocks.
fn kept_images(paths: &Paths, state: &State) -> Vec<Problem> {
    let kept = former_images::with_own_writes(paths, state);
    let kept = kept
        .inspect_err(|e| tracing::warn!("can't list the images from before this machine joined again: {e}"));
    let problem = |(volume, folder): (_, std::path::PathBuf)| {
        let text = format!("{} may have data of {volume} that the home lacks", folder.display());
        let hint = format!("bring it back as {RECIPE} shows, then delete that folder");
        Problem::new(ProblemCode::FilesKept, text).about(volume).advise(". ", hint)
    };
    kept.into_iter().flatten().map(problem).collect()
}

/// Runs for as long as the daemon lives.
pub async fn run(node: Node, paths: Paths, shared: SharedObserved) {
    loop {
        tick(EVERY).await;
        let (state, paths, on) = (node.state().borrow(), paths.clone(), node.outdated_callers(ON_FOR));
        let mut problems = blocking(move || kept_images(&paths, &state)).await;
        problems.extend(on.iter().copied().map(returned));
        shared.lock().set_problems(ProblemCode::MachineReturned, problems);
    }
}
