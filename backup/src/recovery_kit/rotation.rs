//! Signs the announcement of a new recovery kit, and derives the words that the two people compare.

use crate::recovery_kit::{CryptoFailed, Kit};
use crate::vault::HomeAndVault;
use crate::vault::{Announcement, HomeKey, NewKeys, SignatureError, Statement, StatementBody};
use crate::word_list;
use ring::pbkdf2;
use std::num::NonZeroU32;

/// The number of words that the two people compare.
const WORDS: usize = 4;
/// The rounds of hashing for the words. They make it expensive to search for other keys that give the same words.
const ROUNDS: NonZeroU32 = NonZeroU32::new(200_000).expect("not zero");

#[derive(Debug, thiserror::Error)]
pub enum AnnouncementError {
    #[error(transparent)]
    Sign(#[from] SignatureError),
    #[error(transparent)]
    Crypto(#[from] CryptoFailed),
}

impl NewKeys {
    pub fn of(kit: &Kit) -> Result<Self, AnnouncementError> {
        Ok(Self { key: kit.signer()?.public(), transport: kit.transport()?.public() })
    }

    /// Returns the words that both people must see when these keys replace `old` between those two homes. Takes a
    /// tenth of a second.
    pub fn words(&self, old: &HomeKey, between: &HomeAndVault) -> [&'static str; WORDS] {
        let home = between.home.as_str().as_bytes();
        let vault = between.vault.as_str().as_bytes();
        let covered = [home, b"\0", vault, b"\0", &old.0, &self.key.0, &self.transport.0].concat();

        let mut bytes = [0; WORDS * 2];
        pbkdf2::derive(
            pbkdf2::PBKDF2_HMAC_SHA256,
            ROUNDS,
            b"thermidor words of a replaced kit 1",
            &covered,
            &mut bytes,
        );
        word_list::words_of(&bytes)
    }
}

impl Announcement {
    /// Signs an announcement for one vault.
    pub fn sign(
        old: &Kit,
        new: &Kit,
        between: &HomeAndVault,
        generation: u64,
    ) -> Result<Self, AnnouncementError> {
        let NewKeys { key, transport } = NewKeys::of(new)?;
        // The statement needs no number: repeating it changes nothing, and a person decides.
        let statement = Statement::about_home(between, generation, 0, StatementBody::Kit { key, transport });
        Ok(Self { old: old.signer()?.sign(&statement)?, new: new.signer()?.sign(&statement)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vault::Head;
    use thermidor_model::name::HomeName;

    fn between() -> HomeAndVault {
        let name = |name| HomeName::new(name).unwrap();
        HomeAndVault { home: name("maison"), vault: name("alpes") }
    }

    fn verify(announcement: &Announcement, known: &Kit) -> Result<Option<NewKeys>, SignatureError> {
        announcement.new_keys(&known.signer()?.public().verify(&announcement.old)?)
    }

    #[test]
    fn only_an_announcement_signed_with_both_kits_is_accepted() {
        let old = Kit::generate().unwrap();
        let new = Kit::generate().unwrap();
        let thief = Kit::generate().unwrap();
        let announcement = Announcement::sign(&old, &new, &between(), 1).unwrap();
        assert_eq!(verify(&announcement, &old), Ok(Some(NewKeys::of(&new).unwrap())));

        // The signer does not have the known kit.
        let forged = Announcement::sign(&thief, &new, &between(), 1).unwrap();
        assert_eq!(verify(&forged, &old), Err(SignatureError::Signature));

        // The new keys come without their own signature, or with one over another statement.
        let bare = Announcement { new: announcement.old.clone(), ..announcement.clone() };
        assert_eq!(verify(&bare, &old), Err(SignatureError::Signature));
        let other = Announcement::sign(&old, &new, &between(), 2).unwrap();
        let mixed = Announcement { new: other.new, ..announcement.clone() };
        assert_eq!(verify(&mixed, &old), Err(SignatureError::Signature));

        // Another kind of statement has the home's own signature.
        let statement = Statement {
            says: StatementBody::Head(Head::default()),
            ..old.signer().unwrap().public().verify(&announcement.old).unwrap()
        };
        let head = old.signer().unwrap().sign(&statement).unwrap();
        assert_eq!(verify(&Announcement { old: head.clone(), new: head }, &old), Ok(None));
    }

    #[test]
    fn the_words_depend_on_the_keys_and_both_homes() {
        let old = Kit::generate().unwrap();
        let new = Kit::generate().unwrap();
        let thief = Kit::generate().unwrap();
        let keys = NewKeys::of(&new).unwrap();
        let known = old.signer().unwrap().public();
        let words = keys.words(&known, &between());
        assert_eq!(words, keys.words(&known, &between()));

        let vault = HomeName::new("carol").unwrap();
        let others = [
            NewKeys::of(&thief).unwrap().words(&known, &between()),
            NewKeys { transport: thief.transport().unwrap().public(), ..keys }.words(&known, &between()),
            keys.words(&thief.signer().unwrap().public(), &between()),
            keys.words(&known, &HomeAndVault { vault, ..between() }),
        ];
        assert!(others.iter().all(|other| *other != words), "{words:?} {others:?}");
    }
}
