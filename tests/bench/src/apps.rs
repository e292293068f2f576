//! `apps`: how long the guestbook of `examples/apps/` does not answer after a power cut and after a move, beside
//! `docker compose down` and `up` on one machine.

use super::figures::{Bound, Figure, quantile};
use super::{BenchEnvironment, Group};
use anyhow::{Context, Result, anyhow, ensure};
use parking_lot::Mutex;
use rand::RngExt;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use thermidor_lab::command::output;
use thermidor_lab::home::Home;
use thermidor_lab::{Lab, Radiator};
use thermidor_model::timing::Timing;
use thermidor_planner::placement::START_GRACE_MS;
use thermidor_tests::homes::apps::{
    GUESTBOOK, GUESTBOOK_PORT, declare_apps, docker_compose, eventually, form_with_examples, in_projects,
    move_app, radiator_of, request_page, sign, wait_for_entries, wait_until_whole, write_project_file,
};
use thermidor_tests::homes::network_holders::wait_for_holders;
use thermidor_tests::homes::three_radiators::RADIATORS;
use thermidor_tests::setting;

pub const GROUP: Group = Group {
    name: "apps",
    about: "an app of four containers after a power cut and after a move, compared with Docker Compose",
    figures: &["app_failover_p50", "app_move_p50", "app_move_overhead_p50"],
    chosen_by: None,
    run: measure,
};

const COMPOSE: &str = "docker compose down && up";
const ROUNDS: usize = 5;
const REQUEST_INTERVAL: Duration = Duration::from_millis(50);

/// The machine with Docker Compose. The lab's engines publish no ports, so the client gets a route to the container.
const PLAIN: &str = "plain";
const PLAIN_SUBNET: &str = "10.78.0.0/24";
const PLAIN_WEB: &str = "10.78.0.200";

/// The time from one response to the next.
struct Silence {
    began: Instant,
    ended: Instant,
}

impl Silence {
    fn seconds(&self) -> f64 {
        (self.ended - self.began).as_secs_f64()
    }
}

fn measure(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    let rounds = setting("THERMIDOR_BENCH_RUNS", ROUNDS)?;
    ensure!(rounds > 0, "THERMIDOR_BENCH_RUNS must be 1 or more");

    let mut home = form_with_examples("bench-apps", &RADIATORS)?;
    declare_apps(&home, &["guestbook: { compose: ./apps/guestbook, size: 512m }"])?;
    wait_for_entries(&home, GUESTBOOK_PORT, &[])?;
    sign(&home, GUESTBOOK_PORT, "kept")?;
    home.lab.add(PLAIN)?.engine_ready()?;
    start_plain(&home)?;

    let mut failovers = vec![];
    let mut moves = vec![];
    let mut restarts = vec![];
    let mut overheads = vec![];
    for round in 1..=rounds {
        wait_until_settled(&home)?;
        let (restart, own_start) = restart_plain(&home)?;
        let moved = planned_move(&home)?;
        let failover = power_cut(&mut home)?;
        wait_for_entries(&home, GUESTBOOK_PORT, &["kept"])?;
        environment.log(format!(
            "round {round} of {rounds}: power cut {failover:.2} s, move {moved:.2} s; Compose {restart:.2} s, of \
             which `up` {own_start:.2} s"
        ));
        failovers.push(failover);
        moves.push(moved);
        restarts.push(restart);
        overheads.push(moved - own_start);
    }

    let median = |name, samples: Vec<f64>| Figure::new(name, "s", quantile(&samples, 0.5), samples);
    let compared = |figure: Figure| figure.with_baseline(COMPOSE, quantile(&restarts, 0.5), restarts.clone());
    Ok(vec![
        compared(median("app_failover_p50", failovers)).with_goal(Bound::RatioAtMost(0.5)),
        compared(median("app_move_p50", moves)).with_goal(Bound::RatioAtMost(0.5)),
        median("app_move_overhead_p50", overheads).with_goal(Bound::AtMost(3.0)),
    ])
}

fn plain_compose(home: &Home, args: &[&str]) -> Result<()> {
    let args = [&["--file", "compose.yaml", "--file", "plain.yaml"][..], args].concat();
    docker_compose(home.lab.radiator(PLAIN)?, &in_projects(home, GUESTBOOK)?, &args).map(drop)
}

