//! Pairing: two homes become friends. One person gives out a code, the other types it; both homes prove that they know
//! it (SPAKE2), and only then introduce themselves. A code allows one guess. `Pairing` does no I/O: it receives and
//! returns frames, and `run` drives it over any stream and records durably that a code is used.

mod code;
mod introduction;
mod keys;
mod run;
#[cfg(test)]
mod tests;

pub use code::{Code, InvalidCode, Invitation};
pub use introduction::{Introduction, IntroductionError};
pub use run::{FRAME_MAX, guest, host};

use keys::{PairingKeys, Side};
use ring::error::Unspecified;
use spake2::{Ed25519Group, Identity, Password, Spake2};
use std::io;
use thermidor_model::event::PairingFailure;
use thermidor_model::refusal::FriendRefusal;
use thermidor_model::{Problem, ProblemCode};

/// Version of the protocol.
const VERSION: u8 = 1;
/// The host's last message: it has accepted the guest's introduction.
const TAKEN: &[u8] = b"taken";

/// The first byte of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FrameKind {
    /// The guest's first frame, with the version and its half of the key exchange.
    Hello = 1,
    /// The host's half of the key exchange.
    Half = 2,
    /// The guest's proof that it knows the code.
    Proof = 3,
    /// The host's proof and its encrypted introduction.
    Host = 4,
    /// The guest's encrypted introduction.
    Guest = 5,
    /// The host has accepted the guest's introduction.
    Taken = 6,
    /// The sender gives up, and names a reason.
    No = 7,
}

impl FrameKind {
    fn of(byte: u8) -> Option<Self> {
        use FrameKind::*;
        [Hello, Half, Proof, Host, Guest, Taken, No].into_iter().find(|kind| *kind as u8 == byte)
    }
}

/// Why a pairing failed. The code is used up unless the text says otherwise.
#[derive(Debug, thiserror::Error)]
pub enum PairingError {
    /// A guess was already made with the code.
    #[error("this code has been used")]
    Burnt,
    #[error("this code is too old")]
    Expired,
    /// The other side does not know the code, or somebody is in between.
    #[error("the codes differ, or the connection was intercepted")]
    WrongCode,
    /// A frame is invalid or does not follow the one before.
    #[error("the other side sent an unexpected message: is it a Thermidor home?")]
    OutOfTurn,
    #[error("the other home pairs with protocol version {0}, this one with {VERSION}")]
    Version(u8),
    #[error("the other home pairs with another version of the protocol")]
    VersionRefused,
    #[error("a message from the other side was changed on its way")]
    Changed,
    #[error("the other home does not accept this home as a friend: its log has the reason")]
    NotWanted,
    /// The other home has an [`Objection`].
    #[error(
        "the other home can't have a friend under these names, for example because it has one of this home's name: \
         its admin sees why"
    )]
    NameRefused,
    /// The other home's introduction is invalid.
    #[error(transparent)]
    NotTaken(#[from] IntroductionError),
    #[error("the connection was interrupted{}", if *.spent { "" } else { "; the code is still good" })]
    Cut {
        /// Whether the code is used up.
        spent: bool,
    },
    #[error("the other side stopped answering")]
    Silent,
    /// The use of the code could not be recorded, so the guess was not checked.
    #[error("can't record that the code is used")]
    Unwritten(#[source] io::Error),
    #[error("the system's cryptography failed")]
    Crypto,
}

impl From<Unspecified> for PairingError {
    fn from(_: Unspecified) -> Self {
        Self::Crypto
    }
}

impl PairingError {
    /// Returns the error together with what to do about it.
    pub fn problem(&self) -> Problem {
        let problem = Problem::new(ProblemCode::Refused, self.to_string());
        let hint = match self {
            Self::Burnt | Self::Expired => "make a new one",
            Self::WrongCode => "create a new code",
            Self::Cut { spent: true } => "make a new code",
            Self::Version(_) | Self::VersionRefused => "upgrade the older one",
            Self::NotTaken(IntroductionError::Version(_)) => "upgrade the older home",
            Self::Unwritten(_) => "try again",
            Self::NameRefused => {
                return problem.advise(
                    ". ",
                    "pair again, with `--as NAME` after `thermidor friend invite` or `accept` there",
                );
            }
            _ => match self.failure() {
                Some(PairingFailure::RefusedHere(refusal)) => return refusal.problem(),
                _ => return problem,
            },
        };
        problem.advise(": ", hint)
    }

    /// Returns what the person who gave out the code has to know, or `None` if the error is not about the code or the
    /// names.
    pub fn failure(&self) -> Option<PairingFailure> {
        Some(match self {
            Self::WrongCode => PairingFailure::WrongCode,
            Self::NameRefused => PairingFailure::RefusedThere,
            Self::NotTaken(IntroductionError::SameName(name)) => {
                PairingFailure::RefusedHere(FriendRefusal::SameName(name.clone()))
            }
            Self::NotTaken(IntroductionError::Objected(refusal)) => {
                PairingFailure::RefusedHere(refusal.clone())
            }
            _ => return None,
        })
    }
}

/// The reason that is sent to the other side: enough for its person, and nothing about the code or about other friends.
fn reason(error: &PairingError) -> &'static [u8] {
    match error {
        PairingError::Burnt => &[1],
        PairingError::Expired => &[2],
        PairingError::WrongCode => &[3],
        PairingError::Version(_) => &[4],
        PairingError::NotTaken(IntroductionError::SameName(_)) => &[5, 1],
        PairingError::NotTaken(IntroductionError::Objected(_)) => &[5, 3],
        PairingError::NotTaken(_) => &[5, 0],
        _ => &[0],
    }
}

