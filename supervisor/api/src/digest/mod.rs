//! The message that a phone or a mailbox gets about the events in the home's outbox. A phone shows only the first
//! lines, so each cause comes first, with its consequences in the same paragraph and its details last.

#[cfg(test)]
mod tests;

use crate::events::Wording;
use crate::format::listed;
use crate::verdict::{title, titles, usual_problem};
use std::collections::BTreeMap;
use thermidor_model::event::{Event, Fact, OutageCause, OutageEvent, ProblemEvent, ServiceEvent};
use thermidor_model::name::UnixMs;
use thermidor_model::problem::{ProblemId, Severity, with_full_stop};
use thermidor_model::{Problem, ProblemCode};

/// Beyond this many names, or problems with one code, the others are counted.
const NAMED_MAX: usize = 4;

/// The most paragraphs of a message. A channel that was down for a week may have many more to deliver.
const PARAGRAPHS_MAX: usize = 20;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Digest {
    /// The number of its last event.
    pub up_to: u64,
    pub subject: String,
    /// One line for each paragraph.
    pub body: String,
    pub headline: Headline,
}

/// What the most urgent part of a message is about.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Headline {
    pub urgency: Urgency,
    /// The title of the problem; `None` if the message is about no problem.
    pub title: Option<String>,
}

/// The numbers are ntfy's priorities.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    AllClear = 2,
    #[default]
    Usual = 3,
    Broken = 4,
}

impl Urgency {
    fn of(code: &ProblemCode) -> Self {
        if code.severity() == Severity::Error { Self::Broken } else { Self::Usual }
    }
}

impl Digest {
    /// Words the events of an outbox. A problem that is still among the `present` ones is described more exactly.
    pub fn of(home: &str, outbox: &[Event], present: &[Problem]) -> Self {
        let paragraphs = Outbox::new(outbox, present).paragraphs();
        // Among equally urgent paragraphs, the first one gives the headline.
        let headline = paragraphs.iter().rev().map(|it| &it.headline).max_by_key(|it| it.urgency);
        let subject = match &paragraphs[..] {
            [one] => format!("[{home}] {}", one.text),
            many => format!("[{home}] {} events", many.len()),
        };

        let mut body: String =
            paragraphs.iter().take(PARAGRAPHS_MAX).map(|it| format!("{}\n", it.text)).collect();
        if paragraphs.len() > PARAGRAPHS_MAX {
            body += &format!("`thermidor events` lists {} more\n", paragraphs.len() - PARAGRAPHS_MAX);
        }

        let up_to = outbox.iter().map(|event| event.number).max().unwrap_or_default();
        Self { up_to, subject, body, headline: headline.cloned().unwrap_or_default() }
    }

    /// The message about something that the home can't record. Its time makes the Message-ID unique.
    pub fn unrecorded(home: &str, code: Option<ProblemCode>, text: &str, now_ms: UnixMs) -> Self {
        let headline = code.map(|code| {
            let [title, ..] = titles(&code, None);
            Headline { urgency: Urgency::of(&code), title: Some(title) }
        });
        Self {
            up_to: now_ms,
            subject: format!("[{home}] {text}"),
            body: format!("{text}\n"),
            headline: headline.unwrap_or_default(),
        }
    }
}

/// Returns the events of the outbox that go into the next message. All-clears leave first and by themselves, so that
/// none hides in an alarm, unless the outbox also has the beginning of one of their problems.
pub fn next_events(outbox: &[Event]) -> Vec<Event> {
    let ended = |event: &Event| match &event.fact {
        Fact::Problem(ProblemEvent::Ended { id, .. }) => Some(id.clone()),
        _ => None,
    };
    let ended_ids: Vec<ProblemId> = outbox.iter().filter_map(ended).collect();
    let is_their_beginning = |event: &Event| match &event.fact {
        Fact::Problem(ProblemEvent::Began { id, .. }) => ended_ids.contains(id),
        _ => false,
    };

    if ended_ids.is_empty() || outbox.iter().any(is_their_beginning) {
        return outbox.to_vec();
    }
    outbox.iter().filter(|event| ended(event).is_some()).cloned().collect()
}

struct Paragraph {
    text: String,
    headline: Headline,
}

struct Beginning<'a> {
    id: &'a ProblemId,
    cause: Option<&'a ProblemId>,
    details: &'a str,
}

/// The events of one message, sorted by kind.
struct Outbox<'a> {
    beginnings: Vec<Beginning<'a>>,
    ends: Vec<(&'a ProblemId, &'a Fact)>,
    news: Vec<&'a Fact>,
    present: &'a [Problem],
}

impl<'a> Outbox<'a> {
    fn new(events: &'a [Event], present: &'a [Problem]) -> Self {
        let mut outbox = Self { beginnings: Vec::new(), ends: Vec::new(), news: Vec::new(), present };
        for event in events {
            match &event.fact {
                Fact::Problem(ProblemEvent::Began { id, cause, details, .. }) => {
                    // The problem may have come back while no channel worked, so its earlier events are out of date.
                    outbox.beginnings.retain(|earlier| earlier.id != id);
                    outbox.ends.retain(|(ended, _)| *ended != id);
                    outbox.beginnings.push(Beginning { id, cause: cause.as_ref(), details });
                }
                Fact::Problem(ProblemEvent::Ended { id, .. }) => outbox.ends.push((id, &event.fact)),
                fact => outbox.news.push(fact),
            }
        }
        outbox
    }

