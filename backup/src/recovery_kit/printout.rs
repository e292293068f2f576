//! The printed page: an explanation, the words in rows with check digits, a QR code of the words, and the friends'
//! addresses. Plain text, 80 columns, one page.

use super::parse::{KIT_FORMAT, KitError, WORDS_PER_ROW, WordFormat, check_digits};
use super::share_printout;
use super::{CryptoFailed, Kit};
use crate::word_list;
use qrcode::render::unicode::Dense1x2;
use qrcode::{EcLevel, QrCode};
use std::fmt::Write;
use thermidor_model::name::HomeName;

/// These texts identify a page and its list of friends when it is read again. Printed pages must stay readable, so they
/// must not change.
const TITLE: &str = "RECOVERY KIT";
const FRIENDS: &str = "Friends who keep its backups:";

/// A friend on the printed page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Friend {
    pub home: HomeName,
    pub addresses: Vec<String>,
}

impl Kit {
    /// Returns the page for a home. `date` is shown as it is.
    pub fn page(&self, home: &HomeName, date: &str, friends: &[Friend]) -> Result<String, CryptoFailed> {
        let words = self.words()?;
        let mut page = format!(
            "{TITLE} of the home `{home}`, {date}\n\n\
             With these {} words anyone can read the backups of this home and restore all\n\
             of it; nothing else is needed. Keep this page secret, and outside of the house.\n\n\
             On a new machine:  thermidor recover --radiator NAME --kit -\n\n",
            words.len()
        );
        write_words(&mut page, &KIT_FORMAT, &words)?;
        write_friends(&mut page, friends);
        Ok(page)
    }
}

/// Writes the words in rows with their check digits, and the QR code.
pub(super) fn write_words(
    page: &mut String,
    format: &WordFormat,
    words: &[&str],
) -> Result<(), CryptoFailed> {
    for (row, row_words) in words.chunks(WORDS_PER_ROW).enumerate() {
        for (column, word) in row_words.iter().enumerate() {
            let _ = write!(page, "{:>4} {word:<11}", row * WORDS_PER_ROW + column + 1);
        }
        let numbers: Vec<u16> = row_words.iter().filter_map(|word| word_list::number(word)).collect();
        let _ = writeln!(page, "  #{:02}", check_digits(format, row, &numbers));
    }

    page.push_str("\nThe two digits after # check the words of their row.\n\n");
    page.push_str(&qr(&words.join(" "))?);
    page.push('\n');
    Ok(())
}

pub(super) fn write_friends(page: &mut String, friends: &[Friend]) {
    if friends.is_empty() {
        page.push_str("\nNo friend keeps a backup of this home yet: print this page again when one does.\n");
        return;
    }
    let _ = writeln!(page, "\n{FRIENDS}");
    for friend in friends {
        let _ = writeln!(page, "  {}  {}", friend.home, friend.addresses.join("  "));
    }
}

/// Returns the rows of words on a page.
pub(super) fn rows_of(page: &str) -> String {
    let is_row = |line: &&str| line.trim_start().starts_with(|c: char| c.is_ascii_digit());
    page.lines().filter(is_row).filter(|line| line.contains('#')).collect::<Vec<_>>().join("\n")
}

/// Returns the friends that are listed on a page.
pub(super) fn friends_of(page: &str) -> Vec<Friend> {
    let below = page.lines().skip_while(|line| !line.starts_with(FRIENDS)).skip(1);
    let friend = |line: &str| {
        let mut parts = line.split_whitespace();
        let home = HomeName::new(parts.next()?).ok()?;
        Some(Friend { home, addresses: parts.map(str::to_owned).collect() })
    };
    below.map_while(friend).collect()
}

/// What a person enters to restore a home: the whole printed page, or the words alone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EnteredKit {
    pub kit: Kit,
    /// The friends on the page; empty if only the words were given.
    pub friends: Vec<Friend>,
}

