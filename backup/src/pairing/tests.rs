//! Tests of a pairing between two homes, also with an attacker in between.

use super::*;
use crate::vault::HomeKey;
use std::cell::Cell;
use std::collections::VecDeque;
use std::time::Duration;
use thermidor_model::name::HomeName;
use thermidor_transport::TransportKey;

const NOW: u64 = 1_764_000_000_000;
const TTL: u64 = 600_000;

fn home(name: &str, n: u8) -> Introduction {
    Introduction {
        version: Introduction::VERSION,
        home: HomeName::new(name).unwrap(),
        generation: 1,
        key: HomeKey([n; 32]),
        transport: TransportKey([n + 100; 32]),
        addresses: vec![format!("{name}.example:7474")],
        calls_you: None,
    }
}

fn alice() -> Introduction {
    home("alice", 1)
}

fn bob() -> Introduction {
    home("bob", 2)
}

/// The result on one side.
type PairingResult = Result<Option<Paired>, PairingError>;

/// One side of a pairing, which carries out its actions. `spent` counts how often the code was used.
struct Party<'a> {
    pairing: Pairing,
    spent: &'a Cell<u32>,
    paired: Option<Paired>,
}

impl<'a> Party<'a> {
    fn host(invitation: &Invitation, spent: &'a Cell<u32>) -> Self {
        Self { pairing: Pairing::host(invitation.clone(), alice()), spent, paired: None }
    }

    fn guest(code: &Code, spent: &'a Cell<u32>) -> (Self, Vec<u8>) {
        let (pairing, first) = Pairing::guest(code, bob());
        let PairingAction::Send(first) = first else { panic!("{first:?}") };
        (Self { pairing, spent, paired: None }, first)
    }

    /// Handles a frame; returns the frames to send.
    fn handle_frame(&mut self, frame: &[u8], now: u64) -> Result<Vec<Vec<u8>>, PairingError> {
        let mut actions: VecDeque<PairingAction> = self.pairing.handle_frame(frame, now)?.into();
        let mut sent = Vec::new();
        while let Some(action) = actions.pop_front() {
            match action {
                PairingAction::Send(frame) => sent.push(frame),
                PairingAction::Paired(paired) => self.paired = Some(*paired),
                PairingAction::RecordCodeUsed => {
                    self.spent.set(self.spent.get() + 1);
                    actions.extend(self.pairing.code_recorded_as_used(self.spent.get() == 1)?);
                }
            }
        }
        Ok(sent)
    }
}

/// Lets both sides exchange frames. `between` gets each frame with its number and may change or drop it. Returns the
/// results of guest and host.
fn meet(
    typed: &Code,
    invitation: &Invitation,
    spent: &Cell<u32>,
    mut between: impl FnMut(usize, Vec<u8>) -> Option<Vec<u8>>,
) -> (PairingResult, PairingResult) {
    let mut host = Party::host(invitation, spent);
    let unused = Cell::new(0);
    let (mut guest, first) = Party::guest(typed, &unused);

    let mut frames = VecDeque::from([(true, first)]);
    let mut guest_error = None;
    let mut host_error = None;
    let mut number = 0;

    while let Some((to_host, frame)) = frames.pop_front() {
        number += 1;
        let Some(frame) = between(number, frame) else { break };
        let (side, error) =
            if to_host { (&mut host, &mut host_error) } else { (&mut guest, &mut guest_error) };
        if error.is_some() {
            continue;
        }
        match side.handle_frame(&frame, NOW) {
            Ok(sent) => frames.extend(sent.into_iter().map(|frame| (!to_host, frame))),
            Err(e) => {
                if frame[0] != FrameKind::No as u8 {
                    frames.push_back((!to_host, Pairing::error_frame(&e)));
                }
                *error = Some(e);
            }
        }
    }

    let result = |side: Party, error: Option<PairingError>| match error {
        Some(error) => Err(error),
        None => Ok(side.paired),
    };
    (result(guest, guest_error), result(host, host_error))
}

fn pass_through(_: usize, frame: Vec<u8>) -> Option<Vec<u8>> {
    Some(frame)
}

