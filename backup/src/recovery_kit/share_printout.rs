//! The printed page of a share: whose it is, what it is for, the words, a QR code, and the friends' addresses. Shares
//! are read from pages, one or several in a text, or from their words alone.

use super::parse::KitError;
use super::printout;
use super::printout::{Friend, friends_of, rows_of, write_friends, write_words};
use super::shamir::{PERSON_MAX, SHARE_FORMAT, SHARE_WORDS, Share, SplitError};
use super::{CryptoFailed, Kit};
use std::collections::BTreeSet;
use thermidor_model::name::HomeName;

/// Identifies a share's page. Printed pages must stay readable, so it must not change.
const TITLE: &str = "KIT SHARE";

/// Checks the names of the persons who get a share.
pub fn check_names(given: &[String]) -> Result<Vec<String>, SplitError> {
    let mut known = BTreeSet::new();
    let mut persons = Vec::new();
    for person in given.iter().map(|person| person.trim()) {
        let is_name = (1..=PERSON_MAX).contains(&person.chars().count())
            && !person.chars().any(|c| c.is_control() || c == ',');

        if !is_name {
            return Err(SplitError::Person(person.chars().take(PERSON_MAX).collect()));
        }
        if !known.insert(person) {
            return Err(SplitError::PersonTwice(person.to_owned()));
        }
        persons.push(person.to_owned());
    }
    Ok(persons)
}

impl Share {
    /// Returns the page for one person. `date` is shown as it is.
    pub fn page(
        &self,
        person: &str,
        home: &HomeName,
        date: &str,
        friends: &[Friend],
    ) -> Result<String, CryptoFailed> {
        let needed = self.terms.needed();
        let of = self.terms.of();
        let mut page = format!(
            "{TITLE} {} of {of}, of the home `{home}`, {date}\n\
             for {person}\n\n\
             Split {}: any {needed} of its {of} shares together are the recovery kit.\n\
             With {needed} of them anyone can read the home's backups and restore it; fewer\n\
             reveal nothing. Keep this page away from the other shares, and give it only to\n\
             the home's person, who asks you by voice.\n\n\
             On a new machine:\n  thermidor recover --radiator NAME{}\n\n",
            self.number,
            self.id,
            " --share FILE".repeat(needed.min(3)),
        );
        write_words(&mut page, &SHARE_FORMAT, &self.words())?;
        write_friends(&mut page, friends);
        Ok(page)
    }
}

/// Whether a text contains the page of a share.
pub(super) fn is_share_page(text: &str) -> bool {
    text.contains(TITLE)
}

/// Shares that a person has entered, with the friends on their pages.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EnteredShares {
    pub shares: Vec<Share>,
    /// The friends on all pages, each once; empty if only words were given.
    pub friends: Vec<Friend>,
    homes: BTreeSet<HomeName>,
}

impl EnteredShares {
    /// Reads the content of a file or typed text: one or several pages, or the words of one share or of several,
    /// separated by empty lines. Returns how many shares it has found.
    pub fn add(&mut self, text: &str) -> Result<usize, KitError> {
        if printout::is_kit_page(text) {
            return Err(KitError::IsKit);
        }

        let before = self.shares.len();
        if is_share_page(text) {
            self.add_pages(text)?;
        } else {
            self.add_words(text)?;
        }
        Ok(self.shares.len() - before)
    }