/// Returns why the home that has introduced itself can't become a friend, given the friends that this home has.
pub type Objection = Box<dyn Fn(&Introduction) -> Option<FriendRefusal> + Send + Sync>;

/// Accepts every home.
pub fn no_objection() -> Objection {
    Box::new(|_: &Introduction| None)
}

/// The friend after a successful pairing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Paired {
    pub friend: Introduction,
    /// Both people see these words. If they differ, somebody is in between, and neither may confirm.
    pub words: [&'static str; 4],
}

/// What the caller has to do, in this order.
#[derive(Debug)]
pub enum PairingAction {
    /// Send this frame.
    Send(Vec<u8>),
    /// Record durably that the code is used, then call `code_recorded_as_used`.
    RecordCodeUsed,
    Paired(Box<Paired>),
}

enum PairingStep {
    /// The host waits for a guest.
    Waiting { invitation: Invitation },
    /// The host has sent its half of the key exchange.
    HalfSent { keys: PairingKeys, invitation: Invitation },
    /// The host has the guest's proof, and the use of the code is being recorded.
    RecordingUse { keys: PairingKeys, proof: Vec<u8> },
    /// The host has introduced itself.
    HostIntroduced { keys: PairingKeys },
    /// The guest has sent its half of the key exchange.
    HelloSent { exchange: Box<Spake2<Ed25519Group>> },
    /// The guest has sent its proof.
    Proved { keys: PairingKeys },
    /// The guest knows the host and has introduced itself.
    GuestIntroduced { keys: PairingKeys, host: Box<Introduction> },
    /// The pairing has ended.
    Over,
}

/// The state machine of one side of a pairing.
pub struct Pairing {
    side: Side,
    own: Introduction,
    objection: Objection,
    state: PairingStep,
    spent: bool,
}

fn identities() -> (Identity, Identity) {
    (Identity::new(Side::Guest.name()), Identity::new(Side::Host.name()))
}

fn frame(kind: FrameKind, parts: &[&[u8]]) -> Vec<u8> {
    [&[kind as u8][..], &parts.concat()].concat()
}

impl Pairing {
    /// Starts the side that gave out the code.
    pub fn host(invitation: Invitation, own: Introduction) -> Self {
        let state = PairingStep::Waiting { invitation };
        Self { side: Side::Host, own, objection: no_objection(), state, spent: false }
    }

