//! `thermidor search`, and what `status` says of YaCy.

use crate::arguments::runtime;
use crate::change::add::startup_wait::address;
use crate::console::output::{Format, Output, print_line, print_list};
use crate::every_day::show;
use clap::Args;
use serde::{Deserialize, Serialize};
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::State;
use thermidor_model::printable::printable;
use thermidor_model::spec::RecipeSpec;
use thermidor_model::telemetry::{CrawlerPause, CrawlerReport};
use thermidor_services::recipe::{self, yacy};
use thermidor_services::yacy_admin::{YacyError, form, public_page};

const ATTEMPTS_MAX: usize = 3;

#[derive(Debug, Args)]
pub struct SearchArgs {
    /// The words to look for.
    #[arg(required = true)]
    words: Vec<String>,
    /// Number of results.
    #[arg(long, short = 'n', default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=100))]
    count: u32,
    #[command(flatten)]
    output: Output,
}

#[derive(Deserialize)]
struct Feed {
    channels: Vec<FeedChannel>,
}

#[derive(Deserialize)]
struct FeedChannel {
    #[serde(default)]
    items: Vec<Hit>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Hit {
    title: String,
    link: String,
    description: String,
}

fn plain_text(html: &str) -> String {
    let unmarked = html.replace("<b>", "").replace("</b>", "");
    printable(&html_escape::decode_html_entities(&unmarked)).replace(['\r', '\n', '\u{a0}'], " ")
}

#[derive(Debug, thiserror::Error)]
enum FeedError {
    #[error(transparent)]
    Unanswered(#[from] YacyError),
    #[error("its answer can't be read: {0}")]
    Unreadable(serde_json::Error),
}

/// Requests the feed until it can be parsed. YaCy leaves out a first hit that takes over 10 s, but not the comma after
/// it. Its search goes on meanwhile.
fn read_feed(mut request: impl FnMut() -> Result<String, YacyError>) -> Result<Feed, FeedError> {
    for _ in 1..ATTEMPTS_MAX {
        if let Ok(feed) = serde_json::from_str(&request()?) {
            return Ok(feed);
        }
    }
    serde_json::from_str(&request()?).map_err(FeedError::Unreadable)
}

pub fn main(paths: &Paths, args: &SearchArgs) -> Result<(), CommandError> {
    let state: State = client::call(paths, request::State)?;
    let home = show::home(paths)?;
    let mut services = state.spec().into_iter().flat_map(|spec| &spec.services);
    let (name, spec) =
        services.find(|(_, spec)| matches!(spec.recipe, Some(RecipeSpec::Yacy(_)))).ok_or_else(|| {
            CommandError::new("this home has no search engine").with_hint("run `thermidor add yacy`")
        })?;

    let failed = |reason: String| {
        CommandError::new(format!("can't search with {name}: {reason}"))
            .with_hint("`thermidor status` shows how it is")
    };
    let port = recipe::ports(spec).into_iter().find(|port| port.target == yacy::http_port(spec));
    let port = port.ok_or_else(|| failed("its port is not published".into()))?.published;
    let ip = address(&home, name).ok_or_else(|| failed("it is not running".into()))?;

    let query = form(&[("query", &args.words.join(" ")), ("maximumRecords", &args.count.to_string())]);
    let runtime = runtime()?;
    let page = format!("/yacysearch.json?{query}");
    let feed = read_feed(|| runtime.block_on(public_page((ip, port).into(), &page)))
        .map_err(|reason| failed(reason.to_string()))?;
    let hits = feed.channels.into_iter().flat_map(|channel| channel.items);
    let hits: Vec<Hit> = hits
        .map(|hit| Hit {
            title: plain_text(&hit.title),
            link: printable(&hit.link),
            description: plain_text(&hit.description),
        })
        .collect();

    if args.output.format != Format::Table {
        return print_list(hits, args.output.format);
    }
    if hits.is_empty() {
        let line = home.services.iter().find(|line| line.name == name.as_str());
        let state = line
            .and_then(|line| line.crawler)
            .map(|report| format!(" {}", crawler_text(name.as_str(), report)));
        eprintln!("Nothing was found.{}", state.unwrap_or_default());
    }
    for Hit { title, link, description } in hits {
        let lines = [title, link, description].into_iter().filter(|line| !line.is_empty());
        print_line(&format!("{}\n", lines.collect::<Vec<_>>().join("\n  ")));
    }
    Ok(())
}

pub fn crawler_text(name: &str, report: CrawlerReport) -> String {
    let CrawlerReport { documents, queue, paused, is_senior } = report;
    let crawler = match paused {
        Some(CrawlerPause::NoHeatWanted) => {
            " Its crawler is paused until heat is wanted beyond what its radiator makes anyway."
        }
        Some(CrawlerPause::LittleSpace) => " Its crawler is paused, because less than 4 GiB are free.",
        Some(CrawlerPause::InYacy) => {
            " Its crawler was paused in its own pages, or for lack of memory (`heap:`)."
        }
        None if documents == 0 && queue == 0 => " Name a site under `sites:` with `thermidor edit`.",
        None => "",
    };
    let peer = match is_senior {
        Some(true) => " It is a senior peer.",
        Some(false) => " It is a junior peer: forward its port at the router, so that other peers reach it.",
        None => "",
    };

    let count = |number: u64, what: &str| format!("{number} {what}{}", if number == 1 { "" } else { "s" });
    format!(
        "{name} has {} in its index, and {} in its queue.{crawler}{peer}",
        count(documents, "document"),
        count(queue, "page")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_cannot_steer_the_terminal() {
        assert_eq!(plain_text("<b>Tom</b> &amp;\nJerry\x1b[2J"), "Tom & Jerry?[2J");
        assert!(!plain_text("&#27;[2J&#x9b;").contains(char::is_control));
    }

    #[test]
    fn entities_are_decoded_once() {
        assert_eq!(
            plain_text("cr&egrave;me, 180&nbsp;&deg;C, 3 &#8364;, &amp;lt;"),
            "crème, 180 °C, 3 €, &lt;"
        );
    }

    #[test]
    fn a_list_without_its_first_hit_is_asked_for_again() {
        let page = |items: &str| format!(r#"{{"channels": [{{"items": [{items}]}}]}}"#);
        let mut answers = [",{}", "{},{}"].into_iter();
        assert_eq!(read_feed(|| Ok(page(answers.next().unwrap()))).unwrap().channels[0].items.len(), 2);
        assert!(matches!(read_feed(|| Ok(page(",{}"))), Err(FeedError::Unreadable(_))));
    }
}