    fn add_words(&mut self, text: &str) -> Result<(), KitError> {
        match Share::read(text) {
            Ok(share) => self.shares.push(share),
            Err(KitError::Count { given, .. }) if given > SHARE_WORDS && given % SHARE_WORDS == 0 => {
                for part in text.replace('\r', "").split("\n\n").filter(|part| !part.trim().is_empty()) {
                    self.shares.push(Share::read(part)?);
                }
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn add_pages(&mut self, text: &str) -> Result<(), KitError> {
        for (start, _) in text.match_indices(TITLE) {
            let after_title = start + TITLE.len();
            let end = text[after_title..].find(TITLE).map_or(text.len(), |next| after_title + next);
            let page = &text[start..end];
            self.shares.push(Share::read(&rows_of(page))?);

            let home = page.lines().next().and_then(|title| title.split('`').nth(1));
            if let Some(home) = home.and_then(|home| HomeName::new(home).ok()) {
                self.homes.insert(home);
            }
            for friend in friends_of(page) {
                if self.friends.iter().all(|known| known.home != friend.home) {
                    self.friends.push(friend);
                }
            }
        }
        Ok(())
    }

    /// Combines the shares.
    pub fn kit(&self) -> Result<Kit, SplitError> {
        let mut homes = self.homes.iter();
        if let (Some(one), Some(other)) = (homes.next(), homes.next()) {
            return Err(SplitError::Homes(one.clone(), other.clone()));
        }
        Kit::combine(&self.shares)
    }
}

#[cfg(test)]
mod tests {
    use super::super::{EnteredKit, SplitTerms};
    use super::*;

    fn home() -> HomeName {
        HomeName::new("maison").unwrap()
    }

    fn friends(count: usize) -> Vec<Friend> {
        let friend = |n| Friend {
            home: HomeName::new(format!("alice{n}")).unwrap(),
            addresses: vec!["alice.example:7474".into(), "192.0.2.7:7474".into()],
        };
        (0..count).map(friend).collect()
    }

    fn pages(kit: &Kit, needed: usize, of: usize) -> Vec<String> {
        let shares = kit.split(SplitTerms::new(needed, of).unwrap()).unwrap();
        let page = |share: &Share| share.page("Plaine & fils", &home(), "2026-11-27", &friends(2)).unwrap();
        shares.iter().map(page).collect()
    }

    #[test]
    fn printed_share_pages_give_the_kit() {
        let kit = Kit::generate().unwrap();
        let pages = pages(&kit, 2, 3);
        println!("{}", pages[1]);
        for page in &pages {
            assert!(page.lines().all(|line| line.chars().count() <= 80), "{page}");
            assert!(page.lines().count() <= 66, "{} lines", page.lines().count());
        }

        for (one, other) in [(0, 1), (2, 0), (1, 2)] {
            let mut files = EnteredShares::default();
            assert_eq!(files.add(&pages[one]), Ok(1));
            assert!(matches!(files.kit(), Err(SplitError::TooFew { missing: 1, .. })));
            assert_eq!(files.add(&pages[other]), Ok(1));
            assert_eq!(files.kit(), Ok(kit.clone()));
            assert_eq!(files.friends, friends(2), "each friend once, from any page");
        }

        let mut all = EnteredShares::default();
        assert_eq!(all.add(&pages.join("\n")), Ok(3), "as they come out of `kit split`");
        assert_eq!(all.kit(), Ok(kit));
    }

    #[test]
    fn shares_can_be_read_from_words_without_the_page() {
        let kit = Kit::generate().unwrap();
        let shares = kit.split(SplitTerms::new(2, 2).unwrap()).unwrap();
        let words: Vec<String> = shares.iter().map(|share| share.words().join(" ")).collect();
        let mut one_each = EnteredShares::default();
        assert_eq!((one_each.add(&words[0]), one_each.add(&words[1])), (Ok(1), Ok(1)));
        let mut at_once = EnteredShares::default();
        assert_eq!(at_once.add(&format!("\n{}\r\n\r\n{}\n\n", words[0], words[1].to_uppercase())), Ok(2));
        for pages in [one_each, at_once] {
            assert_eq!(pages.kit(), Ok(kit.clone()));
            assert_eq!(pages.friends, []);
        }
    }

    #[test]
    fn kit_pages_and_share_pages_are_distinguished() {
        let kit = Kit::generate().unwrap();
        let share = &pages(&kit, 2, 2)[0];
        assert_eq!(EnteredKit::read(share), Err(KitError::IsShare));
        let whole = kit.page(&home(), "2026-11-27", &[]).unwrap();
        assert_eq!(EnteredShares::default().add(&whole), Err(KitError::IsKit));

        let message = EnteredShares::default().add(&kit.words().unwrap().join(" ")).unwrap_err().to_string();
        assert!(
            message.contains("a share has 32 words, but 24 were given") && message.contains("--kit"),
            "{message}"
        );
        let message = EnteredKit::read(&rows_of(share)).unwrap_err().to_string();
        assert!(
            message.contains("a recovery kit has 24 words, but 32 were given") && message.contains("--share"),
            "{message}"
        );
    }

    #[test]
    fn share_pages_of_two_homes_are_refused() {
        let mut both = EnteredShares::default();
        both.add(&pages(&Kit::generate().unwrap(), 2, 2)[0]).unwrap();
        let chalet = HomeName::new("chalet").unwrap();
        let share = &Kit::generate().unwrap().split(SplitTerms::new(2, 2).unwrap()).unwrap()[1];
        both.add(&share.page("carol", &chalet, "2026-11-27", &[]).unwrap()).unwrap();
        assert_eq!(both.kit(), Err(SplitError::Homes(chalet, home())));
    }

    #[test]
    fn each_share_needs_a_different_name() {
        let named = |all: &[&str]| check_names(&all.iter().map(|name| name.to_string()).collect::<Vec<_>>());
        assert_eq!(named(&["alpes", " La Plaine "]), Ok(vec!["alpes".into(), "La Plaine".into()]));
        assert_eq!(named(&["alpes", "alpes "]), Err(SplitError::PersonTwice("alpes".into())));
        for none in ["", "  ", "a\nb", "a,b", &"x".repeat(41)] {
            assert!(matches!(named(&["alpes", none]), Err(SplitError::Person(_))), "{none}");
        }
    }
}
