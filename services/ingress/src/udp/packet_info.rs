//! A UDP socket on all addresses that learns which one a client has asked, and answers from that one. The code is
//! unsafe because neither std, rustix nor socket2 has `IP_PKTINFO`.

use socket2::{Domain, MaybeUninitSlice, MsgHdr, MsgHdrMut, SockAddr, SockRef, Socket, Type};
use std::cell::RefCell;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::os::fd::AsRawFd;
use tokio::io::Interest;
use tokio::net::UdpSocket;

pub const DATAGRAM_MAX: usize = 1 << 16;

/// A control message begins with its length, its level and its type.
const CONTROL_HEAD: usize = size_of::<usize>() + 2 * size_of::<libc::c_int>();
const CONTROL_MAX: usize = 64;

thread_local! {
    /// Sockets have no buffer of their own, so that hundreds of them cost little.
    static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; DATAGRAM_MAX]);
}

/// A datagram of a client.
pub struct ClientDatagram {
    pub payload: Vec<u8>,
    pub client: SocketAddr,
    /// The address of this machine that answers.
    pub destination: IpAddr,
    /// Whether every radiator has received the datagram.
    pub is_broadcast: bool,
}

/// Opens a socket at an address, which need not be on this machine yet.
pub fn listen(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM.nonblocking(), None)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
        socket.set_freebind_v6(true)?;
        enable_option(&socket, libc::IPPROTO_IPV6, libc::IPV6_RECVPKTINFO)?;
    } else {
        socket.set_freebind_v4(true)?;
        enable_option(&socket, libc::IPPROTO_IP, libc::IP_PKTINFO)?;
    }

    socket.bind(&address.into())?;
    UdpSocket::from_std(socket.into())
}

#[allow(unsafe_code)]
fn enable_option(socket: &Socket, level: libc::c_int, option: libc::c_int) -> io::Result<()> {
    let on: libc::c_int = 1;
    let length = size_of::<libc::c_int>() as libc::socklen_t;
    // SAFETY: the descriptor is open, and the pointer is valid for the length given during the call.
    let result = unsafe {
        libc::setsockopt(socket.as_raw_fd(), level, option, std::ptr::from_ref(&on).cast(), length)
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Waits for a datagram at a socket of [`listen`]. Returns `None` if it can't be answered.
pub async fn receive(socket: &UdpSocket) -> io::Result<Option<ClientDatagram>> {
    socket.async_io(Interest::READABLE, || BUFFER.with_borrow_mut(|buffer| receive_now(socket, buffer))).await
}

/// Waits for a datagram at a connected socket, or for the refusal of one that was sent.
pub async fn receive_reply(socket: &UdpSocket) -> io::Result<Vec<u8>> {
    let read = |buffer: &mut Vec<u8>| -> io::Result<Vec<u8>> {
        let length = rustix::io::read(socket, buffer.as_mut_slice())?;
        Ok(buffer[..length].to_vec())
    };
    socket.async_io(Interest::READABLE | Interest::ERROR, || BUFFER.with_borrow_mut(read)).await
}

#[allow(unsafe_code)]
fn receive_now(socket: &UdpSocket, buffer: &mut [u8]) -> io::Result<Option<ClientDatagram>> {
    fn for_the_kernel(bytes: &mut [u8]) -> &mut [MaybeUninit<u8>] {
        // SAFETY: both have the same layout, and recvmsg writes only initialised bytes.
        unsafe { std::slice::from_raw_parts_mut(bytes.as_mut_ptr().cast(), bytes.len()) }
    }

    let mut from = SockAddr::from(SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0)));
    let mut control = [0; CONTROL_MAX];
    let length = {
        let mut buffers = [MaybeUninitSlice::new(for_the_kernel(buffer))];
        let message = MsgHdrMut::new().with_addr(&mut from).with_buffers(&mut buffers);
        SockRef::from(socket).recvmsg(&mut message.with_control(for_the_kernel(&mut control)), 0)?
    };

    let client = from.as_socket().filter(|client| client.port() != 0 && !client.ip().is_unspecified());
    let Some(client) = client else { return Ok(None) };
    // The socket has asked for no other control message.
    let Some((destination, is_broadcast)) = parse_packet_info(&control[CONTROL_HEAD..], client.is_ipv6())
    else {
        return Ok(None);
    };
    Ok(Some(ClientDatagram { payload: buffer[..length].to_vec(), client, destination, is_broadcast }))
}

/// Reads an `in6_pktinfo` (address, interface) or an `in_pktinfo` (interface, own address, destination).
fn parse_packet_info(info: &[u8], is_ipv6: bool) -> Option<(IpAddr, bool)> {
    let (ip, is_broadcast) = if is_ipv6 {
        (IpAddr::from(*info.first_chunk::<16>()?), false)
    } else {
        (IpAddr::from(*info[4..].first_chunk::<4>()?), info[4..8] != info[8..12])
    };
    (!ip.is_multicast() && !ip.is_unspecified()).then_some((ip, is_broadcast))
}

/// Sends a datagram from the address `from`, without waiting.
pub fn send(socket: &UdpSocket, payload: &[u8], from: IpAddr, client: SocketAddr) -> io::Result<()> {
    let (level, kind, info) = match from {
        IpAddr::V4(ip) => (libc::IPPROTO_IP, libc::IP_PKTINFO, [[0; 4], ip.octets(), [0; 4]].concat()),
        IpAddr::V6(ip) => (libc::IPPROTO_IPV6, libc::IPV6_PKTINFO, [&ip.octets()[..], &[0; 4][..]].concat()),
    };
    let mut control = (CONTROL_HEAD + info.len()).to_ne_bytes().to_vec();
    control.extend(level.to_ne_bytes());
    control.extend(kind.to_ne_bytes());
    control.extend(info);

    let to = SockAddr::from(client);
    let buffers = [IoSlice::new(payload)];
    let message = MsgHdr::new().with_addr(&to).with_buffers(&buffers).with_control(&control);
    SockRef::from(socket).sendmsg(&message, 0).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_answer_comes_from_the_address_that_was_asked() {
        for (all, one) in [("0.0.0.0:0", "127.0.0.77"), ("[::]:0", "::1")] {
            let socket = listen(all.parse().unwrap()).unwrap();
            let client = UdpSocket::bind(all).await.unwrap();
            let server = SocketAddr::new(one.parse().unwrap(), socket.local_addr().unwrap().port());

            client.send_to(b"who", server).await.unwrap();
            let got = receive(&socket).await.unwrap().unwrap();
            assert_eq!(
                (&got.payload[..], got.destination, got.is_broadcast),
                (&b"who"[..], server.ip(), false)
            );
            send(&socket, b"me", got.destination, got.client).unwrap();
            assert_eq!(client.recv_from(&mut [0; 9]).await.unwrap(), (2, server));
        }
    }
}
