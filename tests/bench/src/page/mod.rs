//! `page`: the size of the web page, how soon it shows a change and is back after a power cut, and what it costs.

mod cost;
mod open_page;

use super::failover::plugs::{GREETER, PowerCutHome, RECORD, Victim};
use super::figures::{Bound, Figure, quantile};
use super::volumes::rounds::rounds;
use super::{BenchEnvironment, Group};
use anyhow::{Context, Result, ensure};
use open_page::OpenPage;
use rand::RngExt;
use std::time::{Duration, Instant};
use thermidor_lab::command::output;
use thermidor_lab::home::Home;
use thermidor_tests::homes::page::{PageClient, link_path, page_command};
use thermidor_tests::setting;

pub const GROUP: Group = Group {
    name: "page",
    about: "the web page: its size, how soon it shows a change and returns, and what open pages cost",
    figures: &[
        "page_idle_processes",
        "page_memory",
        "page_cpu",
        "page_stream",
        "page_home_size",
        "page_change_p95",
        "page_cut_live_max",
        "page_cut_takeover_p50",
    ],
    chosen_by: Some("THERMIDOR_BENCH_PAGE"),
    run: measure,
};

const PAGES: usize = 5;
const CHANGES: usize = 20;
/// Power cuts, half of them with open pages; `THERMIDOR_BENCH_RUNS` overrides it.
const RUNS: usize = 10;
/// How long processor time is counted, with pages and without.
const WINDOW: Duration = Duration::from_secs(10);
/// The delay before a window: closed pages have ended by then, and new ones have got their first screen.
const SETTLE_DELAY: Duration = Duration::from_secs(2);

/// A room whose reading keeps changing, and stays warmer than every target, so filler never runs.
const ROOM: &str = "{ heats: room, power: 250, comfort: { target: 14 }, sensor: { simulated: \
                    { start: 26, loss_w_per_k: 10, capacity_kj_per_k: 837, outdoor: 21, speed: 100 } } }";
/// Without filler a room shows no target.
const MORE_YAML: &str = "filler: [ load ]\npage: { titles: { salon: Living room } }\n";

fn measure(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    let wanted = GROUP.wanted_figures()?;
    let wants = |names: &[&str]| names.iter().any(|name| wanted.contains(name));
    let runs = setting("THERMIDOR_BENCH_RUNS", RUNS)?;
    ensure!(runs >= 2, "THERMIDOR_BENCH_RUNS must be at least 2");

    let mut plugs = PowerCutHome::form_with(environment, "bench-page", &[GREETER, RECORD], ROOM, MORE_YAML)?;
    // The radiator that serves the pages then has to ask the leader.
    let serving = plugs.gather(Victim::Active)?;
    let home = &plugs.home;
    std::thread::sleep(WINDOW);

    // `thermidor page` tries the port, which starts the process, so the idle state is measured first.
    let idle = home.lab.radiators().iter().flat_map(cost::page_processes).count() as f64;
    let unused = cost::memory(&cost::daemon(home.lab.radiator(&serving)?))?;
    let mut figures =
        vec![Figure::new("page_idle_processes", "", idle, vec![idle]).with_requirement(Bound::AtMost(0.0))];

    let link = link_path(&page_command(home, &["invite", "marie"])?, "http")?;
    let token = PageClient::plain(home, home.lab.floating()).token_of(&link)?;
    if wants(&["page_memory", "page_cpu", "page_stream"]) {
        figures.extend(costs(environment, home, &token, &serving, unused)?);
    }
    if wants(&["page_home_size"]) {
        figures.push(home_size(environment, home)?);
    }
    if wants(&["page_change_p95"]) {
        figures.push(changes(environment, home, &token)?);
    }
    if wants(&["page_cut_live_max", "page_cut_takeover_p50"]) {
        // Missing figures fail the group, after the others were stored.
        match power_cuts(environment, &mut plugs, &token, runs) {
            Ok(cut_figures) => figures.extend(cut_figures),
            Err(error) => eprintln!("the power cuts failed: {error:#}"),
        }
    }
    figures.retain(|figure| wanted.contains(&figure.name));
    Ok(figures)
}

