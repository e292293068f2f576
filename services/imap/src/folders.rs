//! The commands that list an account's folders, and say what is in one.

use super::response::{ImapResponse, ImapValue};
use super::session::{CommandOutput, ImapError, ImapSession, quoted};

#[derive(Debug, Clone)]
pub struct ListedFolder {
    /// The name as the server spells it.
    pub name: String,
    pub separator: Option<char>,
    /// The attributes, in lower case.
    pub attributes: Vec<String>,
}

/// What STATUS reports of a folder.
pub struct FolderExtent {
    pub uid_validity: u32,
    pub last_uid: u32,
    pub messages: u32,
}

/// What EXAMINE reports of a folder.
pub struct OpenedFolder {
    pub uid_validity: u32,
    pub messages: u32,
}

impl ListedFolder {
    pub fn has(&self, attribute: &str) -> bool {
        self.attributes.iter().any(|own| own == attribute)
    }
}

impl ImapSession {
    /// The folders that can be opened.
    pub async fn folders(&mut self) -> Result<Vec<ListedFolder>, ImapError> {
        selectable(self.run_command("LIST \"\" \"*\"").await?)
    }

    /// What the names of the person's own folders begin with, such as `INBOX.`.
    pub async fn folder_prefix(&mut self) -> Result<String, ImapError> {
        if !self.has_capability("NAMESPACE") {
            return Ok(String::new());
        }
        let kinds = self.run_command("NAMESPACE").await?.all("NAMESPACE")?.concat();
        let prefix = kinds.first().and_then(|personal| personal.items().first()?.items().first());
        Ok(prefix.map(ImapValue::text).unwrap_or_default())
    }

    pub async fn status(&mut self, folder: &str) -> Result<FolderExtent, ImapError> {
        let answer =
            self.run_command(&format!("STATUS {} (MESSAGES UIDNEXT UIDVALIDITY)", quoted(folder))).await?;
        let status = answer.all("STATUS")?.concat().pop().and_then(|fields| {
            Some(FolderExtent {
                uid_validity: fields.number("UIDVALIDITY")?,
                last_uid: fields.number("UIDNEXT")?.saturating_sub(1),
                messages: fields.number("MESSAGES")?,
            })
        });
        status.ok_or_else(|| ImapError::Refused("the server does not say what is in it".into()))
    }

    /// Opens a folder for reading.
    pub async fn examine(&mut self, folder: &str) -> Result<OpenedFolder, ImapError> {
        let answer = self.run_command(&format!("EXAMINE {}", quoted(folder))).await?;
        let validity = answer.responses.iter().find_map(|response| response.code("UIDVALIDITY"));
        match (validity, answer.responses.iter().rev().find_map(ImapResponse::exists)) {
            (Some(uid_validity), Some(messages)) => Ok(OpenedFolder { uid_validity, messages }),
            _ => Err(ImapError::Refused("the server gives it no UIDVALIDITY, or no size".into())),
        }
    }
}

/// The folders in a response to LIST that can be opened.
fn selectable(answer: CommandOutput) -> Result<Vec<ListedFolder>, ImapError> {
    let mut folders = Vec::new();
    for values in answer.all("LIST")? {
        let [attributes, separator, name, ..] = values.as_slice() else {
            return Err(ImapError::Broken("a line in the list of folders has no name".into()));
        };
        let delimiter = if separator.is("NIL") { None } else { separator.text().chars().next() };
        folders.push(ListedFolder {
            name: name.text(),
            separator: delimiter,
            attributes: attributes.items().iter().map(|a| a.text().to_ascii_lowercase()).collect(),
        });
    }

    folders.retain(|folder| !folder.has("\\noselect") && !folder.has("\\nonexistent"));
    Ok(folders)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(line: &str) -> ImapResponse {
        let literals = if line.ends_with("{5}") { vec![b"a\"b)c".to_vec()] } else { Vec::new() };
        ImapResponse { text: line.into(), literals }
    }

    fn names(lines: &[&str]) -> Result<Vec<String>, ImapError> {
        let answer =
            CommandOutput { responses: lines.iter().copied().map(response).collect(), done: "OK".into() };
        Ok(selectable(answer)?.into_iter().map(|folder| folder.name).collect())
    }

    #[test]
    fn all_selectable_folders_are_found_in_every_notation() {
        let found = names(&[
            "* LIST (\\HasNoChildren \\Sent) \".\" Sent",
            "* LIST (\\HasNoChildren) \".\" \"Aunt \\\"M\\\" & co\"",
            "* LIST (\\NonExistent \\HasChildren) \".\" Parent",
            "* LIST (\\Noselect) \".\" Shut",
            "* LIST (\\HasNoChildren) NIL {5}",
            "* LIST () \".\" INBOX",
            "* OK still here",
        ]);
        assert_eq!(found.unwrap(), ["Sent", "Aunt \"M\" & co", "a\"b)c", "INBOX"]);

        for strange in ["* LIST (\\X", "* LIST () INBOX", "* LIST () \".\" \"half", "* LIST () \".\" {9}"] {
            assert!(names(&[strange]).is_err(), "{strange}");
        }
    }

    #[test]
    fn only_the_exists_line_gives_the_number_of_messages() {
        assert_eq!(response("* 57 EXISTS").exists(), Some(57));
        for other in ["* 3 RECENT", "* OK [UIDNEXT 58] EXISTS", "* OK 5 EXISTS", "* many EXISTS"] {
            assert_eq!(response(other).exists(), None, "{other}");
        }
    }

    #[test]
    fn a_name_is_quoted_so_that_it_stays_one_argument() {
        assert_eq!(quoted("a\"b\\c\r\nx LOGOUT"), "\"a\\\"b\\\\cx LOGOUT\"");
    }
}