#[test]
fn the_right_code_pairs_both_homes_and_both_see_the_same_words() {
    let invitation = Invitation::generate(NOW, TTL);
    let spent = Cell::new(0);
    let mut seen = Vec::new();
    let (guest, host) = meet(&invitation.code, &invitation, &spent, |_, frame| {
        seen.extend_from_slice(&frame);
        Some(frame)
    });

    let guest = guest.unwrap().unwrap();
    let host = host.unwrap().unwrap();
    assert_eq!((guest.friend, host.friend), (alice(), bob()));
    assert_eq!(guest.words, host.words);
    assert_eq!(spent.get(), 1);

    // An eavesdropper learns neither the names nor the code.
    let has = |text: &str| seen.windows(text.len()).any(|w| w == text.as_bytes());
    assert!(!has("alice") && !has("bob") && !has(&invitation.code.to_string()));

    // Another pairing has other words.
    let again = Cell::new(0);
    let (other, _) = meet(&invitation.code, &invitation, &again, pass_through);
    assert_ne!(other.unwrap().unwrap().words, guest.words);
}

#[test]
fn a_wrong_code_uses_one_guess_and_reveals_nothing() {
    let invitation = Invitation::generate(NOW, TTL);
    let spent = Cell::new(0);
    let mut refusal_frame = 0;
    let (guest, host) = meet(&Code::generate(), &invitation, &spent, |number, frame| {
        refusal_frame = number;
        Some(frame)
    });
    assert!(matches!(host, Err(PairingError::WrongCode)), "{host:?}");
    assert!(matches!(guest, Err(PairingError::WrongCode)), "{guest:?}");
    // Hello, half, proof, no: the host has not introduced itself.
    assert_eq!((refusal_frame, spent.get()), (4, 1));

    // The right code comes too late.
    let (guest, host) = meet(&invitation.code, &invitation, &spent, pass_through);
    assert!(matches!(host, Err(PairingError::Burnt)), "{host:?}");
    assert!(matches!(guest, Err(PairingError::Burnt)), "{guest:?}");
}

#[test]
fn a_pairing_code_works_once_and_expires() {
    let invitation = Invitation::generate(NOW, TTL);
    let spent = Cell::new(0);
    assert!(meet(&invitation.code, &invitation, &spent, pass_through).1.unwrap().is_some());
    let (guest, host) = meet(&invitation.code, &invitation, &spent, pass_through);
    assert!(matches!(host, Err(PairingError::Burnt)) && matches!(guest, Err(PairingError::Burnt)));

    let old = Invitation::generate(NOW - TTL, TTL);
    let (guest, host) = meet(&old.code, &old, &Cell::new(0), pass_through);
    assert!(matches!(host, Err(PairingError::Expired)) && matches!(guest, Err(PairingError::Expired)));

    // A code that expires between the first frame and the proof was not guessed at.
    let spent = Cell::new(0);
    let mut host = Party::host(&invitation, &spent);
    let unused = Cell::new(0);
    let (mut guest, first) = Party::guest(&invitation.code, &unused);
    let half = host.handle_frame(&first, NOW + TTL - 1).unwrap().remove(0);
    let proof = guest.handle_frame(&half, NOW).unwrap().remove(0);
    assert!(matches!(host.handle_frame(&proof, NOW + TTL), Err(PairingError::Expired)));
    assert_eq!(spent.get(), 0);
}

#[test]
fn two_simultaneous_guests_share_one_guess() {
    let invitation = Invitation::generate(NOW, TTL);
    let spent = Cell::new(0);
    let unused = Cell::new(0);
    let mut sides: Vec<_> = (0..8)
        .map(|n| {
            let typed = if n == 5 { invitation.code.clone() } else { Code::generate() };
            let mut host = Party::host(&invitation, &spent);
            let (mut guest, first) = Party::guest(&typed, &unused);
            let half = host.handle_frame(&first, NOW).unwrap().remove(0);
            let proof = guest.handle_frame(&half, NOW).unwrap().remove(0);
            (host, proof)
        })
        .collect();

    let results: Vec<_> = sides.iter_mut().map(|(host, proof)| host.handle_frame(proof, NOW)).collect();
    assert!(matches!(results[0], Err(PairingError::WrongCode)));
    assert!(results[1..].iter().all(|one| matches!(one, Err(PairingError::Burnt))), "{results:?}");
}