fn median(name: &'static str, unit: &'static str, samples: Vec<f64>) -> Figure {
    Figure::new(name, unit, quantile(&samples, 0.5), samples)
}

fn open_pages(home: &Home, token: &str) -> Result<Vec<OpenPage>> {
    (0..PAGES).map(|_| OpenPage::open(&home.lab, token)).collect()
}

/// `unused` is the memory of the serving radiator's daemon before the first visit.
fn costs(
    environment: &BenchEnvironment,
    home: &Home,
    token: &str,
    serving: &str,
    unused: cost::Memory,
) -> Result<[Figure; 3]> {
    let mut memory_mib = Vec::new();
    let mut cpu_percent = Vec::new();
    let mut stream_kb_s = Vec::new();
    for round in rounds()? {
        std::thread::sleep(SETTLE_DELAY);
        let without = cost::processor(home.lab.radiators(), WINDOW)?;

        let pages = open_pages(home, token)?;
        std::thread::sleep(SETTLE_DELAY);
        let bytes_before = pages[0].bytes();
        let began = Instant::now();
        let with = cost::processor(home.lab.radiators(), WINDOW)?;
        stream_kb_s.push((pages[0].bytes() - bytes_before) as f64 / 1000.0 / began.elapsed().as_secs_f64());

        let radiator = home.lab.radiator(serving)?;
        let daemon = cost::memory(&cost::daemon(radiator))?;
        let page = cost::memory(&cost::page_processes(radiator))?;
        let grown_mib = daemon.proportional - unused.proportional;
        environment.log(format!(
            "round {round}: the page's process has {:.1} MiB ({:.1} anonymous), the daemon {grown_mib:.1} more ({:.1})",
            page.proportional,
            page.anonymous,
            daemon.anonymous - unused.anonymous
        ));
        environment.log(format!(
            "round {round}: the page's process takes {:.2} % of a core, the daemons {:.2} % with pages and {:.2} % without",
            with.pages, with.daemons, without.daemons
        ));

        memory_mib.push(page.proportional + grown_mib);
        cpu_percent.push(with.pages + with.daemons - without.daemons);
    }
    Ok([
        median("page_memory", "MiB", memory_mib).with_goal(Bound::AtMost(8.0)),
        median("page_cpu", "% of a core", cpu_percent).with_goal(Bound::AtMost(1.0)),
        median("page_stream", "kB/s", stream_kb_s).with_goal(Bound::AtMost(1.0)),
    ])
}

/// An admin's Home with all files that it loads, as they are sent to a browser with an empty cache.
fn home_size(environment: &BenchEnvironment, home: &Home) -> Result<Figure> {
    let link = link_path(&page_command(home, &[])?, "https")?;
    let admin = PageClient::secure(home, home.lab.floating())?.logged_in(&link)?;
    let html = admin.get("/")?.body;
    ensure!(html.contains("id=\"room-"), "Home shows no room: {html}");

    let mut sum_kb = 0.0;
    for path in ["/"].into_iter().chain(loaded_files(&html)) {
        let mut curl = admin.with_header("Accept-Encoding: gzip").curl(path);
        let sizes =
            output(curl.args(["--fail", "-o", "/dev/null", "-w", "%{size_header} %{size_download}"]))?;
        let kb =
            sizes.split(' ').map(str::parse::<f64>).sum::<Result<f64, _>>().context("curl's sizes")? / 1000.0;
        environment.log(format!("{path}: {kb:.1} kB"));
        sum_kb += kb;
    }
    Ok(median("page_home_size", "kB", vec![sum_kb]).with_goal(Bound::AtMost(25.0)))
}