impl EnteredKit {
    /// Reads the content of a file or typed text.
    pub fn read(text: &str) -> Result<Self, KitError> {
        if share_printout::is_share_page(text) {
            return Err(KitError::IsShare);
        }
        if !is_kit_page(text) {
            return Ok(Self { kit: Kit::read(text)?, friends: Vec::new() });
        }
        Ok(Self { kit: Kit::read(&rows_of(text))?, friends: friends_of(text) })
    }
}

/// Whether a text contains the page of a kit.
pub(super) fn is_kit_page(text: &str) -> bool {
    text.contains(TITLE)
}

/// Renders a QR code as text, in which dark modules are blocks.
fn qr(text: &str) -> Result<String, CryptoFailed> {
    let code = QrCode::with_error_correction_level(text, EcLevel::L).map_err(|_| CryptoFailed)?;
    Ok(code.render::<Dense1x2>().build())
}

#[cfg(test)]
mod tests {
    use super::*;
    use qrcode::Color;
    use zeroize::Zeroizing;

    fn friends() -> Vec<Friend> {
        let home = HomeName::new("alice").unwrap();
        vec![Friend { home, addresses: vec!["alice.example:7474".into(), "192.0.2.7:7474".into()] }]
    }

    #[test]
    fn a_printed_kit_can_be_typed_in() {
        let home = HomeName::new("maison").unwrap();
        for _ in 0..10 {
            let kit = Kit::generate().unwrap();
            let page = kit.page(&home, "2026-11-26", &friends()).unwrap();
            println!("{page}");

            let rows: Vec<&str> = page.lines().filter(|line| line.contains('#')).take(6).collect();
            assert_eq!(Kit::read(&rows.join("\n")), Ok(kit.clone()), "{page}");
            assert_eq!(
                EnteredKit::read(&page),
                Ok(EnteredKit { kit: kit.clone(), friends: friends() }),
                "the page as it is"
            );
            let words = kit.words().unwrap().join(" ");
            assert_eq!(EnteredKit::read(&words), Ok(EnteredKit { kit, friends: vec![] }));

            // The word is replaced only in its row, since the text above may contain it too.
            let worn_row = rows[0].replacen(rows[0].split_whitespace().nth(1).unwrap(), "zzzz", 1);
            let worn = page.replacen(rows[0], &worn_row, 1);
            assert!(matches!(EnteredKit::read(&worn), Err(KitError::Unknown(_))), "{worn}");

            assert!(page.lines().all(|line| line.chars().count() <= 80), "{page}");
            assert!(page.lines().count() <= 66, "{} lines", page.lines().count());
            assert!(page.contains("alice  alice.example:7474  192.0.2.7:7474"), "{page}");
        }

        let page = Kit::generate().unwrap().page(&home, "2026-11-26", &[]).unwrap();
        assert!(page.contains("No friend keeps a backup"), "{page}");
    }

    #[test]
    fn the_printed_qr_code_is_readable() {
        let kit = Kit(Zeroizing::new([0x5a; 32]));
        let text = kit.words().unwrap().join(" ");
        let shown = qr(&text).unwrap();
        let code = QrCode::with_error_correction_level(&text, EcLevel::L).unwrap();
        let width = code.width();

        let ink: Vec<Vec<bool>> = shown
            .lines()
            .flat_map(|line| {
                let half = |upper: bool| -> Vec<bool> {
                    line.chars()
                        .map(|c| match c {
                            '█' => true,
                            '▀' => upper,
                            '▄' => !upper,
                            _ => false,
                        })
                        .collect()
                };
                [half(true), half(false)]
            })
            .collect();

        // The code has a margin of four modules.
        for y in 0..width {
            for x in 0..width {
                assert_eq!(ink[y + 4][x + 4], code[(x, y)] == Color::Dark, "{x} {y}");
            }
        }
        assert!(ink[..4].iter().flatten().all(|is| !is));
        assert!(width <= 61, "{width}");
    }
}
