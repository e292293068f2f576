//! Errors and warnings about a `home.yaml` and the files of its apps, with their positions, and how they are shown.

use miette::{Diagnostic, GraphicalReportHandler, GraphicalTheme, LabeledSpan, NamedSource, SourceCode};
use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use thermidor_model::printable::printable;

/// A position in the text of a `home.yaml`, or of a file that it leads to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// The index of the file. home.yaml is 0, and the other files are counted as they are read.
    pub file: usize,
    /// The line, counted from 1.
    pub line: usize,
    /// The column in characters, counted from 1.
    pub column: usize,
    /// The number of bytes that precede the position in its file.
    pub offset: usize,
    /// The length in bytes, within one line.
    pub len: usize,
}

impl Place {
    /// The first character of the file.
    pub const START: Place = Place { file: 0, line: 1, column: 1, offset: 0, len: 0 };

    /// Creates a position in `text`. Line and column are counted from 1, and give the offset if that is `None`.
    pub(super) fn in_file(
        file: usize,
        text: &str,
        (line, column): (usize, usize),
        offset: Option<usize>,
        len: usize,
    ) -> Self {
        let offset = offset.unwrap_or_else(|| offset_of(line, column, text));
        Self { file, line, column, offset, len }.within(text)
    }

    /// The same position, limited to the text and to its first line.
    fn within(self, text: &str) -> Self {
        let offset = text.floor_char_boundary(self.offset);
        let len = text[offset..].bytes().take(self.len).take_while(|byte| *byte != b'\n').count();
        let len = text[offset..text.floor_char_boundary(offset + len)].trim_end().len();
        Self { offset, len, ..self }
    }
}

/// The byte offset of a column of a line, both counted from 1.
fn offset_of(line: usize, column: usize, text: &str) -> usize {
    let before: usize = text.split_inclusive('\n').take(line - 1).map(str::len).sum();
    let rest = &text[before..];
    before + rest.char_indices().nth(column - 1).map_or(rest.len(), |(at, _)| at)
}

/// An error at a position in a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    pub place: Place,
    pub message: String,
    /// How to fix the error.
    pub help: Option<String>,
    /// Other positions that conflict with this one, each with a description of what is there.
    pub also: Vec<(Place, String)>,
}

impl Problem {
    pub(super) fn help(&mut self, text: impl Into<String>) -> &mut Self {
        self.help = Some(text.into());
        self
    }

    pub(super) fn also(&mut self, place: Place, text: impl Into<String>) -> &mut Self {
        self.also.push((place, text.into()));
        self
    }

    /// Moves the positions that are in other files into the message, since only one file is shown with an error.
    fn inline_other_files(&mut self, sources: &[SourceText]) {
        for (place, what) in std::mem::take(&mut self.also) {
            if place.file == self.place.file {
                self.also.push((place, what));
            } else {
                let name = &sources[place.file].name;
                self.message = format!("{}; {what}: {name}:{}:{}", self.message, place.line, place.column);
            }
        }
    }
}

/// A warning: something is ignored, or has another effect than written.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
#[display("{}:{}: {message}", place.line, place.column)]
pub struct Notice {
    /// The name of the file in which `place` is.
    pub file: String,
    pub place: Place,
    pub message: String,
    /// A line for the app's entry in home.yaml that makes the app behave as under Compose.
    pub remedy: Option<String>,
}

/// All errors of a file, in the order of its lines. `Display` prints one line for each; [`SpecErrors::render`] also
/// shows the lines of the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpecErrors {
    pub file_name: String,
    pub problems: Vec<Problem>,
    /// The files by [`Place::file`], with plain-text passwords replaced by stars.
    sources: Vec<SourceText>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct SourceText {
    name: String,
    text: String,
}

impl std::error::Error for SpecErrors {}

impl fmt::Display for SpecErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines: Vec<_> = self.problems.iter().map(|problem| self.in_one_line(problem)).collect();
        f.write_str(&lines.join("\n"))
    }
}

