//! Lists the messages of one Maildir folder, with the flags and delivery times that their file names encode.

use jiff::Timestamp;
use std::path::{Path, PathBuf};
use std::{fs, io};
use thermidor_host::durable_file::read_if_there;

const LETTERS: [(char, &str); 6] = [
    ('D', "\\Draft"),
    ('F', "\\Flagged"),
    ('P', "$Forwarded"),
    ('R', "\\Answered"),
    ('S', "\\Seen"),
    ('T', "\\Deleted"),
];

pub struct MaildirMessage {
    pub path: PathBuf,
    pub flags: Vec<String>,
    /// The time at the start of its name.
    pub delivered: Option<Timestamp>,
}

pub fn is_maildir(path: &Path) -> bool {
    path.join("cur").is_dir() || (path.join("new").is_dir() && path.join("tmp").is_dir())
}

/// Lists the messages of a folder, the oldest first.
pub fn list(folder: &Path) -> io::Result<Vec<MaildirMessage>> {
    let keywords = keywords(folder)?;
    let mut messages = Vec::new();
    for part in ["cur", "new"].map(|part| folder.join(part)).into_iter().filter(|part| part.is_dir()) {
        for entry in fs::read_dir(part)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.starts_with('.') {
                continue;
            }
            messages.push(MaildirMessage {
                path: entry.path(),
                flags: flags_in_name(&name, &keywords),
                delivered: time_in_name(&name),
            });
        }
    }

    messages.sort_by(|a, b| (a.delivered, &a.path).cmp(&(b.delivered, &b.path)));
    Ok(messages)
}

fn flags_in_name(name: &str, keywords: &[(char, String)]) -> Vec<String> {
    // The flags follow `:2,`. The colon is not matched, because it is replaced on file systems that forbid it.
    let info = name.rsplit_once("2,").map(|(_, letters)| letters);
    let letters = info.filter(|letters| letters.chars().all(|c| c.is_ascii_alphabetic()));

    let flag = |letter: char| {
        let system = LETTERS.iter().find(|(known, _)| *known == letter).map(|(_, flag)| (*flag).to_owned());
        system.or_else(|| Some(keywords.iter().find(|(known, _)| *known == letter)?.1.clone()))
    };
    letters.unwrap_or_default().chars().filter_map(flag).collect()
}

fn time_in_name(name: &str) -> Option<Timestamp> {
    let seconds = name.split(['.', '_']).next().filter(|digits| (9..=10).contains(&digits.len()))?;
    Timestamp::from_second(seconds.parse().ok()?).ok()
}

/// Dovecot's keywords by their letters.
fn keywords(folder: &Path) -> io::Result<Vec<(char, String)>> {
    let bytes = read_if_there(&folder.join("dovecot-keywords"))?.unwrap_or_default();
    let keyword = |line: &str| {
        let (number, name) = line.split_once(' ')?;
        Some((('a'..='z').nth(number.parse().ok()?)?, name.to_owned()))
    };
    Ok(String::from_utf8_lossy(&bytes).lines().filter_map(keyword).collect())
}
