//! `.env` files and those of `env_file:`, read as Compose reads them.

use super::interpolate::{
    EXPANDED_MAX_BYTES, TOO_LARGE, VariableError, escape_lone_dollars, expand, is_cut_hash,
};
use std::collections::BTreeMap;
use std::iter::Enumerate;
use std::str::Lines;

/// The longest value. Without a limit, lines that each double the one before would fill the memory.
const VALUE_MAX_BYTES: usize = 1 << 20;

const CUT_HASH: &str = "a piece of this hash would be taken for a variable: put it between single quotes";

#[derive(Debug, Default)]
pub(super) struct EnvFileContent {
    pub variables: BTreeMap<String, String>,
    /// Variables that values use, and that have no value or default.
    pub unset: Vec<String>,
    /// The values before variables and escapes are replaced.
    written: BTreeMap<String, String>,
    /// The error for the first password hash of which a part was taken for a variable.
    pub cut_hash: Option<EnvFileError>,
}

/// The variables of a file of answers; see [`parse_answers_file`].
#[derive(Debug)]
pub struct Answers {
    pub values: BTreeMap<String, String>,
    /// The values before variables and escapes are replaced.
    pub written: BTreeMap<String, String>,
}

#[derive(Debug, thiserror::Error)]
#[error("line {line}: {message}")]
pub struct EnvFileError {
    pub line: usize,
    pub message: String,
}

/// Reads a `.env` or `env_file`: `NAME=value` lines, `#` comments, quotes, `export`. Values may use variables from
/// `env` and from earlier lines; `env` wins, as in Compose. An error names the line.
pub fn parse_env_file(
    text: &str,
    env: &BTreeMap<String, String>,
) -> Result<BTreeMap<String, String>, EnvFileError> {
    Ok(parse_env_file_after(text, env, &BTreeMap::new())?.variables)
}

/// Reads a file of answers, which has the format of a `.env`. If an unset variable would leave only a part of a value,
/// the value stays as it is written, because it is probably a password with a `$`.
pub fn parse_answers_file(text: &str) -> Result<Answers, EnvFileError> {
    let content = read(text, &BTreeMap::new(), &BTreeMap::new(), true)?;
    Ok(Answers { values: content.variables, written: content.written })
}

/// Reads a file that follows others: `earlier` has their variables, which count like earlier lines.
pub(super) fn parse_env_file_after(
    text: &str,
    env: &BTreeMap<String, String>,
    earlier: &BTreeMap<String, String>,
) -> Result<EnvFileContent, EnvFileError> {
    read(text, env, earlier, false)
}

fn read(
    text: &str,
    env: &BTreeMap<String, String>,
    earlier: &BTreeMap<String, String>,
    keeps_cut_values: bool,
) -> Result<EnvFileContent, EnvFileError> {
    let mut content = EnvFileContent::default();
    let mut total_bytes = 0;
    let mut scope = earlier.clone();
    scope.extend(env.clone());

    let mut lines = text.trim_start_matches('\u{feff}').lines().enumerate();
    while let Some((number, line)) = lines.next() {
        let line = line.trim_start();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }

        let line_error = |message: &str| EnvFileError { line: number + 1, message: message.to_string() };
        let (name, written) = split_name_and_value(line).map_err(line_error)?;
        let Some(written) = written else {
            if let Some(value) = scope.get(name) {
                content.variables.insert(name.to_string(), value.clone());
            }
            continue;
        };

        let is_literal = written.starts_with('\'');
        let WrittenValue { literal, unescaped: raw } =
            read_value(written, is_literal, &mut lines).map_err(|e| line_error(&e.to_string()))?;

        let value = if is_literal {
            raw
        } else {
            let escaped = escape_lone_dollars(&raw);
            let expanded = expand(&escaped, &scope, 0).map_err(|failure| match failure {
                VariableError::Required { name, .. } => line_error(&format!("${{{name}}} must be set")),
                VariableError::TooLarge => line_error(TOO_LARGE),
                VariableError::Malformed(_) => {
                    line_error("a ${ begins no variable: write $$ for a dollar sign")
                }
            })?;

            let is_hash = is_cut_hash(&raw, &expanded);
            if is_hash {
                // Released versions accept a hash of which every part reads as a variable, so only apps refuse that.
                if escaped != raw {
                    return Err(line_error(CUT_HASH));
                }
                content.cut_hash.get_or_insert(line_error(CUT_HASH));
            }

            let stays_as_written =
                keeps_cut_values && !expanded.unset.is_empty() && (is_hash || !expanded.text.is_empty());
            content.unset.extend(expanded.unset);
            if stays_as_written { literal.clone() } else { expanded.text }
        };

        if value.len() > VALUE_MAX_BYTES {
            return Err(line_error("the value is longer than 1 MiB"));
        }
        total_bytes += value.len();
        if total_bytes > EXPANDED_MAX_BYTES {
            return Err(line_error(TOO_LARGE));
        }

        if !env.contains_key(name) {
            scope.insert(name.to_string(), value.clone());
        }
        content.variables.insert(name.to_string(), value);
        content.written.insert(name.to_string(), literal);
    }
    Ok(content)
}