impl SpecErrors {
    /// Creates a single error for a problem that was found after the file was read. It points at the value of a path
    /// such as `["services", "mail", "settings"]`, or at the nearest parent that exists.
    pub fn at_path(
        file_name: &str,
        text: &str,
        path: &[&str],
        message: String,
        help: Option<String>,
    ) -> Self {
        let place = super::yaml_tree::place_of(text, path);
        let problems = vec![Problem { place, message, help, also: Vec::new() }];
        Findings { problems, ..Findings::default() }.into_errors(file_name, text)
    }

    fn in_one_line(&self, problem: &Problem) -> String {
        let Place { file, line, column, .. } = problem.place;
        let help = problem.help.as_ref().map(|help| format!(" ({help})")).unwrap_or_default();
        format!("{}:{line}:{column}: {}{help}", self.sources[file].name, problem.message)
    }

    /// Shows every error with its line, a caret and how to fix it; `colour` is for terminals. No control character
    /// of the file is left.
    pub fn render(&self, colour: bool) -> String {
        let theme = if colour { GraphicalTheme::unicode() } else { GraphicalTheme::unicode_nocolor() };
        let handler = GraphicalReportHandler::new_themed(theme)
            .with_width(100)
            .with_wrap_lines(false)
            .with_context_lines(1)
            .with_links(false);

        let mut out = String::new();
        for problem in &self.problems {
            let file = &self.sources[problem.place.file];
            let source = NamedSource::new(printable(&file.name), printable(&file.text));
            let shown = RenderedProblem { problem, source: &source };
            let is_wide = file.text.lines().any(|line| line.len() > SHOWN_LINE_MAX_BYTES);
            if is_wide || handler.render_report(&mut out, &shown).is_err() {
                out.push_str(&printable(&self.in_one_line(problem)));
            }
            out.push('\n');
        }
        out
    }
}

/// A file with a longer line is not quoted: miette panics beyond column 65,535, and a tab takes four columns.
const SHOWN_LINE_MAX_BYTES: usize = 16_000;

/// A problem with its file, in the form that miette renders.
#[derive(Debug, derive_more::Display)]
#[display("{}", printable(&problem.message))]
struct RenderedProblem<'a> {
    problem: &'a Problem,
    source: &'a NamedSource<String>,
}

impl std::error::Error for RenderedProblem<'_> {}

impl Diagnostic for RenderedProblem<'_> {
    fn source_code(&self) -> Option<&dyn SourceCode> {
        Some(self.source)
    }

    fn labels(&self) -> Option<Box<dyn Iterator<Item = LabeledSpan> + '_>> {
        let own = if self.problem.also.is_empty() { "here" } else { "and here" };
        let label = |place: &Place, text: &str| {
            LabeledSpan::new(Some(printable(text)), place.offset, place.len.max(1))
        };
        let others = self.problem.also.iter().map(move |(place, text)| label(place, text));
        Some(Box::new(others.chain(std::iter::once(label(&self.problem.place, own)))))
    }

    fn help<'a>(&'a self) -> Option<Box<dyn fmt::Display + 'a>> {
        self.problem.help.as_ref().map(|help| Box::new(printable(help)) as Box<dyn fmt::Display>)
    }
}

/// Errors and warnings collected while a file is read.
#[derive(Debug, Clone, Default)]
pub(super) struct Findings {
    pub problems: Vec<Problem>,
    pub notices: Vec<Notice>,
    /// Positions of plain-text passwords, which must never be shown.
    concealed: Vec<Place>,
    /// The files other than home.yaml, by their paths from there.
    files: Vec<SourceText>,
    sums: Vec<NoticeSum>,
    /// The size of all values whose variables were replaced.
    pub expanded_bytes: usize,
    pub variables: thermidor_model::spec::used_variables::VariableLog,
}

/// Similar notices that are collected to become one.
#[derive(Debug, Clone)]
struct NoticeSum {
    place: Place,
    sentence: &'static str,
    items: Vec<String>,
}

/// How many items a summed notice lists at most.
const ITEMS_MAX: usize = 12;

/// How many errors are shown at most. A file with more is probably not a `home.yaml`.
const PROBLEMS_MAX: usize = 100;

impl Findings {
    /// Adds an error; the caller may add help and other positions.
    pub fn error(&mut self, place: Place, message: impl Into<String>) -> &mut Problem {
        let index = self.problems.len();
        self.problems.push(Problem { place, message: message.into(), help: None, also: Vec::new() });
        &mut self.problems[index]
    }