fn start_plain(home: &Home) -> Result<()> {
    let addresses = format!(
        "services: {{ web: {{ networks: {{ default: {{ ipv4_address: {PLAIN_WEB} }} }} }} }}\n\
         networks: {{ default: {{ ipam: {{ config: [ {{ subnet: {PLAIN_SUBNET} }} ] }} }} }}\n"
    );
    write_project_file(home, "guestbook/plain.yaml", &addresses)?;

    let machine = home.lab.radiator(PLAIN)?.address().to_string();
    output(home.lab.client("ip").args(["route", "add", PLAIN_SUBNET, "via", &machine]))?;
    plain_compose(home, &["up", "--detach"])
}

/// Returns the seconds without a response, and how many of them passed after `up` began.
fn restart_plain(home: &Home) -> Result<(f64, f64)> {
    let mut up_began = Instant::now();
    let silence = longest_silence(&home.lab, SocketAddr::new(PLAIN_WEB.parse()?, 80), || {
        plain_compose(home, &["down"])?;
        up_began = Instant::now();
        plain_compose(home, &["up", "--detach"])
    })?;
    Ok((silence.seconds(), (silence.ended - up_began).as_secs_f64()))
}

fn planned_move(home: &Home) -> Result<f64> {
    let to = other_radiator(wait_until_settled(home)?)?;
    Ok(longest_silence(&home.lab, floating(home), || move_app(home, GUESTBOOK, to))?.seconds())
}

fn power_cut(home: &mut Home) -> Result<f64> {
    let seat = other_radiator(wait_until_settled(home)?)?;
    home.switch_to(seat);
    let active = radiator_of(home, GUESTBOOK)?;

    // The power may fail at any moment of the lease.
    std::thread::sleep(Duration::from_millis(rand::rng().random_range(0..Timing::default().lease_ms)));
    let silence = longest_silence(&home.lab, floating(home), || Ok(active.power_off()?))?;
    active.power_on()?;
    active.engine_ready()?;
    Ok(silence.seconds())
}

fn floating(home: &Home) -> SocketAddr {
    SocketAddr::from((home.lab.floating(), GUESTBOOK_PORT))
}

fn other_radiator(active: &Radiator) -> Result<&'static str> {
    RADIATORS.into_iter().find(|name| *name != active.name()).context("there is one radiator")
}

/// The app's radiator, once all are in sync and the app no longer counts as starting, which would delay a failover.
fn wait_until_settled(home: &Home) -> Result<&Radiator> {
    wait_until_whole(home, GUESTBOOK)?;
    std::thread::sleep(Duration::from_millis(START_GRACE_MS));
    let active = radiator_of(home, GUESTBOOK)?;
    wait_for_holders(&home.lab, &RADIATORS, active.name())?;
    Ok(active)
}

/// Asks for the guestbook's page from before an event until it answers a request that began after it.
fn longest_silence(lab: &Lab, to: SocketAddr, event: impl FnOnce() -> Result<()>) -> Result<Silence> {
    // Each entry has the start and the end of a successful request.
    let responses = Mutex::new(Vec::<(Instant, Instant)>::new());
    let is_over = AtomicBool::new(false);
    let request_pages = || {
        while !is_over.load(Ordering::Relaxed) {
            let began = Instant::now();
            if request_page(to, "/", None).is_ok_and(|page| page.starts_with("signed: ")) {
                responses.lock().push((began, Instant::now()));
            }
            std::thread::sleep(REQUEST_INTERVAL);
        }
    };

    let wait_for_response = || {
        let now = Instant::now();
        eventually("the guestbook", || {
            ensure!(responses.lock().last().is_some_and(|(began, _)| *began > now), "{to} does not answer");
            Ok(())
        })
    };

    std::thread::scope(|scope| {
        let client = scope.spawn(|| lab.as_client(request_pages));
        let outcome = wait_for_response().and_then(|()| event()).and_then(|()| wait_for_response());
        is_over.store(true, Ordering::Relaxed);
        client.join().map_err(|_| anyhow!("the client panicked"))??;
        outcome
    })?;

    let responses = responses.into_inner();
    let silences = responses.windows(2).map(|pair| Silence { began: pair[0].1, ended: pair[1].1 });
    silences.max_by_key(|silence| silence.ended - silence.began).context("there was one answer")
}
