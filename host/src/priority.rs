//! Process priority. The processes that keep the home running go before services that compute for warmth, so that a
//! busy machine is not taken for a dead one.

use procfs::FromRead;
use procfs::process::Stat;
use rustix::process::{getpriority_process, setpriority_process};
use std::{fs, io};

/// Nice value of the guard.
pub const GUARD: i32 = -20;

/// Nice value of daemon, ingress and volume processes: a lease is renewed through all of the home's daemons.
pub const OTHERS: i32 = -10;

/// If the kernel groups tasks by session, nice values count only within a session, and this file sets the priority
/// between sessions (sched(7), autogrouping). Only a session's leader writes it: `thermidor run` in a terminal must
/// not raise everything else that was started there.
const AUTOGROUP: &str = "/proc/self/autogroup";

/// The file from which the ids of this process and its session are read, as the PID namespace of `/proc` sees them.
/// `getsid` is not used: it returns 0 if the session's leader is outside of that namespace, as in a container, and
/// rustix does not accept that.
const STAT: &str = "/proc/self/stat";

/// Raises this process to a nice value, unless its priority is higher already. Call it in the first thread before
/// others start: they inherit it. The unit files set the same; this is for processes that are started otherwise. A
/// refusal is logged and otherwise ignored.
pub fn raise(nice: i32) {
    if let Err(e) = try_raise(nice) {
        tracing::warn!(
            error = %e,
            "can't raise the process priority: on a busy machine other members may take this radiator \
             for dead"
        );
    }
}

fn try_raise(nice: i32) -> io::Result<()> {
    if getpriority_process(None)? > nice {
        setpriority_process(None, nice)?;
    }

    if !leads_session()? {
        return Ok(());
    }
    match fs::write(AUTOGROUP, nice.to_string()) {
        // The kernel has no autogrouping.
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        written => written,
    }
}

fn leads_session() -> io::Result<bool> {
    let stat = Stat::from_file(STAT).map_err(io::Error::other)?;
    Ok(stat.session == stat.pid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_that_shares_its_session_leaves_the_others_in_it_where_they_are() {
        // The kernel keeps the group's value when a member's own changes; a process that may not raise its priority
        // fails in the first step already.
        let before = fs::read_to_string(AUTOGROUP).expect("this test needs a kernel with autogroups");
        assert!(!leads_session().unwrap(), "a test is no session's leader");
        let _ = try_raise(getpriority_process(None).unwrap());
        assert_eq!(fs::read_to_string(AUTOGROUP).unwrap(), before);
    }
}
