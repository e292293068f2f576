//! Folders and flags from the labels of a Google Takeout, which names Gmail's own labels in the account's language.

use crate::folder_name::{self, ARCHIVE, INBOX};
use crate::message::{OldMessage, header};
use encodify::rfc2047::{decode_text, utf8_charset};
use std::cmp::Reverse;
use std::collections::HashMap;
use std::str::FromStr;
use thermidor_imap::response::printable;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LabelMeaning {
    Folder(&'static str),
    Unread,
    Starred,
    Nothing,
}

/// The columns of `LANGUAGES`.
const MEANINGS: [LabelMeaning; 9] = [
    LabelMeaning::Folder(INBOX),
    LabelMeaning::Nothing,
    LabelMeaning::Unread,
    LabelMeaning::Starred,
    LabelMeaning::Folder("Sent"),
    LabelMeaning::Folder("Drafts"),
    LabelMeaning::Folder("Trash"),
    LabelMeaning::Folder("Junk"),
    LabelMeaning::Nothing,
];
/// How many of the first columns of `LANGUAGES` are used to detect the export's language.
const TELLING_COLUMNS: usize = 2;
/// Gmail's labels in each language, in lower case, with `;` between columns and `|` between spellings. `*` stands for
/// any ending.
const LANGUAGES: [&str; 8] = [
    "inbox;archived|opened;unread;starred;sent;drafts;trash;spam;important|category *|imap_*",
    "boîte de réception;archivé|archivés|messages archivés|ouvert|ouverts;non lu|non lus;\
     favoris|suivis|messages suivis;envoyé;brouillon;corbeille;spam;catégorie*",
    "posteingang;archiviert|geöffnet;ungelesen;markiert;gesendet;entwurf;papierkorb;spam;wichtig|kategorie*",
    "recibidos;archivado|archivados|abierto|abiertos;no leído|no leídos;destacado|destacados;enviado;borrador;\
     papelera;spam;importante|categoría*",
    "posta in arrivo;archiviato|archiviati|aperto|aperti;da leggere|non letti;speciali;inviato|inviati;bozza;\
     cestino;spam;importante|importanti|categoria*",
    "caixa de entrada;arquivado|arquivados|arquivadas|aberto|abertos|abertas;não lido|não lida|não lidas;\
     com estrela;enviado;rascunho|rascunhos;lixeira|lixo;spam;importante|categoria*",
    "postvak in;gearchiveerd|geopend;ongelezen;met ster;verzonden;concept;prullenbak;spam;belangrijk|categorie*",
    "odebrane;zarchiwizowane|otwarte;nieprzeczytane;oznaczone gwiazdką;wysłane;wersje robocze;kosz;spam;\
     ważne|kategoria*",
];

/// The most labels that are named in a note.
const LISTED_MAX: usize = 30;

/// `LABEL=MEANING`: what a person says about one of Gmail's labels.
#[derive(Debug, Clone)]
pub struct LabelRule {
    label: String,
    meaning: LabelMeaning,
}

#[derive(Debug, thiserror::Error)]
pub enum LabelError {
    #[error(
        "write LABEL=MEANING, where MEANING is inbox, sent, drafts, trash, spam, unread, starred or ignore"
    )]
    Form,
    #[error("no message has the Gmail label `{0}`")]
    Unused(String),
}

impl FromStr for LabelRule {
    type Err = LabelError;

    fn from_str(text: &str) -> Result<Self, LabelError> {
        let (label, word) = text.rsplit_once('=').ok_or(LabelError::Form)?;
        let meaning = match word.trim() {
            "ignore" => LabelMeaning::Nothing,
            english => MEANINGS[column(LANGUAGES[0], english).ok_or(LabelError::Form)?],
        };
        Ok(Self { label: label.trim().to_owned(), meaning })
    }
}

impl LabelRule {
    fn covers(&self, label: &str) -> bool {
        matches_pattern(&self.label.to_lowercase(), &label.to_lowercase())
    }
}

/// The labels of a whole export.
#[derive(Debug)]
pub struct TakeoutLabels {
    /// How many messages have each label.
    counts: HashMap<String, u64>,
    /// The languages that the export's labels show. A word of another language is a person's own label.
    languages: Vec<&'static str>,
    rules: Vec<LabelRule>,
}

pub fn labels_of(message: &[u8]) -> Option<Vec<String>> {
    // Takeout encodes its words in UTF-8.
    header(message, "X-Gmail-Labels").map(|labels| split(&decode_text(labels.as_bytes(), utf8_charset)))
}

fn matches_pattern(name: &str, label: &str) -> bool {
    match name.strip_suffix('*') {
        Some(start) => label.starts_with(start),
        None => label == name,
    }
}

