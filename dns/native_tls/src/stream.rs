//! A connection of rustls over a socket that may answer `WouldBlock`.

use crate::{Certificate, Error};
use rustls::ClientConnection;
use std::io::{self, ErrorKind, Read, Write};

pub enum HandshakeError<S> {
    Failure(Error),
    WouldBlock(MidHandshakeTlsStream<S>),
}

pub struct MidHandshakeTlsStream<S>(TlsStream<S>);

impl<S> MidHandshakeTlsStream<S> {
    pub(crate) fn new(tls: ClientConnection, socket: S) -> Self {
        Self(TlsStream { tls: Box::new(tls), socket })
    }

    pub fn get_mut(&mut self) -> &mut S {
        &mut self.0.socket
    }
}

impl<S: Read + Write> MidHandshakeTlsStream<S> {
    pub fn handshake(mut self) -> Result<TlsStream<S>, HandshakeError<S>> {
        match self.0.finish_handshake() {
            Ok(()) => Ok(self.0),
            Err(e) if e.kind() == ErrorKind::WouldBlock => Err(HandshakeError::WouldBlock(self)),
            Err(e) => Err(HandshakeError::Failure(Error::of(e))),
        }
    }
}

#[derive(Debug)]
pub struct TlsStream<S> {
    tls: Box<ClientConnection>,
    socket: S,
}

impl<S> TlsStream<S> {
    pub fn get_ref(&self) -> &S {
        &self.socket
    }

    pub fn get_mut(&mut self) -> &mut S {
        &mut self.socket
    }

    pub fn negotiated_alpn(&self) -> Result<Option<Vec<u8>>, Error> {
        Ok(self.tls.alpn_protocol().map(<[u8]>::to_vec))
    }

    pub fn peer_certificate(&self) -> Result<Option<Certificate>, Error> {
        Ok(self.tls.peer_certificates().and_then(<[_]>::first).cloned().map(Certificate))
    }
}

impl<S: Read + Write> TlsStream<S> {
    pub fn shutdown(&mut self) -> io::Result<()> {
        self.tls.send_close_notify();
        self.flush()
    }

    fn finish_handshake(&mut self) -> io::Result<()> {
        self.flush()?;
        while self.tls.is_handshaking() {
            if self.receive()? == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            self.flush()?;
        }
        Ok(())
    }

    fn receive(&mut self) -> io::Result<usize> {
        let count = self.tls.read_tls(&mut self.socket)?;
        self.tls.process_new_packets().map_err(|e| io::Error::new(ErrorKind::InvalidData, e))?;
        Ok(count)
    }

    fn send(&mut self) -> io::Result<()> {
        while self.tls.wants_write() {
            if self.tls.write_tls(&mut self.socket)? == 0 {
                return Err(ErrorKind::WriteZero.into());
            }
        }
        Ok(())
    }
}

impl<S: Read + Write> Read for TlsStream<S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            // After the socket's end rustls answers with the end or an error, never with `WouldBlock`.
            match self.tls.reader().read(buffer) {
                Err(e) if e.kind() == ErrorKind::WouldBlock => self.receive()?,
                result => return result,
            };
        }
    }
}

impl<S: Read + Write> Write for TlsStream<S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.send()?;
        let taken = self.tls.writer().write(bytes)?;
        match self.send() {
            // What rustls has taken goes out with the next write or flush.
            Err(e) if e.kind() != ErrorKind::WouldBlock => Err(e),
            _ => Ok(taken),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.send()?;
        self.socket.flush()
    }
}
