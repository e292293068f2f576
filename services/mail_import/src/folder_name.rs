//! Translates the folder names of another server or an export into names for the home's own server. These have `/`
//! between their levels.

use thermidor_imap::ListedFolder;
use thermidor_model::restore_part::escape_level;

pub use thermidor_model::restore_part::{decode, encode};

pub const INBOX: &str = "INBOX";
pub const ARCHIVE: &str = "Archive";
/// The longest name, in bytes as it is stored. A folder is a directory, and has its whole path as its name.
const NAME_MAX: usize = 240;

/// For each special folder: our name, its IMAP special-use attribute, and the names in lower case by which it is
/// recognised where that attribute is missing.
const SPECIAL: [(&str, &str, &str); 6] = [
    (INBOX, "\\inbox", "inbox|boîte de réception|posteingang|recibidos|posta in arrivo|postvak in"),
    (
        "Sent",
        "\\sent",
        "sent|sent items|sent messages|sent mail|envoyés|éléments envoyés|messages envoyés|gesendet|\
         gesendete elemente|gesendete objekte|enviados|posta inviata|verzonden",
    ),
    ("Drafts", "\\drafts", "drafts|draft|brouillons|entwürfe|borradores|bozze|concepten"),
    (
        "Trash",
        "\\trash",
        "trash|bin|deleted items|deleted messages|corbeille|éléments supprimés|papierkorb|gelöschte elemente|\
         papelera|cestino|prullenbak",
    ),
    (
        "Junk",
        "\\junk",
        "junk|spam|junk e-mail|junk email|bulk mail|indésirables|courrier indésirable|spamverdacht",
    ),
    (ARCHIVE, "\\archive", "archive|all mail|tous les messages|alle nachrichten"),
];

/// Our folder for one of this name, if it is a special one.
pub fn special(name: &str) -> Option<&'static str> {
    let name = name.to_lowercase();
    SPECIAL.iter().find(|(_, _, names)| names.split('|').any(|known| known == name)).map(|(ours, ..)| *ours)
}

/// Whether this is the folder below which Gmail shows its own.
pub fn is_gmail_parent(name: &str) -> bool {
    ["[Gmail]", "[Google Mail]"].contains(&name)
}

/// The name here for a path of plain names.
pub fn from_path<S: AsRef<str>>(path: &[S]) -> String {
    let parts = path.iter().map(|part| part.as_ref().trim());
    let parts = parts.filter(|part| !part.is_empty() && !is_gmail_parent(part));
    let sanitize = |c: char| if c.is_control() || "/*%".contains(c) { '_' } else { c };
    let mut parts: Vec<String> = parts.map(|part| part.chars().map(sanitize).collect()).collect();

    let Some(first) = parts.first_mut() else { return INBOX.into() };
    if let Some(ours) = special(first) {
        *first = ours.into();
    } else if first.starts_with('~') {
        first.replace_range(..1, "_");
    }

    // Each character takes at least a byte, and the loop would take hours to shorten a huge name.
    let mut name: String = parts.join("/").chars().take(NAME_MAX).collect();
    while stored_length(&name) > NAME_MAX || name.ends_with('/') {
        name.pop();
    }
    encode(&name)
}

fn stored_length(name: &str) -> usize {
    encode(&Vec::from_iter(name.split('/').map(escape_level)).join(".")).len()
}

/// The name at a server without `dots_in_folders`, which has dots between the levels.
pub fn dotted(name: &str) -> String {
    name.replace('.', "_").replace('/', ".")
}

/// Whether a folder only shows messages that are in others too.
pub fn is_view(folder: &ListedFolder) -> bool {
    ["\\all", "\\flagged", "\\important"].iter().any(|attribute| folder.has(attribute))
}

/// The name here for a folder of an IMAP server whose folders begin with `prefix`.
pub fn from_listed(folder: &ListedFolder, prefix: &str) -> String {
    if is_view(folder) {
        return ARCHIVE.into();
    }
    if let Some((ours, ..)) = SPECIAL.iter().find(|(_, special_use, _)| folder.has(special_use)) {
        return (*ours).into();
    }

    let name = folder.name.strip_prefix(prefix).unwrap_or(&folder.name);
    let path: Vec<String> = name.split(|c: char| Some(c) == folder.separator).map(decode).collect();
    from_path(&path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folders_of_other_servers_get_names_that_ours_takes() {
        for (name, separator, attribute, prefix, here) in [
            ("INBOX", '.', "", "INBOX.", "INBOX"),
            ("INBOX.Work.2020", '.', "", "INBOX.", "Work/2020"),
            ("Inbox/example.org", '/', "", "", "INBOX/example.org"),
            ("a/b.c", '.', "", "", "a_b/c"),
            ("&AMk-l&AOk-ments envoy&AOk-s/2019", '/', "", "", "Sent/2019"),
            ("[Gmail]/Wys&AUI-ane", '/', "\\sent", "", "Sent"),
            ("[Gmail]/Wszystkie", '/', "\\all", "", "Archive"),
            ("~peter/&U,BTFw-/R&-D", '/', "", "", "_peter/&U,BTFw-/R&-D"),
            ("Été & co", '/', "", "", "&AMk-t&AOk- &- co"),
        ] {
            let folder = ListedFolder {
                name: name.into(),
                separator: Some(separator),
                attributes: vec![attribute.into()],
            };
            assert_eq!(from_listed(&folder, prefix), here);
        }

        assert!(from_path(&["é".repeat(300)]).len() <= NAME_MAX);
        assert_eq!(from_path(&["a.".repeat(100)]), "a.".repeat(60));
        assert_eq!(from_path(&["a".repeat(1 << 20)]), "a".repeat(NAME_MAX));
        assert_eq!(dotted("INBOX/example.org"), "INBOX.example_org");
    }
}