    pub fn notice(&mut self, place: Place, message: impl Into<String>) {
        self.propose(place, message.into(), None);
    }

    /// Adds a notice with its [`Notice::remedy`].
    pub fn propose(&mut self, place: Place, message: String, remedy: Option<String>) {
        self.notices.push(Notice { file: String::new(), place, message, remedy });
    }

    /// Adds an item to the notice with this sentence, in which `%` stands for the list of all its items.
    pub fn sum_up(&mut self, place: Place, sentence: &'static str, item: impl Into<String>) {
        let item = item.into();
        match self.sums.iter_mut().find(|sum| sum.sentence == sentence) {
            Some(sum) if sum.items.contains(&item) => {}
            Some(sum) => sum.items.push(item),
            None => self.sums.push(NoticeSum { place, sentence, items: vec![item] }),
        }
    }

    /// Turns what was summed up into notices about `subject`, each at the position of its first item.
    pub fn end_sums(&mut self, subject: &str) {
        for sum in std::mem::take(&mut self.sums) {
            let mut list = sum.items[..sum.items.len().min(ITEMS_MAX)].join(", ");
            if sum.items.len() > ITEMS_MAX {
                list = format!("{list} and {} more", sum.items.len() - ITEMS_MAX);
            }
            self.notice(sum.place, format!("{subject}: {}", sum.sentence.replace('%', &list)));
        }
    }

    /// Registers a file other than home.yaml, and returns the [`Place::file`] of positions in it.
    pub fn add_file(&mut self, path: &str, text: &str) -> usize {
        self.files.push(SourceText { name: path.to_string(), text: text.to_string() });
        self.files.len()
    }

    /// Hides a value in everything that is shown.
    pub fn conceal(&mut self, place: Place) {
        self.concealed.push(place);
    }

    fn sources(&self, file_name: &str, text: &str) -> Vec<SourceText> {
        let home = SourceText { name: file_name.to_string(), text: text.to_string() };
        let others = self.files.iter().map(|file| SourceText {
            name: Path::new(file_name).with_file_name(&file.name).display().to_string(),
            text: file.text.clone(),
        });
        std::iter::once(home).chain(others).collect()
    }

    /// All warnings, in the order of their positions.
    pub fn into_notices(mut self, file_name: &str) -> Vec<Notice> {
        let sources = self.sources(file_name, "");
        self.notices.sort_by_key(|n| (n.place.file, n.place.line, n.place.column));

        let mut seen = BTreeSet::new();
        self.notices.retain(|n| is_first_report(n.place, &n.message, &sources, &mut seen));

        let named = |n: Notice| Notice { file: sources[n.place.file].name.clone(), ..n };
        self.notices.into_iter().map(named).collect()
    }

    /// All errors, in the order of their positions.
    pub fn into_errors(mut self, file_name: &str, text: &str) -> SpecErrors {
        let mut sources = self.sources(file_name, text);

        self.problems.sort_by_key(|p| (p.place.file, p.place.line, p.place.column));
        let mut seen = BTreeSet::new();
        self.problems.retain(|p| is_first_report(p.place, &p.message, &sources, &mut seen));
        self.problems.truncate(PROBLEMS_MAX);

        for problem in &mut self.problems {
            problem.inline_other_files(&sources);
        }

        // Passwords are replaced by stars of the same length, so that all offsets stay valid.
        for (file, source) in sources.iter_mut().enumerate() {
            let mut bytes = std::mem::take(&mut source.text).into_bytes();
            for place in self.concealed.iter().filter(|place| place.file == file) {
                let end = (place.offset + place.len).min(bytes.len());
                bytes[place.offset.min(end)..end].fill(b'*');
            }
            source.text = String::from_utf8_lossy_owned(bytes);
        }
        SpecErrors { file_name: file_name.to_string(), problems: self.problems, sources }
    }
}

/// Whether a message is new. A line of an app's file is read again for each part that uses it, but reported once.
fn is_first_report(place: Place, message: &str, sources: &[SourceText], seen: &mut BTreeSet<String>) -> bool {
    place.file == 0 || seen.insert(format!("{}:{}:{message}", sources[place.file].name, place.offset))
}
