//! Checks a volume's replicas when no process writes to it: all must have the same bytes and a file system without
//! errors.

use anyhow::Result;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;
use thermidor_lab::Lab;
use thermidor_lab::command::{LabError, until};
use thermidor_lab::promise::{broken, ensure_kept};
use thermidor_volume::image::header::DATA_OFFSET;
use thermidor_volume::loop_device::VolumePaths;

/// The size of the compared chunks.
const CHUNK_BYTES: u64 = 1 << 20;
/// How long replicas may take to become equal.
const EQUALITY_TIMEOUT_S: u64 = 60;

/// The images of a volume on these radiators, as paths on this computer. Valid while the radiators have power.
fn images(lab: &Lab, radiators: &[&str], volume: &str) -> Result<Vec<PathBuf>> {
    let image = |name: &&str| -> Result<PathBuf> {
        let dir = lab.radiator(name)?.paths()?.volume(volume);
        Ok(VolumePaths { dir }.image())
    };
    radiators.iter().map(image).collect()
}

/// Checks that all replicas become equal, so no radiator wrote in an earlier epoch.
pub fn check_equal(lab: &Lab, radiators: &[&str], volume: &str) -> Result<()> {
    let images = images(lab, radiators, volume)?;
    let alike = || {
        let failed = |source| LabError::File { what: "compare", path: images[0].clone(), source };
        Ok(same_data(&images).map_err(failed)?.then_some(()))
    };
    match until(Duration::from_secs(EQUALITY_TIMEOUT_S), "all replicas to be alike", alike) {
        Err(LabError::Late { .. }) => Err(broken(format!("the replicas of {volume} stay unequal")).into()),
        compared => Ok(compared?),
    }
}

/// Checks that the file system in each replica's image has no errors. The volume must not be attached anywhere.
pub fn check_file_systems(lab: &Lab, radiators: &[&str], volume: &str) -> Result<()> {
    for image in images(lab, radiators, volume)? {
        let device = format!("{}?offset={DATA_OFFSET}", image.display());
        let checked = Command::new("e2fsck").arg("-fn").arg(&device).stdin(Stdio::null()).output()?;
        let stdout = String::from_utf8_lossy(&checked.stdout);
        ensure_kept(checked.status.success(), || {
            format!("e2fsck -fn {device} ({}): {stdout}", checked.status)
        })?;
    }
    Ok(())
}

/// Whether the images have the same data; their headers may differ.
fn same_data(images: &[PathBuf]) -> io::Result<bool> {
    let mut files = images.iter().map(File::open).collect::<io::Result<Vec<_>>>()?;
    for file in &mut files {
        file.seek(SeekFrom::Start(DATA_OFFSET))?;
    }

    loop {
        let mut chunks = Vec::new();
        for file in &mut files {
            let mut chunk = Vec::with_capacity(CHUNK_BYTES as usize);
            file.take(CHUNK_BYTES).read_to_end(&mut chunk)?;
            chunks.push(chunk);
        }

        if chunks.windows(2).any(|pair| pair[0] != pair[1]) {
            return Ok(false);
        }
        if chunks[0].is_empty() {
            return Ok(true);
        }
    }
}