/// A value without its quotes, before its variables are replaced.
struct WrittenValue {
    literal: String,
    /// The value with its escapes replaced. Between single quotes it equals `literal`.
    unescaped: String,
}

/// Why a quoted value can't be read.
#[derive(Debug, thiserror::Error)]
enum QuoteError {
    #[error("a {0} is not closed")]
    Unclosed(char),
    #[error(r"\0 is not supported: write the character, or \\ for a backslash")]
    NulEscape,
    #[error(r"text follows the closing {0}: write \{0} for one within the value")]
    TrailingText(char),
}

/// Reads the value that begins with `written`. A quoted value may go on in `next_lines`.
fn read_value(
    written: &str,
    is_literal: bool,
    next_lines: &mut Enumerate<Lines<'_>>,
) -> Result<WrittenValue, QuoteError> {
    let Some(quote @ ('\'' | '"')) = written.chars().next() else {
        let bare = written.split(" #").next().unwrap_or("").trim_end();
        return Ok(WrittenValue { literal: bare.to_string(), unescaped: bare.to_string() });
    };

    let inner = &written[1..];
    let literal = read_quoted(inner, quote, true, &mut next_lines.clone())?;
    let unescaped = read_quoted(inner, quote, is_literal, next_lines)?;
    Ok(WrittenValue { literal, unescaped })
}

/// Splits `NAME=value`, `NAME: value` and `NAME`.
fn split_name_and_value(line: &str) -> Result<(&str, Option<&str>), &'static str> {
    if line.starts_with("```") {
        return Err("leave out the ``` lines");
    }

    let line = line.strip_prefix("export").filter(|rest| rest.starts_with([' ', '\t'])).unwrap_or(line);
    let (name, value) = match line.split_once(['=', ':']) {
        Some((name, value)) => (name.trim(), Some(value.trim_start())),
        None => (line.trim(), None),
    };

    if name.is_empty() || !name.chars().all(|c| c.is_alphanumeric() || "_.-[]".contains(c)) {
        return Err("expected NAME=value, with a name of letters, digits, _, . and -");
    }
    Ok((name, value))
}

