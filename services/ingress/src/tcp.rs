//! The options of the ingress' sockets, and connecting with few system calls.

use socket2::{Domain, SockRef, Socket, TcpKeepalive, Type};
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::time::Duration;
use thermidor_model::lease::PAUSE_MAX;
use tokio::net::TcpStream;

/// After so long without traffic the kernel asks whether the peer is still there, and then again at this interval.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(15);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// The kernel gives up only after the longest pause of a lease. A radiator that merely passes a client on can't tell
/// when there is one.
const KEEPALIVE_PROBES: u32 = PAUSE_MAX.as_secs().div_ceil(KEEPALIVE_INTERVAL.as_secs()) as u32;

/// Makes a socket send small packets at once, and detect a vanished peer in the end, also on an idle connection. A
/// listener passes these options on to its connections.
pub fn set_options(socket: &impl AsFd) -> io::Result<()> {
    let socket = SockRef::from(socket);
    socket.set_tcp_nodelay(true)?;
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_IDLE).with_interval(KEEPALIVE_INTERVAL);
    socket.set_tcp_keepalive(&keepalive.with_retries(KEEPALIVE_PROBES))
}

/// A client may have connected before its listener had the options.
pub fn set_options_unless_inherited(client: &TcpStream) -> io::Result<()> {
    if SockRef::from(client).keepalive()? { Ok(()) } else { set_options(client) }
}

pub async fn connect(address: SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM.nonblocking(), None)?;
    connect_socket(socket, address, timeout).await
}

/// Sets the options of a socket, which must not block, and connects it.
pub async fn connect_socket(socket: Socket, address: SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
    set_options(&socket)?;
    match socket.connect(&address.into()) {
        Err(e) if e.raw_os_error() == Some(libc::EINPROGRESS) => {}
        begun => begun?,
    }
    let stream = TcpStream::from_std(socket.into())?;

    // On this machine the kernel has usually finished by now. That saves a timer, for which another thread is woken.
    if stream.peer_addr().is_ok() {
        return Ok(stream);
    }

    let ended = tokio::time::timeout(timeout, stream.writable()).await;
    ended.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))?;
    match stream.take_error()? {
        Some(e) => Err(e),
        None => Ok(stream),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::{TcpListener, TcpSocket};

    const TIMEOUT: Duration = Duration::from_secs(20);

    fn has_options(stream: &TcpStream) -> bool {
        let socket = SockRef::from(stream);
        let silence_max = socket.tcp_keepalive_interval().unwrap() * socket.tcp_keepalive_retries().unwrap();
        socket.tcp_nodelay().unwrap()
            && socket.keepalive().unwrap()
            && socket.tcp_keepalive_time().unwrap() == KEEPALIVE_IDLE
            && silence_max >= PAUSE_MAX
    }

    #[tokio::test]
    async fn clients_get_the_options_from_their_listener_or_else_one_by_one() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        for is_inherited in [false, true] {
            let dialled = connect(listener.local_addr().unwrap(), TIMEOUT).await.unwrap();
            let (client, _) = listener.accept().await.unwrap();
            assert_eq!(has_options(&client), is_inherited);
            set_options_unless_inherited(&client).unwrap();
            assert!(has_options(&client) && has_options(&dialled));
            set_options(&listener).unwrap();
        }
    }

    #[tokio::test]
    async fn a_refusal_and_silence_are_errors() {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = socket.local_addr().unwrap();
        assert_eq!(connect(address, TIMEOUT).await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);

        let listener = socket.listen(1).unwrap();
        let drop_all = socket2::SockFilter::new(0x06, 0, 0, 0);
        SockRef::from(&listener).attach_filter(&[drop_all]).unwrap();
        let silence = connect(address, Duration::from_millis(20)).await.unwrap_err();
        assert_eq!(silence.kind(), io::ErrorKind::TimedOut);
    }
}
