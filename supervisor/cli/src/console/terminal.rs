//! Text that fits the terminal: wrapped sentences, columns that are dropped before a cell breaks, and colour.

use std::io::{IsTerminal, stdout};
use thermidor_model::printable::printable;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Colour {
    Plain,
    Red,
    Green,
    Yellow,
    Dim,
}

/// The width and the colour support of standard output.
#[derive(Debug, Clone, Copy)]
pub struct Terminal {
    /// The width in columns. It is unlimited for a program, which wants each sentence on one line.
    pub width: usize,
    pub has_colour: bool,
}

/// A column of a table. In a narrow terminal, the last column with the highest `spare` is dropped first. A column whose
/// `spare` is 0 is never dropped.
pub struct Column {
    pub title: &'static str,
    pub spare: u8,
    pub cells: Vec<(String, Colour)>,
}

const INDENT: &str = "  ";

fn width_of(text: &str) -> usize {
    text.chars().count()
}

fn non_empty_variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

pub fn has_colour(stream: &impl IsTerminal) -> bool {
    stream.is_terminal()
        && non_empty_variable("NO_COLOR").is_none()
        && non_empty_variable("TERM").as_deref() != Some("dumb")
}

impl Terminal {
    pub fn of_output() -> Self {
        let size = rustix::termios::tcgetwinsize(stdout()).ok().map(|size| usize::from(size.ws_col));
        let width = size.or_else(|| non_empty_variable("COLUMNS")?.parse().ok()).filter(|width| *width > 0);
        Self { width: width.unwrap_or(usize::MAX), has_colour: has_colour(&stdout()) }
    }

    pub fn paint(self, text: &str, colour: Colour) -> String {
        let text = printable(text);
        let code = match colour {
            Colour::Plain => return text,
            _ if !self.has_colour || text.is_empty() => return text,
            Colour::Red => 31,
            Colour::Green => 32,
            Colour::Yellow => 33,
            Colour::Dim => 2,
        };
        format!("\x1b[{code}m{text}\x1b[0m")
    }

    /// Wraps paragraphs after a mark of one character. A command between backticks stays on one line if it fits.
    pub fn marked(self, mark: char, colour: Colour, paragraphs: &[String]) -> String {
        let room = self.width.saturating_sub(INDENT.len());
        let lines = paragraphs.iter().flat_map(|text| text.lines()).flat_map(|text| wrapped(text, room));
        let text = lines.collect::<Vec<_>>().join(&format!("\n{INDENT}"));
        format!("{} {}", self.paint(&mark.to_string(), colour), printable(&text))
    }

    /// Lays out a table that fits the width. Columns without any content are left out.
    pub fn table(self, mut columns: Vec<Column>) -> String {
        columns.retain(|column| column.cells.iter().any(|(text, _)| !text.is_empty()));
        let width = |column: &Column| {
            column.cells.iter().map(|(text, _)| width_of(text)).fold(column.title.len(), usize::max)
        };

        while columns.iter().map(|column| INDENT.len() + width(column)).sum::<usize>() > self.width {
            let spare = columns.iter().enumerate().filter(|(_, column)| column.spare > 0);
            let Some((at, _)) = spare.max_by_key(|(_, column)| column.spare) else { break };
            columns.remove(at);
        }

        let row = |cell: &dyn Fn(&Column) -> (String, Colour)| {
            let cells = columns.iter().map(|column| {
                let (text, colour) = cell(column);
                format!(
                    "{INDENT}{}{}",
                    self.paint(&text, colour),
                    " ".repeat(width(column) - width_of(&text))
                )
            });
            cells.collect::<String>().trim_end().to_owned()
        };

        let rows = (0..columns.first().map_or(0, |column| column.cells.len()))
            .map(|at| row(&|column| column.cells[at].clone()));
        let head = row(&|column| (column.title.to_owned(), Colour::Dim));
        std::iter::once(head).chain(rows).collect::<Vec<_>>().join("\n")
    }
}

fn wrapped(text: &str, width: usize) -> Vec<String> {
    let mut is_code = false;
    let chunks = text.split(|letter| {
        is_code ^= letter == '`';
        letter == ' ' && !is_code
    });

    let mut lines: Vec<String> = Vec::new();
    for word in
        chunks.flat_map(|chunk| chunk.splitn(if width_of(chunk) > width { usize::MAX } else { 1 }, ' '))
    {
        match lines.last_mut().filter(|line| width_of(line) + 1 + width_of(word) <= width) {
            Some(line) => line.extend([" ", word]),
            None => lines.push(word.to_owned()),
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_broken_only_if_no_line_can_hold_it() {
        let text = "If it is off, run `thermidor off cave` now";
        assert_eq!(wrapped(text, 24), ["If it is off, run", "`thermidor off cave` now"]);
        assert_eq!(wrapped(text, 14), ["If it is off,", "run `thermidor", "off cave` now"]);
        assert_eq!(wrapped(text, usize::MAX), [text]);
    }

    #[test]
    fn only_our_own_colours_reach_the_terminal() {
        let terminal = Terminal { width: 80, has_colour: true };
        assert_eq!(terminal.marked('!', Colour::Red, &["a\x1b[2J".into()]), "\x1b[31m!\x1b[0m a?[2J");
        let column = Column { title: "", spare: 0, cells: vec![("a\x1b[8m".into(), Colour::Plain)] };
        assert_eq!(terminal.table(vec![column]), "\n  a?[8m");
    }

    #[test]
    fn colour_does_not_move_a_column() {
        let table = |has_colour| {
            let column =
                |title, text: &str| Column { title, spare: 0, cells: vec![(text.into(), Colour::Red)] };
            Terminal { width: 80, has_colour }.table(vec![column("SERVICE", "mail"), column("STATE", "down")])
        };
        assert_eq!(table(false), "  SERVICE  STATE\n  mail     down");
        assert_eq!(
            ["\x1b[2m", "\x1b[31m", "\x1b[0m"].iter().fold(table(true), |text, code| text.replace(code, "")),
            table(false)
        );
    }
}
