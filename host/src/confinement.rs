//! Takes a process's privileges and files away, before it talks to the network.

use rustix::process::{Gid, Uid, chdir, chroot, setpriority_process};
use rustix::thread::{set_no_new_privs, set_thread_groups, set_thread_res_gid, set_thread_res_uid};
use std::io;
use std::path::Path;

/// The user `nobody` and its group.
pub const NOBODY: u32 = 65534;

/// Makes this process run as `nobody` with the usual priority, and see only one folder. The kernel changes one thread
/// at a time, so it fails if there are several.
pub fn confine_to(folder: &Path) -> io::Result<()> {
    if std::fs::read_dir("/proc/self/task")?.count() != 1 {
        return Err(io::Error::other("the process has other threads, which would keep their privileges"));
    }

    let user = Uid::from_raw(NOBODY);
    let group = Gid::from_raw(NOBODY);
    setpriority_process(None, 0)?;

    chroot(folder)?;
    chdir("/")?;

    set_thread_groups(&[])?;
    set_thread_res_gid(group, group, group)?;
    set_thread_res_uid(user, user, user)?;
    Ok(set_no_new_privs(true)?)
}