    /// Starts the side that types the code, and returns its first frame too.
    pub fn guest(code: &Code, own: Introduction) -> (Self, PairingAction) {
        let (guest, host) = identities();
        let (exchange, half) =
            Spake2::<Ed25519Group>::start_a(&Password::new(&*code.password()), &guest, &host);

        let pairing = Self {
            side: Side::Guest,
            own,
            objection: no_objection(),
            state: PairingStep::HelloSent { exchange: Box::new(exchange) },
            spent: false,
        };
        (pairing, PairingAction::Send(frame(FrameKind::Hello, &[&[VERSION], &half])))
    }

    /// Refuses a home for which `objection` has a reason, while that home is still connected.
    pub fn with_objection(self, objection: Objection) -> Self {
        Self { objection, ..self }
    }

    /// Whether the other side may have made its guess.
    pub fn is_code_used(&self) -> bool {
        self.spent
    }

    /// Handles a frame; `now` is in milliseconds since the Unix epoch. After an error the pairing is over, and
    /// `error_frame` gives the frame to send.
    pub fn handle_frame(&mut self, frame: &[u8], now: u64) -> Result<Vec<PairingAction>, PairingError> {
        let state = std::mem::replace(&mut self.state, PairingStep::Over);
        let (kind, rest) = frame.split_first().ok_or(PairingError::OutOfTurn)?;
        let kind = FrameKind::of(*kind).ok_or(PairingError::OutOfTurn)?;

        match (state, kind) {
            (_, FrameKind::No) => Err(self.refusal_reason(rest)),
            (PairingStep::Waiting { invitation }, FrameKind::Hello) => {
                self.handle_hello(invitation, rest, now)
            }
            (PairingStep::HalfSent { keys, invitation }, FrameKind::Proof) => {
                if invitation.has_expired(now) {
                    return Err(PairingError::Expired);
                }
                // The proof is a guess, so the use of the code is recorded before the proof is checked.
                self.state = PairingStep::RecordingUse { keys, proof: rest.to_vec() };
                Ok(vec![PairingAction::RecordCodeUsed])
            }
            (PairingStep::HostIntroduced { keys }, FrameKind::Guest) => {
                self.handle_guest_introduction(&keys, rest)
            }
            (PairingStep::HelloSent { exchange }, FrameKind::Half) => self.handle_half(*exchange, rest),
            (PairingStep::Proved { keys }, FrameKind::Host) => self.handle_host_introduction(keys, rest),
            (PairingStep::GuestIntroduced { keys, host }, FrameKind::Taken) => {
                if self.open_sealed(&keys, b"taken ", rest)? != TAKEN {
                    return Err(PairingError::Changed);
                }
                Ok(vec![PairingAction::Paired(Box::new(Paired { friend: *host, words: keys.words()? }))])
            }
            _ => Err(PairingError::OutOfTurn),
        }
    }

    /// Goes on after the use of the code was recorded. `first` is whether the code was unused until then.
    pub fn code_recorded_as_used(&mut self, first: bool) -> Result<Vec<PairingAction>, PairingError> {
        let PairingStep::RecordingUse { keys, proof } = std::mem::replace(&mut self.state, PairingStep::Over)
        else {
            return Err(PairingError::OutOfTurn);
        };
        self.spent = true;

        if !first {
            return Err(PairingError::Burnt);
        }
        if !constant_time_eq(&proof, &keys.proof(Side::Guest)?) {
            return Err(PairingError::WrongCode);
        }

        let reply = frame(FrameKind::Host, &[&keys.proof(Side::Host)?, &self.sealed_introduction(&keys)?]);
        self.state = PairingStep::HostIntroduced { keys };
        Ok(vec![PairingAction::Send(reply)])
    }

    /// Returns the last frame to send after an error.
    pub fn error_frame(error: &PairingError) -> Vec<u8> {
        frame(FrameKind::No, &[reason(error)])
    }

