//! `gateway`: a client in the internet reaches a closed home through its gateway, through `ssh -R` and through rathole.

mod client;
mod homes;
mod rivals;

use super::figures::{Bound, Figure, quantile};
use super::volumes::rounds::{compared, in_turn, rounds};
use super::{BenchEnvironment, Group};
use anyhow::{Context, Result};
use client::Direction;
use homes::GatewayHomes;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};
use thermidor_tests::homes::apps::eventually;

pub const GROUP: Group = Group {
    name: "gateway",
    about: "transfers and greetings through a friend's gateway, compared with ssh -R and rathole",
    figures: &[
        "gateway_download_ssh",
        "gateway_download_rathole",
        "gateway_upload_ssh",
        "gateway_upload_rathole",
        "gateway_greeting_ssh",
        "gateway_greeting_rathole",
    ],
    chosen_by: None,
    run: measure,
};

const SSH: &str = "ssh -R";
const RATHOLE: &str = "rathole 0.5 with Noise";

/// What the home's line adds to a round trip while greetings are measured.
const LINE_DELAY: Duration = Duration::from_millis(20);
/// What the gateway may add to a greeting besides one round trip.
const GREETING_AIM_MS: f64 = 5.0;
/// The number of greetings in a turn.
const GREETINGS: usize = 10;
/// The delay before each greeting, in which a spare connection is replaced.
const GREETING_DELAY: Duration = Duration::from_millis(150);

/// The samples of the gateway, of ssh and of rathole.
type SideSamples = [Vec<f64>; 3];

fn measure(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    let homes = GatewayHomes::form()?;
    let entrances = [homes.entrance(), rivals::start_ssh(&homes)?, rivals::start_rathole(&homes)?];
    for at in entrances {
        eventually("a greeting", || homes.internet.as_host(|| client::connect_until_greeted(at))?.map(drop))?;
    }

    let mut figures = Vec::new();
    for (direction, names) in
        [Direction::Download, Direction::Upload].into_iter().zip(GROUP.figures.chunks(2))
    {
        let turn = |at| homes.internet.as_host(|| client::gbit_per_second(at, direction))?;
        let [ours, ssh, rathole] =
            in_rounds(environment, &format!("{direction:?}, Gbit/s"), entrances, turn)?;
        figures.push(compared(names[0], "Gbit/s", &ours, SSH, &ssh)?.with_goal(Bound::RatioAtLeast(1.0)));
        figures.push(
            compared(names[1], "Gbit/s", &ours, RATHOLE, &rathole)?.with_goal(Bound::RatioAtLeast(0.8)),
        );
    }
    figures.extend(greetings(environment, &homes, entrances)?);
    Ok(figures)
}

fn in_rounds(
    environment: &BenchEnvironment,
    what: &str,
    entrances: [SocketAddr; 3],
    turn: impl Fn(SocketAddr) -> Result<f64>,
) -> Result<SideSamples> {
    let mut samples = SideSamples::default();
    for round in rounds()? {
        for (side, name) in in_turn(round, [(0, "the gateway"), (1, SSH), (2, RATHOLE)]) {
            samples[side].push(turn(entrances[side]).with_context(|| format!("{what}: {name}"))?);
        }
        let [ours, ssh, rathole] = samples.each_ref().map(|side| side[round - 1]);
        environment.log(format!("{what}, round {round}: {ours:.2}, ssh {ssh:.2}, rathole {rathole:.2}"));
    }
    Ok(samples)
}

/// The time from connecting to the greeting, less that of a client beside the container.
fn greetings(
    environment: &BenchEnvironment,
    homes: &GatewayHomes,
    entrances: [SocketAddr; 3],
) -> Result<[Figure; 2]> {
    homes.closed_line.delay(LINE_DELAY)?;
    let listener = homes.vps().on_network(|| TcpListener::bind(homes.public(0)))??;
    let vps = listener.local_addr()?;
    let container = homes.container()?;

    let round_trip_ms = homes.salon().on_network(|| median_ms(|| Ok(TcpStream::connect(vps)?)))??;
    let direct_ms = homes.salon().on_network(|| median_ms(|| client::connect_until_greeted(container)))??;
    environment.log(format!(
        "a round trip to the gateway: {round_trip_ms:.2} ms; a greeting at home: {direct_ms:.2} ms"
    ));

    let turn =
        |at| Ok(homes.internet.as_host(|| median_ms(|| client::connect_until_greeted(at)))?? - direct_ms);
    let [ours, ssh, rathole] = in_rounds(environment, "Added to a greeting, ms", entrances, turn)?;
    let aim = Bound::AtMost(((round_trip_ms + GREETING_AIM_MS) * 10.0).floor() / 10.0);
    Ok([
        compared("gateway_greeting_ssh", "ms", &ours, SSH, &ssh)?.with_goal(aim),
        compared("gateway_greeting_rathole", "ms", &ours, RATHOLE, &rathole)?,
    ])
}

fn median_ms(connect: impl Fn() -> Result<TcpStream>) -> Result<f64> {
    let timed = |_| {
        std::thread::sleep(GREETING_DELAY);
        let began = Instant::now();
        connect().map(|_open| began.elapsed().as_secs_f64() * 1e3)
    };
    Ok(quantile(&(0..GREETINGS).map(timed).collect::<Result<Vec<_>>>()?, 0.5))
}
