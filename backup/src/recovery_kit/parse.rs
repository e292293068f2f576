//! Reads a kit or a share that was typed from paper. The error names the wrong word and what it may have been.

use super::shamir::{SHARE_WORDS, SplitError};
use super::{Kit, WORDS};
use crate::word_list;
use bip39::{Language, Mnemonic};
use ring::digest::{SHA256, digest};
use thermidor_model::{Problem, ProblemCode};
use zeroize::Zeroizing;

/// Words per row on paper. Each row has two check digits.
pub(super) const WORDS_PER_ROW: usize = 4;
/// Maximum number of suggestions.
const SUSPECTS_MAX: usize = 5;

/// The format of something that is written in words: a kit or a share.
pub(super) struct WordFormat {
    /// The name in error messages.
    pub what: &'static str,
    pub words: usize,
    /// The prefix of the bytes from which a row's check digits are computed.
    pub row: &'static [u8],
    /// Whether the checksum of the words is right.
    pub fits: fn(&[u16]) -> bool,
}

pub(super) const KIT_FORMAT: WordFormat = WordFormat {
    what: "a recovery kit",
    words: WORDS,
    row: b"thermidor kit row 1",
    fits: |numbers| entropy_of(numbers).is_some(),
};

/// A mistake that would explain a wrong checksum.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
pub enum LikelyMistake {
    /// A word was taken for another.
    #[display("word {position} is `{fits}`, not `{given}`")]
    Word {
        /// The word's position, counted from 1.
        position: usize,
        given: &'static str,
        /// The word with which the checksum is right.
        fits: &'static str,
    },
    /// This word and the next are swapped.
    #[display("words {_0} and {} are swapped", _0 + 1)]
    Swapped(usize),
}

/// Why a text is not a kit, or not a share.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KitError {
    #[error("{what} has {words} words, but {given} were given{}", other_kind_hint(*.given))]
    Count {
        what: &'static str,
        /// The right number of words.
        words: usize,
        given: usize,
    },
    #[error(transparent)]
    Unknown(#[from] word_list::UnknownWord),
    /// The words of a row don't match its check digits.
    #[error(
        "one of the words {first} to {last} is wrong, or their order is: they don't match the row's #{given:02}{}",
        mistakes_text(.suspects)
    )]
    Row {
        /// The position of the row's first word, counted from 1.
        first: usize,
        last: usize,
        /// The check digits that were given.
        given: u8,
        /// The mistakes that would explain the mismatch.
        suspects: Vec<LikelyMistake>,
    },
    /// All words are in the list, but the checksum is wrong.
    #[error("one of the words is wrong, or their order is{}", mistakes_text(.0))]
    Checksum(Vec<LikelyMistake>),
    #[error("this is a share of a split recovery kit")]
    IsShare,
    #[error("this is a whole recovery kit")]
    IsKit,
    /// The checksum is right, but the content of the share is not.
    #[error(transparent)]
    Split(#[from] SplitError),
}

impl KitError {
    /// Returns the error together with what to do about it.
    pub fn problem(&self) -> Problem {
        let problem = Problem::new(ProblemCode::Refused, self.to_string());
        match self {
            Self::IsShare => problem.advise(": ", "pass each share with --share"),
            Self::IsKit => problem.advise(": ", "pass it with --kit, no other page is needed"),
            Self::Split(error) => error.problem(),
            _ => problem,
        }
    }
}

/// Returns a hint if the number of words is that of the other kind of page.
fn other_kind_hint(given: usize) -> &'static str {
    match given {
        WORDS => ": that is a whole recovery kit, pass it with --kit",
        SHARE_WORDS => ": that is a share, pass it with --share",
        _ => "",
    }
}

fn mistakes_text(suspects: &[LikelyMistake]) -> String {
    if suspects.is_empty() {
        return String::new();
    }
    let all: Vec<String> = suspects.iter().map(LikelyMistake::to_string).collect();
    format!("; perhaps {}", all.join(", or "))
}

/// Computes the two check digits of a row.
pub(super) fn check_digits(format: &WordFormat, row: usize, words: &[u16]) -> u8 {
    let mut covered = format.row.to_vec();
    covered.push(row as u8);
    covered.extend(words.iter().flat_map(|word| word.to_be_bytes()));
    let sum = digest(&SHA256, &covered);
    (u16::from_be_bytes([sum.as_ref()[0], sum.as_ref()[1]]) % 100) as u8
}