#[test]
fn recorded_frames_cannot_be_replayed() {
    let invitation = Invitation::generate(NOW, TTL);
    let mut record = Vec::new();
    let _ = meet(&invitation.code, &invitation, &Cell::new(0), |_, frame| {
        record.push(frame.clone());
        Some(frame)
    });
    assert_eq!(record.len(), 6);

    // The frames are replayed to the host, which for once accepts the same code again.
    let spent = Cell::new(0);
    let mut host = Party::host(&invitation, &spent);
    host.handle_frame(&record[0], NOW).unwrap();
    assert!(matches!(host.handle_frame(&record[2], NOW), Err(PairingError::WrongCode)));
    assert!(host.handle_frame(&record[4], NOW).is_err() && host.paired.is_none());

    // The frames are replayed to a guest.
    let unused = Cell::new(0);
    let (mut guest, _) = Party::guest(&invitation.code, &unused);
    guest.handle_frame(&record[1], NOW).unwrap();
    assert!(matches!(guest.handle_frame(&record[3], NOW), Err(PairingError::WrongCode)));
    assert!(guest.handle_frame(&record[5], NOW).is_err() && guest.paired.is_none());

    // Each side gets its own frames back.
    let (mut guest, first) = Party::guest(&invitation.code, &unused);
    assert!(guest.handle_frame(&first, NOW).is_err());
    let mut host = Party::host(&invitation, &spent);
    let half = host.handle_frame(&first, NOW).unwrap().remove(0);
    assert!(host.handle_frame(&half, NOW).is_err());
}

#[test]
fn changed_frames_never_pair_a_home_with_a_stranger() {
    let invitation = Invitation::generate(NOW, TTL);
    let mut lengths = Vec::new();
    let _ = meet(&invitation.code, &invitation, &Cell::new(0), |_, frame| {
        lengths.push(frame.len());
        Some(frame)
    });

    for (number, length) in (1..).zip(lengths) {
        for at in (0..length).filter(|at| *at < 40 || at % 17 == 0 || at + 20 > length) {
            let (guest, host) = meet(&invitation.code, &invitation, &Cell::new(0), |n, mut frame| {
                if n == number {
                    frame[at] ^= 1;
                }
                Some(frame)
            });
            for (result, expected) in [(&guest, alice()), (&host, bob())] {
                let friend =
                    result.as_ref().ok().and_then(|paired| paired.as_ref()).map(|paired| &paired.friend);
                assert!(friend.is_none_or(|friend| *friend == expected), "frame {number}, byte {at}");
            }
            // If only the last frame is lost, the host knows the guest but not the other way round.
            assert!(!matches!(guest, Ok(Some(_))), "frame {number}, byte {at}");
            assert!(number == 6 || !matches!(host, Ok(Some(_))), "frame {number}, byte {at}");
        }
    }
}

#[test]
fn an_attacker_who_knows_the_code_causes_different_words() {
    let invitation = Invitation::generate(NOW, TTL);
    let mallory = Cell::new(0);
    let as_host = meet(&invitation.code, &invitation, &Cell::new(0), pass_through);
    let as_guest = meet(&invitation.code, &invitation, &mallory, pass_through);
    let guest_sees = as_host.0.unwrap().unwrap().words;
    let host_sees = as_guest.1.unwrap().unwrap().words;
    assert_ne!(guest_sees, host_sees);
}

#[test]
fn an_interrupted_pairing_is_one_sided_only_after_the_last_frame() {
    let invitation = Invitation::generate(NOW, TTL);
    for cut in 1..=6 {
        let spent = Cell::new(0);
        let (guest, host) =
            meet(&invitation.code, &invitation, &spent, |number, frame| (number < cut).then_some(frame));
        assert_eq!(guest.unwrap(), None, "cut at {cut}");
        assert_eq!(host.unwrap().is_some(), cut == 6, "cut at {cut}");
        assert_eq!(spent.get(), u32::from(cut > 3), "cut at {cut}");
    }
}