    fn handle_hello(
        &mut self,
        invitation: Invitation,
        rest: &[u8],
        now: u64,
    ) -> Result<Vec<PairingAction>, PairingError> {
        if invitation.has_expired(now) {
            return Err(PairingError::Expired);
        }
        let (version, half) = rest.split_first().ok_or(PairingError::OutOfTurn)?;
        if *version != VERSION {
            return Err(PairingError::Version(*version));
        }

        let (guest, host) = identities();
        let password = Password::new(&*invitation.code.password());
        let (exchange, own) = Spake2::<Ed25519Group>::start_b(&password, &guest, &host);
        // An invalid half does not count as a guess.
        let shared = exchange.finish(half).map_err(|_| PairingError::OutOfTurn)?;

        self.state = PairingStep::HalfSent { keys: PairingKeys::new(&shared), invitation };
        Ok(vec![PairingAction::Send(frame(FrameKind::Half, &[&own]))])
    }

    fn handle_half(
        &mut self,
        exchange: Spake2<Ed25519Group>,
        half: &[u8],
    ) -> Result<Vec<PairingAction>, PairingError> {
        let shared = exchange.finish(half).map_err(|_| PairingError::WrongCode)?;
        let keys = PairingKeys::new(&shared);

        // The other side can now test one code against this proof.
        self.spent = true;
        let reply = frame(FrameKind::Proof, &[&keys.proof(self.side)?]);
        self.state = PairingStep::Proved { keys };
        Ok(vec![PairingAction::Send(reply)])
    }

    fn handle_host_introduction(
        &mut self,
        keys: PairingKeys,
        rest: &[u8],
    ) -> Result<Vec<PairingAction>, PairingError> {
        let Some((proof, sealed)) = rest.split_at_checked(32) else {
            return Err(PairingError::OutOfTurn);
        };
        if !constant_time_eq(proof, &keys.proof(Side::Host)?) {
            return Err(PairingError::WrongCode);
        }

        let host = self.open_sealed(&keys, b"introduction ", sealed)?;
        let host = Box::new(self.read_introduction(&host)?);

        let reply = frame(FrameKind::Guest, &[&self.sealed_introduction(&keys)?]);
        self.state = PairingStep::GuestIntroduced { keys, host };
        Ok(vec![PairingAction::Send(reply)])
    }

    fn handle_guest_introduction(
        &self,
        keys: &PairingKeys,
        sealed: &[u8],
    ) -> Result<Vec<PairingAction>, PairingError> {
        let friend = self.open_sealed(keys, b"introduction ", sealed)?;
        let friend = self.read_introduction(&friend)?;

        let taken = keys.seal(self.side, b"taken ", TAKEN)?;
        let paired = Paired { friend, words: keys.words()? };
        Ok(vec![
            PairingAction::Send(frame(FrameKind::Taken, &[&taken])),
            PairingAction::Paired(Box::new(paired)),
        ])
    }

    fn open_sealed(&self, keys: &PairingKeys, label: &[u8], sealed: &[u8]) -> Result<Vec<u8>, PairingError> {
        keys.open(self.side.other(), label, sealed).map_err(|_| PairingError::Changed)
    }

    fn read_introduction(&self, text: &[u8]) -> Result<Introduction, IntroductionError> {
        let friend = Introduction::read(text, &self.own)?;
        match (self.objection)(&friend) {
            Some(refusal) => Err(IntroductionError::Objected(refusal)),
            None => Ok(friend),
        }
    }

    fn sealed_introduction(&self, keys: &PairingKeys) -> Result<Vec<u8>, PairingError> {
        let text = self.own.text()?;
        Ok(keys.seal(self.side, b"introduction ", &text)?)
    }

    fn refusal_reason(&self, rest: &[u8]) -> PairingError {
        match rest {
            [1, ..] => PairingError::Burnt,
            [2, ..] => PairingError::Expired,
            [3, ..] => PairingError::WrongCode,
            [4, ..] => PairingError::VersionRefused,
            [5, 1, ..] if self.spent => IntroductionError::SameName(self.own.home.clone()).into(),
            [5, 3, ..] if self.spent => PairingError::NameRefused,
            [5, ..] => PairingError::NotWanted,
            _ => PairingError::Cut { spent: self.spent },
        }
    }
}

/// Compares two proofs in constant time, by comparing their hashes.
fn constant_time_eq(one: &[u8], other: &[u8]) -> bool {
    blake3::hash(one) == blake3::hash(other)
}