/// The addresses in a document's head.
fn loaded_files(html: &str) -> impl Iterator<Item = &str> {
    let (head, _) = html.split_once("</head>").unwrap_or_default();
    [" href=\"", " src=\""]
        .into_iter()
        .flat_map(move |key| head.split(key).skip(1).filter_map(|it| it.split('"').next()))
}

/// From the start of `thermidor target` until the last page has the new target.
fn changes(environment: &BenchEnvironment, home: &Home, token: &str) -> Result<Figure> {
    let opened = Instant::now();
    let room = home.current_radiator();
    let pages = open_pages(home, token)?;
    environment
        .log(format!("a stream's first event: {:.1} kB", pages[0].live_after(opened)?.bytes as f64 / 1000.0));

    let mut shown_s = Vec::new();
    let mut command_s = Vec::new();
    for celsius in ["16.5", "17.5"].into_iter().cycle().take(CHANGES) {
        // The change comes at any moment between two of the page's own polls.
        std::thread::sleep(Duration::from_millis(rand::rng().random_range(300..1300)));
        let mut command = home.lab.radiator(room)?.thermidor_command(&["target", room, celsius], 60)?;
        let began = Instant::now();
        output(&mut command)?;
        command_s.push(began.elapsed().as_secs_f64());

        let mut last = began;
        for page in &pages {
            last = last.max(page.showing(began, &format!("data-celsius=\"{celsius}\""))?.at);
        }
        shown_s.push((last - began).as_secs_f64());
    }

    environment.log(format!("a change shows after {:.3} s in the median", quantile(&shown_s, 0.5)));
    Ok(Figure::new("page_change_p95", "s", quantile(&shown_s, 0.95), shown_s)
        .with_baseline("the command alone", quantile(&command_s, 0.95), command_s)
        .with_goal(Bound::AtMost(0.3)))
}

/// The radiator that loses its power leads, runs the services, and serves the pages at every other cut.
fn power_cuts(
    environment: &BenchEnvironment,
    plugs: &mut PowerCutHome,
    token: &str,
    runs: usize,
) -> Result<[Figure; 2]> {
    let mut live_s = Vec::new();
    let mut with_s = Vec::new();
    let mut without_s = Vec::new();
    for run in 1..=runs {
        plugs.gather(Victim::ActiveAndLeader)?;
        let pages = if run % 2 == 1 { open_pages(&plugs.home, token)? } else { Vec::new() };
        let takeover_s = plugs.pull_active(Victim::ActiveAndLeader)?[0].seconds();
        let cut = plugs.last_cut.context("no power was cut")?;
        let live = pages.iter().map(|page| Ok(page.live_after(cut)?.at - cut)).collect::<Result<Vec<_>>>()?;

        let message = format!("cut {run} of {runs}: the service is back after {takeover_s:.2} s");
        match live.iter().max().map(Duration::as_secs_f64) {
            Some(last_s) => {
                environment.log(format!("{message}, the last page after {last_s:.2} s"));
                live_s.push(last_s);
                with_s.push(takeover_s);
            }
            None => {
                environment.log(format!("{message}, without pages"));
                without_s.push(takeover_s);
            }
        }
    }
    Ok([
        Figure::new("page_cut_live_max", "s", quantile(&live_s, 1.0), live_s).with_goal(Bound::AtMost(6.0)),
        // Failovers differ by about a tenth, with the moment of the cut.
        median("page_cut_takeover_p50", "s", with_s)
            .with_baseline("no open page", quantile(&without_s, 0.5), without_s)
            .with_goal(Bound::RatioAtMost(1.1)),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_the_head_are_loaded_and_links_are_not() {
        let html =
            r#"<head><link href="/a.css?1"><script defer src="/b.js"></script></head><a href="/mail">"#;
        assert_eq!(Vec::from_iter(loaded_files(html)), ["/a.css?1", "/b.js"]);
    }
}
