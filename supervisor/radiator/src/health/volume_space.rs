//! Warns before a volume that is mounted here runs out of bytes or of room for files.

use crate::health::fill_rate::FillRate;
use crate::volumes::write_back::served_by;
use std::collections::BTreeMap;
use std::time::Instant;
use thermidor_host::disk_space::{DiskSpace, FILES_LOW};
use thermidor_host::paths::Paths;
use thermidor_model::{NodeId, Problem, ProblemCode, State, VolumeName};
use thermidor_volume::file_system::FileSystem;
use thermidor_volume::loop_device::VolumePaths;

/// A volume is nearly full too if it has room for less than a twentieth of its files.
const LOW_SHARE: u64 = 20;

/// Volumes of earlier versions have room for one file in this many bytes, others for more.
const BYTES_PER_FILE_MAX: u64 = 64 << 10;

/// Returns the warnings about the volumes that this radiator serves. Blocks.
pub fn problems_of_served_volumes(
    state: &State,
    node: NodeId,
    paths: &Paths,
    rates: &mut BTreeMap<VolumeName, FillRate>,
) -> Vec<Problem> {
    rates.retain(|volume, _| state.volumes.contains_key(volume));
    let of_volume = |volume: &VolumeName| {
        let mounted = FileSystem::open(&VolumePaths { dir: paths.volume(volume.as_str()) });
        // A device that has failed is reported by its volume process.
        let space = mounted.ok()??.space().ok()?;
        let filling = rates.entry(volume.clone()).or_default().warning(space, Instant::now());
        let problem = volume_problem(volume, space, filling)?;
        let affected = if is_full(space) { state.service_of_volume(volume) } else { None };
        Some(problem.affecting(affected))
    };
    served_by(state, node).filter_map(of_volume).collect()
}

fn is_full(space: DiskSpace) -> bool {
    space.free >> 20 == 0 || space.free_files == Some(0)
}

fn volume_problem(volume: &VolumeName, space: DiskSpace, filling: Option<String>) -> Option<Problem> {
    let free = space.free >> 20;
    let size = space.size >> 20;
    let files_low = (space.size / BYTES_PER_FILE_MAX / LOW_SHARE).min(FILES_LOW);
    let what = match (filling, space.free_files) {
        (Some(filling), _) => format!("{free} of {size} MiB are free{filling}"),
        (_, Some(files)) if files < files_low => {
            format!("it has room for {files} more files, although {free} MiB are free")
        }
        _ => return None,
    };

    let how = if is_full(space) { "full" } else { "nearly full" };
    let problem =
        Problem::new(ProblemCode::VolumeFull, format!("volume {volume} is {how}: {what}")).about(volume);
    Some(problem.advise(". ", "raise its `size:` with `thermidor edit`, or delete files in it"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::testing::box_volume;

    #[test]
    fn a_volume_that_runs_out_of_bytes_or_files_is_reported_with_the_remedy() {
        let message = |free_mib: u64, size_mib: u64, files| {
            let space = DiskSpace {
                free: free_mib << 20,
                size: size_mib << 20,
                used: (size_mib - free_mib) << 20,
                free_files: Some(files),
            };
            volume_problem(&box_volume(), space, FillRate::default().warning(space, Instant::now()))
                .map(|problem| problem.to_string())
                .unwrap_or_default()
        };
        assert_eq!(message(5_000, 10_000, 100_000), "");
        assert_eq!(message(10, 11, 240), "", "a small volume never has room for many files");
        assert!(
            message(400, 10_000, 100_000).starts_with("volume box is nearly full: 400 of 10000 MiB are free")
        );
        assert!(message(0, 10_000, 100_000).starts_with("volume box is full: 0 of"));
        assert!(message(5_000, 10_000, 900).contains("nearly full: it has room for 900 more files"));
        let none = message(5_000, 10_000, 0);
        assert!(none.starts_with("volume box is full") && none.contains("Raise its `size:`"), "{none}");
    }
}
