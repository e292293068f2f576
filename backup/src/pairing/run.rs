//! Runs a pairing over a stream. Frames have a size limit, and waiting for one has a time limit.

use super::{Code, Introduction, Invitation, Objection, Paired, Pairing, PairingAction, PairingError};
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

/// The longest frame, in bytes.
pub const FRAME_MAX: usize = 16 << 10;

/// Pairs with a guest that has connected. `record_use` records durably that the code is used, before the guess is
/// checked, and returns whether it was unused. `now` returns milliseconds since the Unix epoch.
pub async fn host<IO>(
    io: IO,
    invitation: Invitation,
    own: Introduction,
    objection: Objection,
    record_use: impl AsyncFnOnce() -> io::Result<bool>,
    now: impl Fn() -> u64,
    frame_timeout: Duration,
) -> Result<Paired, PairingError>
where
    IO: AsyncRead + AsyncWrite + Unpin,
{
    run(
        io,
        Pairing::host(invitation, own).with_objection(objection),
        Vec::new(),
        record_use,
        now,
        frame_timeout,
    )
    .await
}

/// Pairs as the guest, with the code that a person typed.
pub async fn guest<IO>(
    io: IO,
    code: &Code,
    own: Introduction,
    objection: Objection,
    frame_timeout: Duration,
) -> Result<Paired, PairingError>
where
    IO: AsyncRead + AsyncWrite + Unpin,
{
    let (pairing, first) = Pairing::guest(code, own);
    run(io, pairing.with_objection(objection), vec![first], async || Ok(false), || 0, frame_timeout).await
}

async fn run<IO>(
    mut io: IO,
    mut pairing: Pairing,
    mut actions: Vec<PairingAction>,
    record_use: impl AsyncFnOnce() -> io::Result<bool>,
    now: impl Fn() -> u64,
    frame_timeout: Duration,
) -> Result<Paired, PairingError>
where
    IO: AsyncRead + AsyncWrite + Unpin,
{
    let mut record_use = Some(record_use);
    loop {
        let mut must_record_use = false;
        for action in std::mem::take(&mut actions) {
            match action {
                PairingAction::Send(frame) => {
                    let sent = timeout(frame_timeout, send_frame(&mut io, &frame)).await;
                    sent.map_err(|_| PairingError::Silent)?
                        .map_err(|_| PairingError::Cut { spent: pairing.is_code_used() })?;
                }
                PairingAction::RecordCodeUsed => must_record_use = true,
                PairingAction::Paired(paired) => return Ok(*paired),
            }
        }

        let result = if must_record_use {
            let record_use = record_use.take().ok_or(PairingError::OutOfTurn)?;
            let first = record_use().await.map_err(PairingError::Unwritten)?;
            pairing.code_recorded_as_used(first)
        } else {
            let frame =
                timeout(frame_timeout, read_frame(&mut io)).await.map_err(|_| PairingError::Silent)?;
            match frame.map_err(|_| PairingError::Cut { spent: pairing.is_code_used() })? {
                Some(frame) => pairing.handle_frame(&frame, now()),
                None => Err(PairingError::OutOfTurn),
            }
        };

        match result {
            Ok(more) => actions = more,
            Err(error) => {
                // The other side may be gone already.
                let _ = timeout(frame_timeout, send_frame(&mut io, &Pairing::error_frame(&error))).await;
                return Err(error);
            }
        }
    }
}

async fn send_frame(io: &mut (impl AsyncWrite + Unpin), frame: &[u8]) -> io::Result<()> {
    let length = u32::try_from(frame.len()).map_err(io::Error::other)?;
    io.write_all(&length.to_be_bytes()).await?;
    io.write_all(frame).await?;
    io.flush().await
}

/// Reads the next frame. Returns `None` if it is too long.
async fn read_frame(io: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<Vec<u8>>> {
    let length = io.read_u32().await? as usize;
    if length > FRAME_MAX {
        return Ok(None);
    }
    let mut frame = vec![0; length];
    io.read_exact(&mut frame).await?;
    Ok(Some(frame))
}
