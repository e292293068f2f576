//! The pipes through which splice(2) moves bulk data from one socket to another without copying it. A session has one
//! only while a chunk is in it.

use super::checkpoint::Checkpoint;
use parking_lot::Mutex;
use rustix::io::Errno;
use rustix::pipe::{PipeFlags, SpliceFlags, fcntl_setpipe_size, pipe_with, splice};
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// How many pipes there are at most. A slow receiver keeps one; without a pipe data is copied.
pub const PIPES_MAX: usize = 16;
/// The size of a spliced chunk.
const PIPE_BYTES: usize = 256 << 10;

/// A pool of pipes that all sessions share.
pub struct SplicePipes {
    empty: Mutex<Vec<SplicePipe>>,
    permits: Arc<Semaphore>,
}

/// A pipe of the pool. Dropping it closes it, so that its remaining bytes never reach another session.
pub struct SplicePipe {
    read_end: OwnedFd,
    write_end: OwnedFd,
    /// How many bytes are in the pipe.
    filled: usize,
    _permit: OwnedSemaphorePermit,
}

impl SplicePipe {
    pub fn filled(&self) -> usize {
        self.filled
    }
}

impl SplicePipes {
    /// Pipes are opened when they are first needed.
    pub fn new(max: usize) -> Self {
        Self { empty: Mutex::default(), permits: Arc::new(Semaphore::new(max)) }
    }

    fn take(&self) -> Option<SplicePipe> {
        if let Some(pipe) = self.empty.lock().pop() {
            return Some(pipe);
        }

        let permit = self.permits.clone().try_acquire_owned().ok()?;
        let (read_end, write_end) = pipe_with(PipeFlags::NONBLOCK | PipeFlags::CLOEXEC)
            .inspect_err(|e| tracing::debug!(error = %e, "can't open a pipe: copying instead"))
            .ok()?;
        if let Err(e) = fcntl_setpipe_size(&write_end, PIPE_BYTES) {
            tracing::debug!(error = %e, "can't enlarge a pipe");
        }
        Some(SplicePipe { read_end, write_end, filled: 0, _permit: permit })
    }

    /// Waits for a chunk and returns it in a pipe. Returns `None` if what comes next has to be read: no pipe is free,
    /// or splice has stopped at the end of the stream or at TCP's urgent mark, which look alike.
    pub async fn receive(&self, from: &TcpStream) -> io::Result<Option<SplicePipe>> {
        let receive = || -> io::Result<Option<SplicePipe>> {
            let Some(pipe) = self.take() else { return Ok(None) };
            let spliced = splice(from, None, &pipe.write_end, None, PIPE_BYTES, SpliceFlags::NONBLOCK);
            if let Ok(filled @ 1..) = spliced {
                return Ok(Some(SplicePipe { filled, ..pipe }));
            }

            self.empty.lock().push(pipe);
            match spliced {
                Ok(_) => Ok(None),
                // The task waits only if a read would have to wait too.
                Err(Errno::AGAIN) => {
                    socket2::SockRef::from(from).peek(&mut [MaybeUninit::uninit()]).map(|_| None)
                }
                Err(e) => Err(e.into()),
            }
        };
        from.async_io(Interest::READABLE, receive).await
    }

    /// Sends a chunk, each part of it after a check of the lease, and takes its pipe back.
    pub async fn send(
        &self,
        mut pipe: SplicePipe,
        to: &TcpStream,
        checkpoint: Checkpoint<'_>,
    ) -> io::Result<()> {
        while pipe.filled > 0 {
            let send = || -> io::Result<Option<usize>> {
                if !checkpoint.is_open()? {
                    return Ok(None);
                }
                Ok(Some(splice(&pipe.read_end, None, to, None, pipe.filled, SpliceFlags::NONBLOCK)?))
            };
            let sent = to.async_io(Interest::WRITABLE, send).await?;
            match sent {
                Some(0) => return Err(io::ErrorKind::WriteZero.into()),
                Some(length) => pipe.filled -= length,
                None => checkpoint.wait_until_open().await?,
            }
        }

        self.empty.lock().push(pipe);
        Ok(())
    }

    #[cfg(test)]
    pub fn opened_and_empty(&self) -> usize {
        self.empty.lock().len()
    }
}
