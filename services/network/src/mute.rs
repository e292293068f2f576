//! Keeps the kernel from sending what TCP has queued for a paused service.
//!
//! Segments are dropped before they leave, so TCP keeps their data. Acknowledgements and resets pass: they carry no
//! data, and a peer that gets its answers neither backs off nor gives up.

use super::firewall::{FirewallError, nft};
use rustix::io::Errno;
use rustix::net::sockopt::{set_tcp_cork, tcp_cork};
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;

/// The firewall lets no data leave a socket with this mark.
pub const MUTE_MARK: u32 = 0x7400_0001;

/// The family and name of the table in a muted namespace.
const TABLE: &str = "inet thermidor_mute";

/// The stacks are small, because the guard's memory is locked and it mutes many namespaces at once.
const THREAD_STACK_BYTES: usize = 512 << 10;

/// The rules of a chain that drops each TCP segment with data, SYN or FIN.
pub(super) fn muting_rules() -> String {
    // nft can't subtract, and version 1.0.6 crashes on listing a set of these pairs.
    let without_data = (5..=15).map(|words| {
        let header = 4 * words;
        format!(
            "tcp doff {words} ip length {} accept; tcp doff {words} ip6 length {header} accept; ",
            20 + header
        )
    });
    format!("tcp flags & (syn | fin) != 0 drop; {}meta l4proto tcp drop;", String::from_iter(without_data))
}

/// A container's network namespace. Its rules end with it, so the next container starts without them.
#[derive(Debug)]
pub struct NetworkNamespace {
    file: File,
    id: u64,
}

impl NetworkNamespace {
    /// Opens the namespace of a process. Returns `None` if the process has ended, or shares the caller's network.
    pub fn of_process(pid: Pid) -> io::Result<Option<Self>> {
        let file = match File::open(format!("/proc/{}/ns/net", pid.as_raw_nonzero())) {
            Err(e) if matches!(Errno::from_io_error(&e), Some(Errno::NOENT | Errno::SRCH)) => {
                return Ok(None);
            }
            opened => opened?,
        };

        let id = file.metadata()?.ino();
        let own_id = fs::metadata("/proc/thread-self/ns/net")?.ino();
        Ok((id != own_id).then_some(Self { file, id }))
    }

    /// A number that no other namespace has while this one exists.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Mutes or unmutes all namespaces at once, whatever they were before. This blocks.
    pub fn set_muted(namespaces: &[Self], is_muted: bool) -> Result<(), FirewallError> {
        std::thread::scope(|scope| {
            let mut threads = Vec::new();
            for namespace in namespaces {
                let builder = std::thread::Builder::new().stack_size(THREAD_STACK_BYTES);
                threads.push(builder.spawn_scoped(scope, move || namespace.load(is_muted)).map_err(failed)?);
            }

            threads.into_iter().try_for_each(|it| it.join().unwrap_or_else(|e| std::panic::resume_unwind(e)))
        })
    }

    /// Loads or removes the table in this namespace. The calling thread stays in the namespace afterwards.
    fn load(&self, is_muted: bool) -> Result<(), FirewallError> {
        let mut text = format!("table {TABLE}\ndelete table {TABLE}\n");
        if is_muted {
            // The chain is not at the egress hook: TCP takes a drop there for local congestion, and gives up after
            // eight seconds.
            let head = "type filter hook output priority 0; oifname \"lo\" accept;";
            text += &format!("table {TABLE} {{\nchain output {{\n{head}\n{}\n}}\n}}\n", muting_rules());
        }

        move_into_link_name_space(self.file.as_fd(), Some(LinkNameSpaceType::Network))
            .map_err(|e| failed(e.into()))?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;
        match runtime.block_on(nft(&["-f", "-"], &text)) {
            Err(FirewallError::Missing) if !is_muted => Ok(()),
            loaded => loaded.map(drop),
        }
    }
}

fn failed(error: io::Error) -> FirewallError {
    FirewallError::Failed(error.to_string())
}

/// Has the TCP sockets of an unmuted process send at once. Their own timers have backed off, to as much as two
/// minutes.
pub fn push_backlogs(pid: Pid) -> io::Result<()> {
    let process = pidfd_open(pid, PidfdFlags::empty())?;
    for entry in fs::read_dir(format!("/proc/{}/fd", pid.as_raw_nonzero()))? {
        let entry = entry?;
        let is_socket =
            fs::read_link(entry.path()).is_ok_and(|to| to.to_string_lossy().starts_with("socket:"));
        let number = entry.file_name().to_str().and_then(|name| name.parse().ok());
        let Some(number) = number else { continue };
        if !is_socket {
            continue;
        }

        let socket = match pidfd_getfd(&process, number, PidfdGetfdFlags::empty()) {
            Err(Errno::BADF) => continue,
            copied => copied?,
        };
        // Removing a cork that is not there only pushes. Other protocols don't know the option.
        if tcp_cork(&socket) == Ok(false) {
            set_tcp_cork(&socket, false)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_machines_own_network_is_never_muted() {
        assert!(NetworkNamespace::of_process(rustix::process::getpid()).unwrap().is_none());
        let ended = Pid::from_raw(i32::MAX).unwrap();
        assert!(NetworkNamespace::of_process(ended).unwrap().is_none());
    }
}