/// Reads a quoted value. It begins with `inner`, the rest of the line after the opening quote, and may go on in
/// `next_lines`. As in Compose, a backslash that begins no escape stays, and in a literal value only the quote can be
/// escaped.
fn read_quoted(
    inner: &str,
    quote: char,
    is_literal: bool,
    next_lines: &mut Enumerate<Lines<'_>>,
) -> Result<String, QuoteError> {
    let mut out = String::new();
    let mut chars = inner.chars();
    loop {
        match chars.next() {
            None => {
                chars = next_lines.next().ok_or(QuoteError::Unclosed(quote))?.1.chars();
                out.push('\n');
            }
            Some(c) if c == quote => break,
            Some('\\') => match chars.next() {
                None => out.push('\\'),
                Some(c) if c == quote => out.push(c),
                Some(c) if is_literal => out.extend(['\\', c]),
                Some('a') => out.push('\x07'),
                Some('b') => out.push('\x08'),
                Some('f') => out.push('\x0c'),
                Some('n') => out.push('\n'),
                Some('r') => out.push('\r'),
                Some('t') => out.push('\t'),
                Some('v') => out.push('\x0b'),
                Some('\\') => out.push('\\'),
                Some('$') => out.push_str("$$"),
                Some('0') => return Err(QuoteError::NulEscape),
                Some(c) => out.extend(['\\', c]),
            },
            Some(c) => out.push(c),
        }
    }

    let rest = chars.as_str().trim_start();
    if !rest.is_empty() && !rest.starts_with('#') {
        return Err(QuoteError::TrailingText(quote));
    }
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn env() -> BTreeMap<String, String> {
        [("A".to_string(), "1".to_string())].into()
    }

    #[test]
    fn every_form_of_a_line_is_read() {
        let text = "\u{feff}a.b-c=1\r\nA\nUNSET\nY: a=b\nK=\"one \ntwo\"\nP=pa$1word$\nH=$2a$10$1bc\n";
        let expected = [
            ("A", "1"),
            ("H", "$2a$10$1bc"),
            ("K", "one \ntwo"),
            ("P", "pa$1word$"),
            ("Y", "a=b"),
            ("a.b-c", "1"),
        ];
        let read = parse_env_file(text, &env()).unwrap();
        assert_eq!(read, expected.map(|(k, v)| (k.to_string(), v.to_string())).into());
    }

    #[test]
    fn env_files_read_quotes_comments_and_earlier_lines() {
        let text = "# c\nexport X=1\nY=\"a b $X\" \nZ='$X'\nW=v # note\nV=${A}\nE=\nD=\"\\$5\"\n";
        let read = parse_env_file(text, &env()).unwrap();
        let expected =
            [("D", "$5"), ("E", ""), ("V", "1"), ("W", "v"), ("X", "1"), ("Y", "a b 1"), ("Z", "$X")];
        assert_eq!(read, expected.map(|(k, v)| (k.to_string(), v.to_string())).into());

        for (bad, line) in
            [("X Y", "line 1"), ("A=1\n=2", "line 2"), ("X='a\nb", "line 1"), ("X=$2a$10$abc", "line 1")]
        {
            assert!(parse_env_file(bad, &env()).unwrap_err().to_string().starts_with(line), "{bad}");
        }
    }

    #[test]
    fn quoted_values_of_env_files_are_read_as_in_compose_or_refused() {
        let cases = [
            (r"'Let\'s go!'", "Let's go!"),
            (r"'a\tb\\' # note", r"a\tb\\"),
            (r#""{\"a\": 1}" # note"#, r#"{"a": 1}"#),
            (r#""\d+\.\'""#, r"\d+\.\'"),
            (r#""\a\b\f\n\r\t\v\\n""#, "\x07\x08\x0c\n\r\t\x0b\\n"),
        ];
        for (written, meant) in cases {
            assert_eq!(parse_env_file(&format!("P={written}"), &env()).unwrap()["P"], meant, "{written}");
        }

        let refused = [
            ("'Let's go!'", r"text follows the closing ': write \' for one"),
            (r#""a"b"#, "text follows the closing \""),
            (r"'a\'", "a ' is not closed"),
            (r#""\0123""#, r"\0 is not supported"),
        ];
        for (written, message) in refused {
            let error = parse_env_file(&format!("\nP={written}"), &env()).unwrap_err().to_string();
            assert!(error.starts_with(&format!("line 2: {message}")), "{written}: {error}");
        }
    }

    #[test]
    fn a_literal_value_loses_only_its_quotes() {
        let value = r"Sommer$Regen42$$${A}\n\$#";
        for quote in ["", "'", "\""] {
            let answers = parse_answers_file(&format!("A=1\nP={quote}{value}{quote}")).unwrap();
            assert_eq!(answers.written["P"], value);
        }

        let commented = parse_answers_file("P='a #b' # c\nQ=a #b").unwrap().written;
        assert_eq!(Vec::from_iter(commented.into_values()), ["a #b", "a"]);
    }
}
