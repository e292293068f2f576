//! The address on which this machine listens for its home: choosing it, trying it, and keeping it for the daemon.

use crate::arguments::{self, refused};
use crate::every_day::checks::{self, other_holder};
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use thermidor_api::CommandError;
use thermidor_host::durable_file;
use thermidor_host::paths::{Paths, TUNNEL_PORT};
use thermidor_network::PortHolder;
use thermidor_raft::{Identity, listening_ip};

const ADDRESS_FILE: &str = "listen";

/// Returns the address that was given to `init` or `join`.
pub fn saved_address(paths: &Paths) -> Option<SocketAddr> {
    std::fs::read_to_string(paths.data.join(ADDRESS_FILE)).ok()?.trim().parse().ok()
}

/// Stores the address in a data folder. This must precede the identity, with which a waiting daemon starts at once.
pub fn save_address(data: &Path, listen: SocketAddr) -> Result<(), CommandError> {
    let path = data.join(ADDRESS_FILE);
    durable_file::write_atomic(&path, format!("{listen}\n").as_bytes())
        .map_err(|e| refused(format!("can't write {}: {e}", path.display())))
}

/// Returns the address that was given, or else that of an `earlier` membership, as far as the machine still has it.
pub fn choose_address(given: Option<&str>, earlier: Option<SocketAddr>) -> Result<SocketAddr, CommandError> {
    match (given, earlier) {
        (None, Some(earlier)) if TcpListener::bind((earlier.ip(), 0)).is_ok() => Ok(earlier),
        (None, Some(earlier)) => Ok(SocketAddr::new(arguments::listen_address(None)?.ip(), earlier.port())),
        _ => arguments::listen_address(given),
    }
}

/// Whether the daemon of an `earlier` membership may still have the port.
pub fn is_own_port(listen: SocketAddr, earlier: Option<SocketAddr>) -> bool {
    listen.port() != 0 && earlier.is_some_and(|earlier| earlier.port() == listen.port())
}

/// Refuses an address on which the daemon could not listen: there would be a member that nothing can reach.
pub fn try_address(listen: SocketAddr, earlier: Option<SocketAddr>) -> Result<(), CommandError> {
    let is_ours = || is_own_port(listen, earlier) && other_holder(listen.port()).is_none();
    // This machine must have the address, and the daemon listens on all of them.
    for ip in [listen.ip(), listening_ip(listen.ip())] {
        match TcpListener::bind((ip, listen.port())) {
            Err(e) if e.kind() != ErrorKind::AddrInUse || !is_ours() => {
                return Err(cannot_listen(listen, &e));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Shows the step for the ports of a machine whose address was tried.
pub fn print_ports(listen: SocketAddr, is_witness: bool) {
    match other_holder(TUNNEL_PORT) {
        Some(holder) if !is_witness => checks::print_obstacle(&format!(
            "port {TUNNEL_PORT}, over which other radiators forward connections, is not free: {holder}"
        )),
        _ => checks::print_step(&format!("no other program listens on {listen}")),
    }
}

fn cannot_listen(listen: SocketAddr, error: &std::io::Error) -> CommandError {
    let ip = listen.ip();
    let port = listen.port();
    match error.kind() {
        ErrorKind::AddrNotAvailable => CommandError::new(format!(
            "this machine does not have the address {ip}"
        ))
        .with_hint(
            "`ip -brief address` lists its addresses: give one with `--listen IP`, or leave `--listen` out",
        ),
        ErrorKind::AddrInUse => {
            let unknown = || format!("`ss -ltnp sport = :{port}` shows which: stop it");
            let holder = PortHolder::find(port).map_or_else(unknown, |holder| holder.to_string());
            CommandError::new(format!("another program listens on {listen}"))
                .with_hint(format!("{holder}, or give another port with `--listen {ip}:PORT`"))
        }
        _ => CommandError::new(format!("can't listen on {listen}: {error}")),
    }
}

/// Tries the address and stores it for the daemon, before a machine gets its home.
pub fn save_listen_address(paths: &Paths, listen: SocketAddr) -> Result<(), CommandError> {
    if Identity::exists(&paths.data) {
        return Ok(());
    }
    try_address(listen, None)?;
    save_address(&paths.data, listen)
}
