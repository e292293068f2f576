//! Passes open files, such as listening sockets, to the program that replaces this process. They wait in a socket that
//! becomes its standard input, so they stay open in between, and nobody has to trust a descriptor's number.

use rustix::net::{
    AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketFlags, SocketType, recvmsg, sendmsg, socketpair,
};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

/// How many descriptors are sent in one message; Linux allows 253.
const BATCH: usize = 250;
const SPACE: usize = rustix::cmsg_space!(ScmRights(BATCH));

/// For a process that passes connections on: each needs two descriptors.
pub fn raise_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    if let Err(e) = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }) {
        tracing::warn!(error = %e, "can't raise the limit of open files: fewer connections can be served");
    }
}

/// A socket from which [`unpack`] takes the files.
pub fn pack(files: &[impl AsFd]) -> io::Result<OwnedFd> {
    let (sender, receiver) =
        socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
    for batch in files.chunks(BATCH) {
        let batch: Vec<BorrowedFd<'_>> = batch.iter().map(AsFd::as_fd).collect();
        let mut space = [MaybeUninit::uninit(); SPACE];
        let mut control = SendAncillaryBuffer::new(&mut space);
        if !control.push(SendAncillaryMessage::ScmRights(&batch)) {
            return Err(io::Error::other("too many descriptors for one message"));
        }
        sendmsg(&sender, &[IoSlice::new(b"+")], &mut control, SendFlags::DONTWAIT)?;
    }
    Ok(receiver)
}

/// The files that [`pack`] has put into a socket, in their order.
pub fn unpack(socket: impl AsFd) -> io::Result<Vec<OwnedFd>> {
    let mut files = Vec::new();
    loop {
        let mut space = [MaybeUninit::uninit(); SPACE];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let flags = RecvFlags::CMSG_CLOEXEC | RecvFlags::DONTWAIT;
        if recvmsg(&socket, &mut [IoSliceMut::new(&mut [0])], &mut control, flags)?.bytes == 0 {
            return Ok(files);
        }
        for message in control.drain() {
            if let RecvAncillaryMessage::ScmRights(batch) = message {
                files.extend(batch);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn a_packed_listener_queues_connections_until_it_is_unpacked() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let packed = pack(&vec![&listener; BATCH + 1]).unwrap();
        drop(listener);
        let client = TcpStream::connect(address).unwrap();
        let mut files = unpack(&packed).unwrap();
        assert_eq!(files.len(), BATCH + 1);
        let (_, from) = TcpListener::from(files.pop().unwrap()).accept().unwrap();
        assert_eq!(from, client.local_addr().unwrap());
    }
}
