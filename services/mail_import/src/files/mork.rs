//! Reads Mork, the format of Thunderbird's `.msf` files: dictionaries, tables and rows, then a log of changes to them.

use std::collections::{BTreeSet, HashMap};
use std::io;

const MAGIC: &[u8] = b"// <!-- <mdb:mork:z v=\"1.4\"/> -->";
/// The mark before and after each transaction. It occurs in no value, because `$` is escaped there.
const GROUP_MARK: &[u8] = b"@$$";

/// The scope and number of a row or a table.
type MorkId<'a> = (&'a [u8], u64);

#[derive(Default)]
pub struct MorkStore<'a> {
    rest: &'a [u8],
    wanted: &'a [&'a str],
    /// The names of columns and scopes.
    names: HashMap<u64, &'a [u8]>,
    values: HashMap<u64, &'a [u8]>,
    rows: HashMap<MorkId<'a>, MorkRow<'a>>,
    tables: HashMap<MorkId<'a>, BTreeSet<MorkId<'a>>>,
}

/// Columns with their escaped values.
#[derive(Default)]
pub struct MorkRow<'a>(Vec<(&'a [u8], &'a [u8])>);

impl MorkRow<'_> {
    /// The text in a column, which is empty if the row has no such column.
    pub fn text(&self, column: &str) -> String {
        let cell = self.0.iter().find(|(name, _)| *name == column.as_bytes());
        cell.map(|(_, value)| unescaped(value)).unwrap_or_default()
    }

    pub fn number(&self, column: &str) -> Option<u64> {
        hex(self.text(column).as_bytes())
    }
}

fn hex(digits: &[u8]) -> Option<u64> {
    u64::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
}

fn unescaped(mut value: &[u8]) -> String {
    let mut bytes = Vec::new();
    loop {
        value = match value {
            [] => return String::from_utf8_lossy(&bytes).into_owned(),
            [b'\\', b'\r', b'\n', rest @ ..] | [b'\\', b'\r' | b'\n', rest @ ..] => rest,
            [b'$', high, low, rest @ ..] => {
                bytes.extend(hex(&[*high, *low]).map(|byte| byte as u8));
                rest
            }
            [b'\\', byte, rest @ ..] | [byte, rest @ ..] => {
                bytes.push(*byte);
                rest
            }
        };
    }
}

impl<'a> MorkStore<'a> {
    /// Parses a file, and keeps only the `wanted` columns.
    pub fn read(text: &'a [u8], wanted: &'a [&'a str]) -> io::Result<Self> {
        let rest = text.strip_prefix(MAGIC).ok_or_else(|| io::Error::other("its format is unknown"))?;
        let mut store = Self { rest, wanted, ..Self::default() };
        while store.peek().is_some() {
            if store.item().is_none() {
                let at = text.len() - store.rest.len();
                return Err(io::Error::other(format!("it is damaged near byte {at}")));
            }
        }
        Ok(store)
    }

    /// The rows of the table with the number 1 in a scope.
    pub fn first_table(&self, scope: &'a str) -> Vec<&MorkRow<'a>> {
        let members = self.tables.get(&(scope.as_bytes(), 1));
        members.into_iter().flatten().filter_map(|id| self.rows.get(id)).collect()
    }

    fn take_while(&mut self, goes_on: impl FnMut(&&u8) -> bool) -> &'a [u8] {
        let (taken, rest) = self.rest.split_at(self.rest.iter().take_while(goes_on).count());
        self.rest = rest;
        taken
    }

    /// The next byte after spaces and comments.
    fn peek(&mut self) -> Option<u8> {
        loop {
            self.rest = self.rest.trim_ascii_start();
            if !self.rest.starts_with(b"//") {
                return self.rest.first().copied();
            }
            self.take_while(|byte| !b"\r\n".contains(byte));
        }
    }

    /// Consumes the next byte if it is `sign`, and returns whether it was.
    fn eat(&mut self, sign: u8) -> bool {
        let is_next = self.peek() == Some(sign);
        self.rest = &self.rest[usize::from(is_next)..];
        is_next
    }

    fn expect_byte(&mut self, sign: u8) -> Option<()> {
        self.eat(sign).then_some(())
    }

    fn number(&mut self) -> Option<u64> {
        self.peek()?;
        hex(self.take_while(|byte| byte.is_ascii_hexdigit()))
    }

    fn name(&mut self) -> Option<&'a [u8]> {
        if self.eat(b'^') {
            let number = self.number()?;
            return self.names.get(&number).copied();
        }
        Some(self.take_while(|byte| byte.is_ascii_alphanumeric() || b"_:-".contains(byte)))
    }

    fn id(&mut self, scope: &'a [u8]) -> Option<MorkId<'a>> {
        let number = self.number()?;
        Some((if self.eat(b':') { self.name()? } else { scope }, number))
    }

    /// Reads the rest of a cell, and returns it without its closing bracket.
    fn literal(&mut self) -> Option<&'a [u8]> {
        let mut is_escaped = false;
        let value = self.take_while(|byte| {
            let goes_on = is_escaped || **byte != b')';
            is_escaped = !is_escaped && **byte == b'\\';
            goes_on
        });
        self.expect_byte(b')')?;
        Some(value)
    }