    /// Problems come first, the most urgent at the top. News and all-clears follow.
    fn paragraphs(&self) -> Vec<Paragraph> {
        let has_paragraph = |id: Option<&ProblemId>| self.beginnings.iter().any(|it| Some(it.id) == id);

        let mut by_code = BTreeMap::<&ProblemCode, Vec<&Beginning<'_>>>::new();
        for beginning in self.beginnings.iter().filter(|it| !has_paragraph(it.cause)) {
            by_code.entry(&beginning.id.code).or_default().push(beginning);
        }

        let mut paragraphs = Vec::new();
        for same_code in by_code.values() {
            let is_crowd = same_code.len() > NAMED_MAX;
            let groups = same_code.chunk_by(|a, b| is_crowd || a.details == b.details);
            for (first, others) in groups.filter_map(<[_]>::split_first) {
                let others: Vec<_> = others.iter().map(|it| it.id).collect();
                paragraphs.push(self.problem_paragraph(first, &others));
            }
        }
        paragraphs.sort_by_key(|it| std::cmp::Reverse(it.headline.urgency));

        let unexplained = self.news.iter().filter(|fact| !has_paragraph(fact.cause().as_ref()));
        paragraphs.extend(
            unexplained
                .map(|fact| Paragraph { text: Wording::of(fact).to_string(), headline: news_headline(fact) }),
        );

        paragraphs.extend(self.ends.iter().map(|(id, fact)| Paragraph {
            text: Wording::of(fact).to_string(),
            headline: Headline { urgency: Urgency::AllClear, title: Some(format!("{} (ended)", title(id))) },
        }));
        // The aspects of one problem often end together.
        paragraphs.dedup_by(|a, b| a.text == b.text);
        paragraphs
    }

    fn problem(&self, id: &ProblemId) -> Problem {
        let exact = self.present.iter().find(|it| it.id() == *id);
        exact.cloned().unwrap_or_else(|| usual_problem(id))
    }

    /// `alike` are other problems with the same code, which are only named.
    fn problem_paragraph(&self, beginning: &Beginning<'_>, alike: &[&ProblemId]) -> Paragraph {
        let Beginning { id, cause, details } = *beginning;
        let consequences: Vec<_> =
            self.beginnings.iter().filter(|it| it.cause == Some(id)).map(|it| it.id).collect();
        let events: Vec<_> =
            self.news.iter().copied().filter(|fact| fact.cause().as_ref() == Some(id)).collect();

        let mut sentences = vec![title_with_others(id, alike)];
        sentences.extend(self.problem(id).meaning);
        sentences.extend(cause.map(|cause| format!("Cause: {}", title(cause))));
        sentences.extend(event_sentences(&events));
        let results = consequence_titles(&consequences).into_iter().filter(|it| *it != title(id));
        sentences.extend(results.map(|it| format!("As a result: {it}")));
        // A consequence ends with its cause.
        sentences.extend(self.problem(cause.unwrap_or(id)).remedy());
        if details != title(id) {
            sentences.push(format!("Details: {}", details.replace('\n', " ")));
        }

        let urgency = if self.ends.iter().any(|(ended, _)| *ended == id) {
            Urgency::AllClear
        } else {
            consequences.iter().map(|it| Urgency::of(&it.code)).fold(Urgency::of(&id.code), Ord::max)
        };

        let sentences: Vec<_> = sentences.iter().map(|it| with_full_stop(it)).collect();
        Paragraph { text: sentences.join(" "), headline: Headline { urgency, title: Some(title(id)) } }
    }
}

/// The end of an outage is the all-clear for the alarm that a radiator without a majority has sent. A power cut had
/// no alarm.
fn news_headline(fact: &Fact) -> Headline {
    match fact {
        Fact::Outage(OutageEvent::Ended { cause: OutageCause::PowerCut, .. }) => Headline::default(),
        Fact::Outage(_) => {
            let [title, ..] = titles(&ProblemCode::NoQuorum, None);
            Headline { urgency: Urgency::AllClear, title: Some(format!("{title} (ended)")) }
        }
        _ => Headline::default(),
    }
}

/// The failovers to one radiator share a sentence.
fn event_sentences(events: &[&Fact]) -> Vec<String> {
    let mut sentences = Vec::new();
    let mut failovers = BTreeMap::<&str, Vec<&str>>::new();
    for fact in events {
        match fact {
            Fact::Service(ServiceEvent::FailedOver { service, to, .. }) => {
                failovers.entry(to).or_default().push(service.as_str());
            }
            fact => sentences.push(Wording::of(fact).to_string()),
        }
    }

    sentences.extend(
        failovers.iter().map(|(to, services)| format!("{to} has taken over {}", abbreviated_list(services))),
    );
    sentences
}

/// Consequences with the same code share a title.
fn consequence_titles(ids: &[&ProblemId]) -> Vec<String> {
    let groups = ids.chunk_by(|a, b| a.code == b.code).filter_map(<[_]>::split_first);
    groups.map(|(first, others)| title_with_others(first, others)).collect()
}

fn title_with_others(id: &ProblemId, others: &[&ProblemId]) -> String {
    let mut names: Vec<&str> = others.iter().filter_map(|other| other.subject.name()).collect();
    names.retain(|name| Some(*name) != id.subject.name());
    names.dedup();
    if names.is_empty() { title(id) } else { format!("{} (also {})", title(id), abbreviated_list(&names)) }
}

fn abbreviated_list(names: &[&str]) -> String {
    if names.len() <= NAMED_MAX {
        return listed(names);
    }
    let (named, counted) = names.split_at(NAMED_MAX - 1);
    format!("{} and {} more", named.join(", "), counted.len())
}
