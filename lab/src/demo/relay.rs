//! Lets a browser on this computer reach a port in the lab, whose network is in namespaces of its own.

use crate::Lab;
use anyhow::{Context, Result};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use tokio::net::TcpStream;

/// Passes connections to a port of 127.0.0.1 on to `to`, from the client's machine, until this process ends. Returns the
/// port: the same as in `to`, unless that is in use.
pub(super) fn forward(lab: &Lab, to: SocketAddr) -> Result<u16> {
    let listener = listen(to.port()).context("listen on 127.0.0.1")?;
    let port = listener.local_addr()?.port();
    let relay = move || {
        if let Err(error) = relay_connections(listener, to) {
            eprintln!("port {port} no longer leads to the home: {error}");
        }
    };

    // A thread is in the network of the one that starts it, and the listener stays in that of this computer.
    lab.as_client(|| drop(std::thread::spawn(relay)))?;
    Ok(port)
}

fn listen(wanted: u16) -> io::Result<TcpListener> {
    match TcpListener::bind((Ipv4Addr::LOCALHOST, wanted)) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => TcpListener::bind((Ipv4Addr::LOCALHOST, 0)),
        bound => bound,
    }
}

fn relay_connections(listener: TcpListener, to: SocketAddr) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let listener = tokio::net::TcpListener::from_std(listener)?;
        loop {
            let (browser, _) = listener.accept().await?;
            tokio::spawn(async move {
                if let Err(error) = relay_connection(browser, to).await {
                    tracing::debug!("a connection to {to} has failed: {error}");
                }
            });
        }
    })
}

async fn relay_connection(mut browser: TcpStream, to: SocketAddr) -> io::Result<()> {
    let mut home = TcpStream::connect(to).await?;
    browser.set_nodelay(true)?;
    home.set_nodelay(true)?;
    tokio::io::copy_bidirectional(&mut browser, &mut home).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::net::Shutdown;

    #[test]
    fn another_port_is_taken_if_the_wanted_one_is_in_use_and_bytes_pass_both_ways() {
        let server = listen(0).unwrap();
        let to = server.local_addr().unwrap();
        let relay = listen(to.port()).unwrap();
        let mut browser = std::net::TcpStream::connect(relay.local_addr().unwrap()).unwrap();
        std::thread::spawn(move || relay_connections(relay, to));

        browser.write_all(b"question").unwrap();
        browser.shutdown(Shutdown::Write).unwrap();
        let mut home = server.accept().unwrap().0;
        let mut received = String::new();
        home.read_to_string(&mut received).unwrap();
        home.write_all(b", answer").unwrap();
        drop(home);
        browser.read_to_string(&mut received).unwrap();

        assert_eq!(received, "question, answer");
    }
}