/// Returns the index in `MEANINGS` of a label, if this entry of `LANGUAGES` has it.
fn column(language: &str, label: &str) -> Option<usize> {
    let label = label.to_lowercase();
    language.split(';').position(|names| names.split('|').any(|name| matches_pattern(name, &label)))
}

impl TakeoutLabels {
    pub fn count(labels: impl Iterator<Item = String>, rules: Vec<LabelRule>) -> Self {
        let mut counts: HashMap<String, u64> = HashMap::new();
        for label in labels {
            *counts.entry(label).or_default() += 1;
        }

        let mut languages = LANGUAGES.to_vec();
        languages.retain(|language| {
            counts.keys().filter_map(|label| column(language, label)).any(|at| at < TELLING_COLUMNS)
        });
        Self { counts, languages, rules }
    }

    pub fn knows_language(&self) -> bool {
        !self.languages.is_empty()
    }

    pub fn check_rules(&self) -> Result<(), LabelError> {
        match self.rules.iter().find(|rule| !self.counts.keys().any(|label| rule.covers(label))) {
            Some(rule) => Err(LabelError::Unused(rule.label.clone())),
            None => Ok(()),
        }
    }

    /// Names the labels that are taken for a person's own. The most frequent come first, as Gmail's are among those.
    pub fn about_own(&self) -> Option<String> {
        let mut own: Vec<_> =
            self.counts.iter().map(|(label, count)| (Reverse(*count), label.as_str())).collect();
        own.retain(|(_, label)| self.meaning(label).is_none());
        if own.is_empty() {
            return None;
        }
        own.sort_unstable();

        let mut listed: Vec<_> = own
            .iter()
            .take(LISTED_MAX)
            .map(|(count, label)| format!("`{}` ({})", printable(label), count.0))
            .collect();
        if own.len() > LISTED_MAX {
            listed.push(format!("and {} more", own.len() - LISTED_MAX));
        }
        let list = listed.join(", ");
        Some(format!("these labels are treated as your own, and become folders and keywords: {list}"))
    }

    /// What one of Gmail's labels means, or `None` for a person's own label.
    fn meaning(&self, label: &str) -> Option<LabelMeaning> {
        if let Some(rule) = self.rules.iter().find(|rule| rule.covers(label)) {
            return Some(rule.meaning);
        }
        let languages: &[&str] = if self.knows_language() { &self.languages } else { &LANGUAGES };
        // Some labels are English in every export.
        let at = languages.iter().copied().chain([LANGUAGES[0]]).find_map(|language| column(language, label));
        at.map(|at| MEANINGS[at]).or_else(|| folder_name::special(label).map(LabelMeaning::Folder))
    }

    /// Gives a message its flags and one folder: a special one, or else that of the rarest label, so that an unknown
    /// word for "archived" doesn't swallow a person's folders. A person's labels also become keywords.
    pub fn place(&self, mut message: OldMessage, labels: Vec<String>) -> OldMessage {
        let mut special = Vec::new();
        let mut own = Vec::<String>::new();
        let mut is_read = true;
        for label in labels {
            match self.meaning(&label) {
                Some(LabelMeaning::Folder(folder)) => special.push(folder),
                Some(LabelMeaning::Unread) => is_read = false,
                Some(LabelMeaning::Starred) => message.flags.push("\\Flagged".into()),
                Some(LabelMeaning::Nothing) => {}
                None => own.push(label),
            }
        }

        let first =
            ["Trash", "Junk", "Drafts", INBOX, "Sent"].into_iter().find(|name| special.contains(name));
        // Of equally rare labels the last is taken, because Gmail lists its own first.
        let rarest = own.iter().rev().min_by_key(|label| self.counts.get(label.as_str()).copied());
        message.folder = match (first, rarest) {
            (Some(folder), _) => folder.into(),
            (None, Some(label)) => folder_name::from_path(&Vec::from_iter(label.split('/'))),
            (None, None) => ARCHIVE.into(),
        };

        if is_read {
            message.flags.push("\\Seen".to_owned());
        }
        if first == Some("Drafts") {
            message.flags.push("\\Draft".to_owned());
        }
        let keywords = own.iter().map(|label| label.replace(|c: char| c.is_ascii_control(), "_"));
        message.flags.extend(keywords.map(|keyword| folder_name::encode(&keyword)));
        message
    }
}

/// Splits a list of labels at the commas that are not between quotes.
fn split(labels: &str) -> Vec<String> {
    let mut is_quoted = false;
    let parts = labels.split(|c: char| {
        is_quoted ^= c == '"';
        c == ',' && !is_quoted
    });
    parts.map(|part| part.trim().trim_matches('"').to_owned()).filter(|part| !part.is_empty()).collect()
}
