//! The kernel's freezer of one cgroup, in cgroup versions 1 and 2. When to freeze is decided in `freezer_keeper`.

use super::is_empty;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::Path;
use thermidor_host::cgroup::is_gone;

/// Writes the value for the cgroup's version to its freezer.
fn write_state(cgroup: &Path, version_1: &str, version_2: &str) -> io::Result<()> {
    let state = cgroup.join("freezer.state");
    let (file, value) =
        if state.exists() { (state, version_1) } else { (cgroup.join("cgroup.freeze"), version_2) };
    OpenOptions::new().write(true).open(file)?.write_all(value.as_bytes())
}

/// Freezes a cgroup without waiting: a process that waits for a disk stands still only afterwards, but before it runs
/// its own code. A cgroup that is gone or empty is no error.
pub(crate) fn freeze(cgroup: &Path) -> io::Result<()> {
    match write_state(cgroup, "FROZEN", "1") {
        Err(_) if is_empty(cgroup).unwrap_or(false) => Ok(()),
        written => written,
    }
}

/// Thaws a cgroup. One that is gone, or has no freezer, is no error.
pub(crate) fn thaw(cgroup: &Path) -> io::Result<()> {
    match write_state(cgroup, "THAWED", "0") {
        Err(e) if is_gone(&e) => Ok(()),
        written => written,
    }
}

fn has_line(cgroup: &Path, file: &str, line: &str) -> bool {
    fs::read_to_string(cgroup.join(file)).is_ok_and(|text| text.lines().any(|it| it == line))
}

/// Whether the cgroup was told to freeze, so that none of its processes runs its own code.
pub fn is_frozen(cgroup: &Path) -> bool {
    has_line(cgroup, "freezer.self_freezing", "1") || has_line(cgroup, "cgroup.freeze", "1")
}

/// Whether each process of a frozen cgroup has also finished what it was doing in the kernel.
pub(crate) fn stands_still(cgroup: &Path) -> bool {
    has_line(cgroup, "freezer.state", "FROZEN") || has_line(cgroup, "cgroup.events", "frozen 1")
}