fn entropy_of(numbers: &[u16]) -> Option<Zeroizing<[u8; 32]>> {
    let text: Vec<&str> = numbers.iter().map(|number| word_list::word(*number)).collect();
    let text = Zeroizing::new(text.join(" "));
    let mnemonic = Mnemonic::parse_in_normalized(Language::English, &text).ok()?;
    let (all, length) = mnemonic.to_entropy_array();
    let all = Zeroizing::new(all);
    Some(Zeroizing::new(all.get(..length)?.try_into().ok()?))
}

impl Kit {
    /// Reads typed or scanned words: in upper or lower case, at least their first four letters. Numbers in front of
    /// them are ignored. The `#` and two digits after a row are checked if they are given.
    pub fn read(text: &str) -> Result<Self, KitError> {
        let numbers = read_words(text, &KIT_FORMAT)?;
        entropy_of(&numbers).map(Self).ok_or_else(|| KitError::Checksum(Vec::new()))
    }
}

/// Reads the words, verifies their checksum, and returns their numbers in the word list.
pub(super) fn read_words(text: &str, format: &WordFormat) -> Result<Zeroizing<Vec<u16>>, KitError> {
    let mut numbers: Zeroizing<Vec<u16>> = Zeroizing::default();
    let mut checks = Vec::new();
    let mut count = 0;
    for token in text.split(|c: char| !(c.is_alphanumeric() || c == '#')).filter(|t| !t.is_empty()) {
        if let Some(check) = token.strip_prefix('#').and_then(|digits| digits.parse().ok()) {
            checks.push((count, check));
        } else if !token.bytes().all(|b| b.is_ascii_digit() || b == b'#') {
            count += 1;
            // An unknown word helps more than the count: it shows where a word too many is.
            let Some(number) = word_list::number(token) else {
                let word: String = token.chars().take(20).collect();
                return Err(KitError::Unknown(word_list::UnknownWord::new(count, &word)));
            };
            numbers.push(number);
        }
    }

    if count != format.words {
        return Err(KitError::Count { what: format.what, words: format.words, given: count });
    }
    if (format.fits)(&numbers) {
        return Ok(numbers);
    }

    // The checksum is wrong. A row's check digits may show where the mistake is.
    for (end, given) in checks {
        let Some(first) = usize::checked_sub(end, WORDS_PER_ROW).filter(|first| first % WORDS_PER_ROW == 0)
        else {
            continue;
        };
        if check_digits(format, first / WORDS_PER_ROW, &numbers[first..end]) != given {
            let suspects = suspects(format, &numbers, first..end);
            return Err(KitError::Row { first: first + 1, last: end, given, suspects });
        }
    }
    Err(KitError::Checksum(suspects(format, &numbers, 0..format.words)))
}