    /// Skips the description of a dictionary, table or row, and returns whether it says that names follow.
    fn description(&mut self, open: u8, close: u8) -> Option<bool> {
        let mut has_names = false;
        if self.eat(open) {
            while !self.eat(close) {
                if self.eat(b'(') {
                    has_names |= self.literal()? == b"a=c";
                } else {
                    self.rest = self.rest.get(1..)?;
                }
            }
        }
        Some(has_names)
    }

    fn item(&mut self) -> Option<()> {
        match self.peek()? {
            b'<' => self.dictionary(),
            b'{' => self.table(),
            b'[' => self.row(b"").map(drop),
            _ => self.group_mark(),
        }
    }

    /// Reads the mark of a transaction. A transaction that was aborted or never finished is skipped.
    fn group_mark(&mut self) -> Option<()> {
        self.rest = self.rest.strip_prefix(GROUP_MARK)?;
        let begins = self.take_while(|byte| **byte != b'@').starts_with(b"{");
        self.eat(b'@');

        if begins {
            let next = self.rest.windows(GROUP_MARK.len()).position(|bytes| bytes == GROUP_MARK);
            let end = &self.rest[next.unwrap_or(self.rest.len())..];
            if !matches!(end, [_, _, _, b'}', digit, ..] if digit.is_ascii_hexdigit()) {
                self.rest = end;
            }
        }
        Some(())
    }

    fn dictionary(&mut self) -> Option<()> {
        self.expect_byte(b'<')?;
        let has_names = self.description(b'<', b'>')?;
        while self.eat(b'(') {
            let number = self.number()?;
            self.expect_byte(b'=')?;
            let value = self.literal()?;
            let dictionary = if has_names { &mut self.names } else { &mut self.values };
            dictionary.insert(number, value);
        }
        self.expect_byte(b'>')
    }

    fn table(&mut self) -> Option<()> {
        self.expect_byte(b'{')?;
        let starts_anew = self.eat(b'-');
        let id = self.id(b"")?;
        let known = self.tables.remove(&id);
        let mut members = if starts_anew { BTreeSet::new() } else { known.unwrap_or_default() };
        self.description(b'{', b'}')?;

        while !self.eat(b'}') {
            let is_removed = self.eat(b'-');
            let row = if self.peek()? == b'[' { self.row(id.0)? } else { self.id(id.0)? };
            // `!` gives the row a new position in the table, which is ignored.
            if self.eat(b'!') {
                self.number()?;
            }
            if is_removed {
                members.remove(&row);
            } else {
                members.insert(row);
            }
        }

        self.tables.insert(id, members);
        Some(())
    }

    fn row(&mut self, scope: &'a [u8]) -> Option<MorkId<'a>> {
        self.expect_byte(b'[')?;
        let starts_anew = self.eat(b'-');
        let id = self.id(scope)?;
        let known = self.rows.remove(&id);
        let mut row = if starts_anew { MorkRow::default() } else { known.unwrap_or_default() };
        self.description(b'[', b']')?;

        while !self.eat(b']') {
            let is_removed = self.eat(b'-');
            let (column, value) = self.cell()?;
            row.0.retain(|(name, _)| *name != column);
            if !is_removed && self.wanted.iter().any(|name| name.as_bytes() == column) {
                row.0.push((column, value));
            }
        }

        self.rows.insert(id, row);
        Some(id)
    }

    fn cell(&mut self) -> Option<(&'a [u8], &'a [u8])> {
        self.expect_byte(b'(')?;
        let column = self.name()?;
        if !self.eat(b'^') {
            self.eat(b'=');
            return Some((column, self.literal()?));
        }

        let (scope, number) = self.id(b"")?;
        self.expect_byte(b')')?;
        let dictionary = if scope == b"c" { &self.names } else { &self.values };
        Some((column, dictionary.get(&number).copied()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const INBOX: &str = include_str!("thunderbird/INBOX.msf");

    fn messages(text: &str) -> io::Result<Vec<String>> {
        let store = MorkStore::read(text.as_bytes(), &["subject", "flags"])?;
        let rows = store.first_table("ns:msg:db:row:scope:msgs:all");
        Ok(rows
            .iter()
            .map(|row| format!("{:x} {}", row.number("flags").unwrap(), row.text("subject")))
            .collect())
    }

    #[test]
    fn only_committed_changes_count() {
        let wanted = ["81 read", "80 unread", "87 read flagged answered", "81 later read in webmail"];
        for end in ["", "@$${B{@{-1:^80 }", "@$${B{@{-1:^80 }@$$}~~}@", "@$${B{@{1:^80 2 ! 0}@$$}B}@"] {
            assert_eq!(messages(&format!("{INBOX}{end}")).unwrap(), wanted, "{end}");
        }
        assert_eq!(messages(&INBOX.replace('\n', "\r\n")).unwrap(), wanted);
        let escaped = format!("{INBOX}{{-1:^80 [2(^81=$C3$A9 (a\\) //\\\r\n\\$\\\\)]}}");
        assert_eq!(messages(&escaped).unwrap(), ["80 é (a) //$\\"]);
    }

    #[test]
    fn a_file_that_ends_inside_its_table_is_refused() {
        let table = INBOX.find("{1:^80").unwrap() + 1..INBOX.find("}\n{2:^80").unwrap();
        for end in (0..INBOX.len()).step_by(7) {
            assert!(messages(&INBOX[..end]).is_err() || !table.contains(&end), "{end}");
        }
    }
}