#[test]
fn unexpected_frames_are_refused() {
    let invitation = Invitation::generate(NOW, TTL);
    let odd: [&[u8]; 7] = [b"", b"\0", b"GET / HTTP/1.1", &[1], &[1, 1], &[1, 1, 9, 9], &[4, 0]];
    for frame in odd {
        let spent = Cell::new(0);
        let mut host = Party::host(&invitation, &spent);
        assert!(matches!(host.handle_frame(frame, NOW), Err(PairingError::OutOfTurn)), "{frame:?}");
        assert_eq!(spent.get(), 0);
        let (mut guest, _) = Party::guest(&invitation.code, &spent);
        assert!(guest.handle_frame(frame, NOW).is_err(), "{frame:?}");
    }

    let spent = Cell::new(0);
    let mut host = Party::host(&invitation, &spent);
    assert!(matches!(host.handle_frame(&[1, 9, 0, 0], NOW), Err(PairingError::Version(9))));
    let (mut guest, _) = Party::guest(&invitation.code, &spent);
    let refusal = [&[FrameKind::No as u8], reason(&PairingError::Version(9))].concat();
    assert!(matches!(guest.handle_frame(&refusal, NOW), Err(PairingError::VersionRefused)));

    // Nothing is accepted after an error.
    let (_, first) = Party::guest(&invitation.code, &spent);
    assert!(matches!(host.handle_frame(&first, NOW), Err(PairingError::OutOfTurn)));

    // A pairing that waits for no record of the code can't get one.
    assert!(Pairing::host(invitation, alice()).code_recorded_as_used(true).is_err());
}

#[test]
fn invalid_introductions_are_refused_with_the_reason() {
    let read = |introduction: &Introduction| Introduction::read(&introduction.text().unwrap(), &alice());
    assert_eq!(read(&bob()), Ok(bob()));
    assert_eq!(read(&home("alice", 2)), Err(IntroductionError::SameName(alice().home)));
    assert_eq!(read(&home("bob", 1)), Err(IntroductionError::Myself));
    assert_eq!(read(&Introduction { version: 2, ..bob() }), Err(IntroductionError::Version(2)));

    for bad in ["", "a b", "a\n", &"x".repeat(256), "é"] {
        assert_eq!(
            read(&Introduction { addresses: vec![bad.into()], ..bob() }),
            Err(IntroductionError::Address)
        );
    }
    assert_eq!(
        read(&Introduction { addresses: vec!["a:1".into(); 17], ..bob() }),
        Err(IntroductionError::Address)
    );
    assert!(matches!(Introduction::read(b"{}", &alice()), Err(IntroductionError::Unreadable(_))));
}

const FRAME_TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::test]
async fn pairing_over_a_stream_succeeds_on_both_sides() {
    let invitation = Invitation::generate(NOW, TTL);
    let (one, other) = tokio::io::duplex(64);
    let code = invitation.code.clone();
    let (guest, host) = tokio::join!(
        guest(one, &code, bob(), no_objection(), FRAME_TIMEOUT),
        host(other, invitation, alice(), no_objection(), async || Ok(true), || NOW, FRAME_TIMEOUT)
    );
    let guest = guest.unwrap();
    let host = host.unwrap();
    assert_eq!((guest.friend, host.friend), (alice(), bob()));
    assert_eq!(guest.words, host.words);
}

#[tokio::test]
async fn a_code_is_tried_only_after_its_use_was_recorded() {
    let invitation = Invitation::generate(NOW, TTL);
    let (one, other) = tokio::io::duplex(64);
    let code = invitation.code.clone();
    let (guest, host) = tokio::join!(
        guest(one, &code, bob(), no_objection(), FRAME_TIMEOUT),
        host(
            other,
            invitation,
            alice(),
            no_objection(),
            async || Err(io::Error::other("no quorum")),
            || NOW,
            FRAME_TIMEOUT
        )
    );
    assert!(matches!(host, Err(PairingError::Unwritten(_))), "{host:?}");
    assert!(matches!(guest, Err(PairingError::Cut { spent: true })), "{guest:?}");
}

