//! The 2048 English words of BIP 39, in which codes and kits are written, and suggestions for mistyped ones.

use bip39::Language;

/// The most words that are suggested.
const SUGGESTIONS_MAX: usize = 3;

/// A word that is not in the list.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("word {position}, `{word}`, is not in the word list{}", suggestion_text(near))]
pub struct UnknownWord {
    /// The word's position in the text, counted from 1.
    pub position: usize,
    pub word: String,
    /// Similar words in the list.
    pub near: Vec<&'static str>,
}

impl UnknownWord {
    pub(crate) fn new(position: usize, word: &str) -> Self {
        Self { position, word: word.to_owned(), near: similar_words(word) }
    }
}

fn suggestion_text(near: &[&'static str]) -> String {
    if near.is_empty() { String::new() } else { format!("; perhaps `{}`", near.join("` or `")) }
}

/// Returns one word for each two bytes.
pub(crate) fn words_of<const N: usize>(bytes: &[u8]) -> [&'static str; N] {
    std::array::from_fn(|index| word(u16::from_be_bytes([bytes[2 * index], bytes[2 * index + 1]]) & 2047))
}

/// Returns the word with this number, which is below 2048.
pub(crate) fn word(number: u16) -> &'static str {
    Language::English.word_list()[usize::from(number) % 2048]
}

/// Returns the number of a word. Its first four letters are enough, since no two words share them.
pub(crate) fn number(word: &str) -> Option<u16> {
    let word = word.to_lowercase();
    let list = Language::English.word_list();
    let index = list.partition_point(|known| *known < word.as_str());
    let known = list.get(index)?;
    let is_match = *known == word || (word.len() >= 4 && known.starts_with(&word));
    if is_match { u16::try_from(index).ok() } else { None }
}

/// Similar words, the most similar first.
fn similar_words(word: &str) -> Vec<&'static str> {
    let word = word.to_lowercase();
    let mut all: Vec<(usize, &str)> = Language::English
        .word_list()
        .iter()
        .map(|known| (edit_distance(&word, known), *known))
        .filter(|(distance, _)| *distance <= 2)
        .collect();
    all.sort();
    all.into_iter().take(SUGGESTIONS_MAX).map(|(_, known)| known).collect()
}

/// Returns the number of letters to insert, delete, replace or swap with a neighbour, or `usize::MAX` if the lengths
/// differ by more than two.
pub(crate) fn edit_distance(one: &str, other: &str) -> usize {
    // Somebody may have pasted a whole text.
    if one.chars().count().abs_diff(other.chars().count()) > 2 {
        return usize::MAX;
    }
    strsim::osa_distance(one, other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_recognized_by_four_letters_and_similar_ones_suggested() {
        for n in 0..2048 {
            assert_eq!(number(word(n)), Some(n));
            let four: String = word(n).chars().take(4).collect();
            assert_eq!(number(&four), Some(n), "{four}");
        }

        assert_eq!(number("ABANdon"), Some(0));
        for none in ["", "aba", "zzzz", "abandonment", "é"] {
            assert_eq!(number(none), None, "{none}");
        }

        assert_eq!(similar_words("abandno")[0], "abandon");
        assert!(similar_words("cabel").contains(&"cable"));
        assert_eq!(similar_words("xxxxxxxx"), Vec::<&str>::new());
    }

    #[test]
    fn the_edit_distance_counts_typing_mistakes() {
        for (one, other, expected) in [
            ("able", "able", 0),
            ("able", "cable", 1),
            ("abel", "able", 1),
            ("a", "abcd", usize::MAX),
            ("zoo", "zone", 2),
        ] {
            assert_eq!(edit_distance(one, other), expected, "{one} {other}");
        }
    }
}