/// Returns the mistakes that would explain a wrong checksum, the likeliest first: two neighbours swapped, or a word
/// taken for a similar one.
fn suspects(format: &WordFormat, numbers: &[u16], range: std::ops::Range<usize>) -> Vec<LikelyMistake> {
    let mut mistakes = Vec::new();
    let mut tried = Zeroizing::new(numbers.to_vec());
    for at in range.start..range.end.saturating_sub(1) {
        tried.swap(at, at + 1);
        if tried[at] != tried[at + 1] && (format.fits)(&tried) {
            mistakes.push(LikelyMistake::Swapped(at + 1));
        }
        tried.swap(at, at + 1);
    }

    for distance in 1..=2 {
        if distance == 2 && !mistakes.is_empty() {
            break;
        }
        for at in range.clone() {
            let given = word_list::word(numbers[at]);
            for other in
                (0..2048).filter(|n| word_list::edit_distance(given, word_list::word(*n)) == distance)
            {
                tried[at] = other;
                if (format.fits)(&tried) {
                    mistakes.push(LikelyMistake::Word {
                        position: at + 1,
                        given,
                        fits: word_list::word(other),
                    });
                }
            }
            tried[at] = numbers[at];
        }
    }

    mistakes.truncate(SUSPECTS_MAX);
    mistakes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kit() -> (Kit, Vec<&'static str>) {
        let kit = Kit(Zeroizing::new([0x5a; 32]));
        let words = kit.words().unwrap().to_vec();
        (kit, words)
    }

    /// Computing suggestions for all words of such a text would take hours.
    #[test]
    fn another_text_is_refused_at_its_first_unknown_word() {
        let read = Kit::read(&"can read the hmme's backups ".repeat(500_000));
        assert!(matches!(read, Err(KitError::Unknown(word)) if word.position == 3));
    }

    #[test]
    fn a_kit_is_read_in_different_notations() {
        for _ in 0..20 {
            let kit = Kit::generate().unwrap();
            let words = kit.words().unwrap();
            let plain = words.join(" ");
            let numbered: Vec<String> =
                (1..).zip(words).map(|(n, w)| format!("{n}. {}", w.to_uppercase())).collect();
            let short: Vec<String> = words.iter().map(|w| w.chars().take(4).collect()).collect();
            for text in [plain, numbered.join("\n"), short.join(",\t"), words.join("\r\n")] {
                assert_eq!(Kit::read(&text), Ok(kit.clone()), "{text}");
            }
        }
    }

    #[test]
    fn the_wrong_word_of_a_kit_is_named() {
        let (_, words) = kit();
        assert_eq!(
            Kit::read(&words[..23].join(" ")),
            Err(KitError::Count { what: "a recovery kit", words: 24, given: 23 })
        );
        assert_eq!(Kit::read(""), Err(KitError::Count { what: "a recovery kit", words: 24, given: 0 }));

        for at in 0..WORDS {
            let mut wrong: Vec<String> = words.iter().map(|w| w.to_string()).collect();
            wrong[at].insert(1, 'q');
            let error = Kit::read(&wrong.join(" ")).unwrap_err();
            let KitError::Unknown(word_list::UnknownWord { position, near, .. }) = &error else {
                panic!("{error:?}")
            };
            assert_eq!((*position, near[0]), (at + 1, words[at]), "{error}");
        }
    }

    #[test]
    fn swapped_and_similar_words_are_suggested() {
        let (_, words) = kit();
        let mut noticed = 0;
        for at in 0..WORDS - 1 {
            let mut wrong = words.clone();
            wrong.swap(at, at + 1);
            if wrong == words {
                continue;
            }
            match Kit::read(&wrong.join(" ")) {
                Ok(_) => {}
                Err(KitError::Checksum(suspects)) => {
                    noticed += 1;
                    assert!(suspects.contains(&LikelyMistake::Swapped(at + 1)), "{suspects:?}");
                }
                Err(other) => panic!("{other}"),
            }
        }
        assert!(noticed >= 20, "{noticed}");

        // One word is taken for a similar one.
        let at = words
            .iter()
            .position(|w| (0..2048).any(|n| word_list::edit_distance(w, word_list::word(n)) == 1))
            .unwrap();
        let other =
            (0..2048).map(word_list::word).find(|o| word_list::edit_distance(words[at], o) == 1).unwrap();

        let mut wrong = words.clone();
        wrong[at] = other;
        let error = Kit::read(&wrong.join(" ")).unwrap_err();
        let KitError::Checksum(suspects) = &error else { panic!("{error:?}") };
        let expected = LikelyMistake::Word { position: at + 1, given: other, fits: words[at] };
        assert!(suspects.contains(&expected), "{error}");
        assert!(
            error.to_string().contains(&format!("word {} is `{}`, not `{other}`", at + 1, words[at])),
            "{error}"
        );
    }

    #[test]
    fn the_check_digits_of_a_row_locate_a_mistake() {
        let (kit, words) = kit();
        let rows = |words: &[&str], original: &[&str]| -> String {
            let number = |w: &&str| word_list::number(w).unwrap();
            let row = |n: usize| {
                let numbers: Vec<u16> =
                    original[n * WORDS_PER_ROW..][..WORDS_PER_ROW].iter().map(number).collect();
                format!(
                    "{} #{:02}\n",
                    words[n * WORDS_PER_ROW..][..WORDS_PER_ROW].join(" "),
                    check_digits(&KIT_FORMAT, n, &numbers)
                )
            };
            (0..WORDS / WORDS_PER_ROW).map(row).collect()
        };
        assert_eq!(Kit::read(&rows(&words, &words)), Ok(kit));

        let mut wrong = words.clone();
        wrong[9] = if words[9] == "zoo" { "abandon" } else { "zoo" };
        let error = Kit::read(&rows(&wrong, &words)).unwrap_err();
        assert!(matches!(error, KitError::Row { first: 9, last: 12, .. }), "{error:?}");
        assert!(error.to_string().starts_with("one of the words 9 to 12"), "{error}");

        // Wrong check digits don't matter if the words are right.
        let text = rows(&words, &words);
        let (before, after) = text.split_once('#').unwrap();
        let other = if after.starts_with("00") { "01" } else { "00" };
        assert!(Kit::read(&format!("{before}#{other}{}", &after[2..])).is_ok());
    }
}