#[tokio::test]
async fn silence_oversized_frames_and_broken_streams_end_a_pairing() {
    let invitation = Invitation::generate(NOW, TTL);
    let (silent, other) = tokio::io::duplex(64);
    let soon = Duration::from_millis(300);
    let result =
        host(other, invitation.clone(), alice(), no_objection(), async || Ok(true), || NOW, soon).await;
    assert!(matches!(result, Err(PairingError::Silent)), "{result:?}");
    drop(silent);

    let result = guest(tokio::io::empty(), &invitation.code, bob(), no_objection(), FRAME_TIMEOUT).await;
    assert!(matches!(result, Err(PairingError::Cut { spent: false })), "{result:?}");

    let (mut flood, other) = tokio::io::duplex(64);
    use tokio::io::AsyncWriteExt;
    flood.write_all(&u32::MAX.to_be_bytes()).await.unwrap();
    let result =
        host(other, invitation, alice(), no_objection(), async || Ok(true), || NOW, FRAME_TIMEOUT).await;
    assert!(matches!(result, Err(PairingError::OutOfTurn)), "{result:?}");
}

fn calling(name: &str, own: Introduction) -> Introduction {
    Introduction { calls_you: Some(HomeName::new(name).unwrap()), ..own }
}

/// Pairs two homes over a stream; the guest and its result come first.
async fn pair(
    (guests, guests_objection): (Introduction, Objection),
    (hosts, hosts_objection): (Introduction, Objection),
) -> [Result<Paired, PairingError>; 2] {
    let invitation = Invitation::generate(NOW, TTL);
    let (one, other) = tokio::io::duplex(FRAME_MAX);
    let code = invitation.code.clone();
    let (guest, host) = tokio::join!(
        guest(one, &code, guests, guests_objection, FRAME_TIMEOUT),
        host(other, invitation, hosts, hosts_objection, async || Ok(true), || NOW, FRAME_TIMEOUT)
    );
    [guest, host]
}

#[tokio::test]
async fn two_homes_of_one_name_pair_only_if_each_has_another_name_for_the_other() {
    let one = home("maison", 1);
    let other = home("maison", 2);
    let naming_one = calling("annas", one.clone());
    let naming_other = calling("bobs", other.clone());
    for (guest, host) in [(&one, &other), (&naming_one, &other), (&one, &naming_other)] {
        for result in pair((guest.clone(), no_objection()), (host.clone(), no_objection())).await {
            let error = result.unwrap_err();
            assert!(error.failure().is_some() && error.to_string().contains("invite --as NAME"), "{error}");
        }
    }

    let [guest, host] =
        pair((naming_one.clone(), no_objection()), (naming_other.clone(), no_objection())).await;
    assert_eq!(naming_one.name_for(&guest.unwrap().friend).as_str(), "annas");
    assert_eq!(host.unwrap().friend, naming_one);
}

#[tokio::test]
async fn an_objection_of_either_home_ends_the_pairing_in_both() {
    let objection = || -> Objection {
        Box::new(|introduction: &Introduction| Some(FriendRefusal::NameOfPlace(introduction.home.clone())))
    };
    let [guest, host] = pair((bob(), objection()), (alice(), no_objection())).await;
    assert_eq!(guest.unwrap_err().problem().text, "a place for backups is called alice");
    assert!(matches!(host, Err(PairingError::NameRefused)), "{host:?}");

    let [guest, host] = pair((bob(), no_objection()), (alice(), objection())).await;
    assert_eq!(host.unwrap_err().problem().text, "a place for backups is called bob");
    assert!(matches!(guest, Err(PairingError::NameRefused)), "{guest:?}");

    // Without the code nobody can report a clash to a host.
    let mut host = Pairing::host(Invitation::generate(NOW, TTL), alice());
    assert_eq!(host.handle_frame(&[FrameKind::No as u8, 5, 3], NOW).unwrap_err().failure(), None);
}

#[test]
fn an_introduction_ends_with_the_newline_that_version_0_2_0_looks_for() {
    assert!(bob().text().unwrap().ends_with(b"}\n"));
}
