//! Reminds of the files that an update has set aside when it went back.

use thermidor_backup::restore::BEFORE;
use thermidor_host::paths::Paths;
use thermidor_model::problem::{Problem, ProblemCode};
use thermidor_model::{NodeId, State};

/// Blocks.
pub fn warnings(state: &State, node: NodeId, paths: &Paths) -> Vec<Problem> {
    let mut all = Vec::new();
    for (service, update) in &state.updates {
        let is_here = state.services.get(service).is_some_and(|placed| placed.active == Some(node));
        // During a restore the folder is the restore's.
        if !is_here || !update.stage.is_over() || state.restores.contains_key(service) {
            continue;
        }
        for (volume, _) in state.volumes_of(service) {
            let folder = paths.volume(volume.as_str()).join("mnt").join(BEFORE);
            if folder.symlink_metadata().is_ok_and(|about| about.is_dir()) {
                let text = format!(
                    "what was written to {service} during an update that went back is in {}, and in no backup",
                    folder.display()
                );
                let hint = "copy what you need, then delete that folder with `rm -r`";
                all.push(Problem::new(ProblemCode::FilesKept, text).about(service).advise(". ", hint));
            }
        }
    }
    all
}
