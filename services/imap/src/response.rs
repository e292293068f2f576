//! The values in an IMAP server's responses.

/// The deepest nesting of lists that is accepted. The responses to our commands are nested less deeply.
const DEPTH_MAX: usize = 16;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ImapValue {
    Atom(String),
    /// A quoted string or a literal.
    Text(Vec<u8>),
    List(Vec<ImapValue>),
}

/// One response. Of each literal, `text` has only the `{LENGTH}`.
#[derive(Debug, Default)]
pub struct ImapResponse {
    pub text: Vec<u8>,
    pub literals: Vec<Vec<u8>>,
}

impl ImapValue {
    pub fn is(&self, word: &str) -> bool {
        matches!(self, Self::Atom(atom) if atom.eq_ignore_ascii_case(word))
    }

    pub fn text(&self) -> String {
        match self {
            Self::Atom(atom) => atom.clone(),
            Self::Text(bytes) => String::from_utf8_lossy(bytes).into_owned(),
            Self::List(_) => String::new(),
        }
    }

    pub fn items(&self) -> &[Self] {
        match self {
            Self::List(items) => items,
            _ => &[],
        }
    }

    /// The value after a name, in a list of names and values.
    pub fn field(&self, name: &str) -> Option<&Self> {
        let (pairs, _) = self.items().as_chunks();
        pairs.iter().find(|[key, _]| key.is(name)).map(|[_, value]| value)
    }

    pub fn number(&self, name: &str) -> Option<u32> {
        self.field(name)?.text().parse().ok()
    }
}

impl ImapResponse {
    /// The number in a response code such as `[UIDVALIDITY 7]`.
    pub fn code(&self, name: &str) -> Option<u32> {
        let text = String::from_utf8_lossy(&self.text).to_ascii_uppercase();
        text.split_once(&format!("[{name} "))?.1.split_once(']')?.0.trim().parse().ok()
    }

    /// The number in `* 7 EXISTS`.
    pub fn exists(&self) -> Option<u32> {
        let text = String::from_utf8_lossy(&self.text).to_ascii_uppercase();
        text.strip_circumfix('*', "EXISTS")?.trim().parse().ok()
    }

    /// Parses the values after the `*`, each of which uses up one unit of `budget`. Returns `None` if quotes or
    /// brackets don't match, or if the budget runs out.
    pub fn values(self, budget: &mut usize) -> Option<Vec<ImapValue>> {
        let mut literals = self.literals.into_iter();
        let mut bytes = self.text.into_iter().skip(1).peekable();
        let mut outer = Vec::new();
        let mut values = Vec::new();

        while let Some(byte) = bytes.next() {
            *budget = budget.checked_sub(usize::from(!matches!(byte, b' ' | b')')))?;
            match byte {
                b' ' => {}
                b'(' if outer.len() == DEPTH_MAX => return None,
                b'(' => outer.push(std::mem::take(&mut values)),
                b')' => {
                    let inner = std::mem::replace(&mut values, outer.pop()?);
                    values.push(ImapValue::List(inner));
                }
                b'"' => {
                    let mut text = Vec::new();
                    loop {
                        match bytes.next()? {
                            b'"' => break,
                            b'\\' => text.push(bytes.next()?),
                            other => text.push(other),
                        }
                    }
                    values.push(ImapValue::Text(text));
                }
                b'{' => {
                    bytes.find(|byte| *byte == b'}')?;
                    values.push(ImapValue::Text(literals.next()?));
                }
                first => {
                    let mut atom = vec![first];
                    atom.extend(std::iter::from_fn(|| bytes.next_if(|byte| !b" ()".contains(byte))));
                    values.push(ImapValue::Atom(String::from_utf8_lossy(&atom).into_owned()));
                }
            }
        }
        outer.is_empty().then_some(values)
    }
}

/// The length of the literal that follows a line, if the line announces one.
pub fn announced_literal(line: &[u8]) -> Option<usize> {
    let line = line.strip_suffix(b"}")?;
    let begin = line.iter().rposition(|byte| *byte == b'{')?;
    std::str::from_utf8(&line[begin + 1..]).ok()?.parse().ok()
}

/// Text from elsewhere as one short line that is safe on a terminal.
pub fn printable(text: &str) -> String {
    text.trim().chars().map(|c| if c.is_control() { ' ' } else { c }).take(200).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(text: &str, literals: &[&str]) -> Option<Vec<ImapValue>> {
        let literals = literals.iter().map(|text| text.as_bytes().to_vec()).collect();
        ImapResponse { text: text.into(), literals }.values(&mut 1000)
    }

    #[test]
    fn fields_are_found_before_and_after_a_literal() {
        let line = r#"* 3 FETCH (FLAGS (\Seen $Work) BODY[] {3} uid 7 X "a \"{1}")"#;
        let fields = values(line, &[") x"]).unwrap().pop().unwrap();
        assert_eq!(fields.number("UID"), Some(7));
        assert_eq!(fields.field("BODY[]").unwrap().text(), ") x");
        assert_eq!(fields.field("FLAGS").unwrap().items().len(), 2);
        assert_eq!(fields.field("X").unwrap().text(), "a \"{1}");
        assert_eq!(announced_literal(b"* 3 FETCH (BODY[] {31}"), Some(31));
    }

    #[test]
    fn what_does_not_match_has_no_values() {
        let deep = format!("* {}{}", "(".repeat(99), ")".repeat(99));
        for line in ["* (a", "* a)", "* \"a", "* {3}", deep.as_str()] {
            assert_eq!(values(line, &[]), None, "{line}");
        }
    }
}
