//! What ext4 records about its errors, and e2fsck. The superblock is replicated, so every radiator knows what was
//! tried.

use crate::health::{Checked, Damage, Obstacle};
use crate::image::Image;
use crate::loop_device::{DeviceError, VolumePaths, is_formatted, run_tool, step_error, tool_command};
use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;

/// The offset of the state in the device.
const STATE_OFFSET: usize = 1024 + 0x3a;

/// Bits of the state. With a journal the kernel leaves the first alone, so its absence records that e2fsck has failed.
const VALID: u8 = 1;
const HAS_ERRORS: u8 = 2;

/// The damage that the kernel has recorded. A mount finds a superblock that is itself damaged or unreadable.
pub fn recorded_damage(image: &Image) -> Option<Damage> {
    let mut start = [0; 2048];
    image
        .read(&mut start, 0)
        .inspect_err(|e| tracing::debug!(error = %e, "can't read the superblock"))
        .ok()?;

    if !is_formatted(&start) || start[STATE_OFFSET] & HAS_ERRORS == 0 {
        return None;
    }
    Some(if start[STATE_OFFSET] & VALID == 0 {
        Damage::Unrepaired(Obstacle::NeedsFullCheck)
    } else {
        Damage::Due
    })
}

pub fn e2fsck_command(device: &Path, is_full: bool) -> Command {
    let mut command = tool_command("e2fsck");
    command.args(["-f", if is_full { "-y" } else { "-p" }]).arg(device);
    command
}

/// Runs e2fsck on the exported device, which is not mounted. Returns `None` if the file system is still damaged. The
/// output goes to the volume's log.
pub fn e2fsck(paths: &VolumePaths, is_full: bool) -> Result<Option<Checked>, DeviceError> {
    let device = paths.make_loop()?;
    let exited = e2fsck_command(&device, is_full).status();
    let checked = exited.map(|status| match status.code() {
        Some(0) => Some(Checked::NoDamage),
        Some(1..=3) => Some(Checked::Repaired),
        _ => None,
    });

    if matches!(checked, Ok(None)) {
        let request = format!("set_super_value state {HAS_ERRORS}");
        let arguments = ["-w", "-n", "-R", &request].map(OsStr::new);
        if let Err(e) = run_tool("debugfs", arguments.into_iter().chain([device.as_os_str()])) {
            tracing::warn!(error = %e, "can't record that e2fsck has failed, so other radiators will try it too");
        }
    }

    paths.detach()?;
    checked.map_err(step_error("starting", Path::new("e2fsck")))
}
