//! Runs a pairing over a stream. Frames have a size limit, and waiting for one has a time limit.

use super::{Code, Introduction, Invitation, Objection, Paired, Pairing, PairingAction, PairingError};
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

/// The longest frame, in bytes.
pub const FRAME_MAX: usize = 16 << 10;

/// Pairs with a guest that has connected. `burn` records durably that the code is used, before the guess is checked,
/// and returns whether it was unused; `now` returns ms since the Unix epoch. Waits for each frame at most `patience`.
pub async fn host<IO>(
    io: IO,
    invitation: Invitation,
    own: Introduction,
    objection: Objection,
    burn: impl AsyncFnOnce() -> io::Result<bool>,
    now: impl Fn() -> u64,
    patience: Duration,
) -> Result<Paired, PairingError>
where
    IO: AsyncRead + AsyncWrite + Unpin,
{
    run(io, Pairing::host(invitation, own).with_objection(objection), Vec::new(), burn, now, patience).await
}

/// Pairs as the guest, with the code that a person typed.
pub async fn guest<IO>(
    io: IO,
    code: &Code,
    own: Introduction,
    objection: Objection,
    patience: Duration,
) -> Result<Paired, PairingError>
where
    IO: AsyncRead + AsyncWrite + Unpin,
{
    let (pairing, first) = Pairing::guest(code, own);
    run(io, pairing.with_objection(objection), vec![first], async || Ok(false), || 0, patience).await
}

async fn run<IO>(
    mut io: IO,
    mut pairing: Pairing,
    mut acts: Vec<PairingAction>,
    burn: impl AsyncFnOnce() -> io::Result<bool>,
    now: impl Fn() -> u64,
    patience: Duration,
) -> Result<Paired, PairingError>
where
    IO: AsyncRead + AsyncWrite + Unpin,
{
    let mut burn = Some(burn);
    loop {
        let mut burns = false;
        for act in std::mem::take(&mut acts) {
            match act {
                PairingAction::Say(frame) => {
                    let sent = timeout(patience, send_frame(&mut io, &frame)).await;
                    sent.map_err(|_| PairingError::Silent)?
                        .map_err(|_| PairingError::Cut { spent: pairing.is_code_used() })?;
                }
                PairingAction::Burn => burns = true,
                PairingAction::Paired(paired) => return Ok(*paired),
            }
        }
        let done = if burns {
            let burn = burn.take().ok_or(PairingError::OutOfTurn)?;
            let first = burn().await.map_err(PairingError::Unwritten)?;
            pairing.code_recorded_as_used(first)
        } else {
            let frame = timeout(patience, read_frame(&mut io)).await.map_err(|_| PairingError::Silent)?;
            match frame.map_err(|_| PairingError::Cut { spent: pairing.is_code_used() })? {
                Some(frame) => pairing.handle_frame(&frame, now()),
                None => Err(PairingError::OutOfTurn),
            }
        };
        match done {
            Ok(more) => acts = more,
            Err(error) => {
                // The other side may be gone already.
                let _ = timeout(patience, send_frame(&mut io, &Pairing::error_frame(&error))).await;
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

/// The next frame; `None` if it is too long.
async fn read_frame(io: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<Vec<u8>>> {
    let length = io.read_u32().await? as usize;
    if length > FRAME_MAX {
        return Ok(None);
    }
    let mut frame = vec![0; length];
    io.read_exact(&mut frame).await?;
    Ok(Some(frame))
}
