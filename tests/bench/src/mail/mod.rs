//! `mail`: messages delivered and fetched a second, and the time of a delivery and a search. A home of three stands
//! beside the same container on a plain folder, with and without a search index, and beside the same programs with
//! docker-mailserver's settings.

mod load;

use super::figures::{Bound, Figure, quantile};
use super::volumes::rounds::{compared, in_turn, rounds};
use super::{BenchEnvironment, Group};
use anyhow::{Context, Result};
use load::MailRound;
use std::net::Ipv4Addr;
use std::process::Command;
use thermidor_lab::command::output;
use thermidor_lab::home::Home;
use thermidor_lab::home_images;
use thermidor_services::recipe::mail::{CONFIG, DATA, NO_SEARCH_INDEX, mail_image};
use thermidor_tests::homes::apps::{eventually, radiator_of, wait_until_whole};
use thermidor_tests::homes::mail_clients::{MAIL_SERVICE, set_password};
use thermidor_tests::homes::three_radiators::RADIATORS;

pub const GROUP: Group = Group {
    name: "mail",
    about: "mail on three replicas, compared with a plain folder and with docker-mailserver's settings",
    figures: &[
        "mail_delivered",
        "mail_fetched",
        "mail_delivered_dms",
        "mail_fetched_dms",
        "mail_delivery_p99",
        "mail_delivered_index",
        "mail_search",
        "mail_search_common",
    ],
    chosen_by: None,
    run: measure,
};

const PLAIN: &str = "a plain folder";
const UNINDEXED: &str = "the same Dovecot without an index";
/// Messages in the folder that is searched; `THERMIDOR_BENCH_MESSAGES` overrides it.
const SEARCHED_MESSAGES: usize = 20_000;
/// Returns when the index is up to date. The radiator has only this service.
const MAKE_INDEX: &str = "docker exec --user vmail $(docker ps --quiet --filter label=thermidor.home) python3 /usr/share/thermidor/features/search/indexer.py";
const DMS: &str = "docker-mailserver's settings";
const DMS_START: &str = include_str!("../../../mail/docker-mailserver.sh");

fn measure(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    let messages = thermidor_tests::setting("THERMIDOR_BENCH_MESSAGES", SEARCHED_MESSAGES)?;
    let mut home = Home::new(thermidor_tests::lab("bench-mail", &RADIATORS, &home_images())?, RADIATORS[0]);
    home.form()?;
    set_password(&home)?;
    let address = home.lab.floating();
    let radiators = RADIATORS.map(|r| format!("{r}: {{ heats: room, power: 250 }}")).join(", ");
    home.apply(&format!(
        "home: maison\naddress: {address}/24\nradiators: {{ {radiators} }}\nservices:\n{MAIL_SERVICE}\
         volumes:\n  mail: {{ size: 1g, replicas: 3 }}\n"
    ))?;
    wait_until_whole(&home, "mail")?;

    let image = mail_image().reference();
    let read_only = ["--read-only", "--tmpfs", "/run:mode=755", "--tmpfs", "/tmp:mode=1777", &image];
    let plain = start_alone(&mut home, "plain", &[], &read_only)?;
    let unindexed = start_alone(&mut home, "bare", &[NO_SEARCH_INDEX], &read_only)?;
    let dms = start_alone(&mut home, "dms", &[], &["--entrypoint", "bash", &image, "-c", DMS_START])?;

    let sides = [("the home", address), (PLAIN, plain), (DMS, dms), (UNINDEXED, unindexed)];
    for (name, address) in sides {
        eventually(name, || home.lab.as_client(|| load::warm_up(address))?)?;
    }

    let mut measured: [Vec<MailRound>; 4] = Default::default();
    for round in rounds()? {
        for side in in_turn(round, [0, 1, 2, 3]) {
            let (name, address) = sides[side];
            let result = home.lab.as_client(|| load::round(address))?.context(name)?;
            environment.log(format!(
                "round {round}, {name}: {:.0} delivered and {:.0} fetched a second, the slowest delivery {:.3} s",
                result.delivered_per_s,
                result.fetched_per_s,
                quantile(&result.deliveries_s, 1.0)
            ));
            measured[side].push(result);
        }
    }

    let mut all = figures(&measured)?;
    all.extend(search_figures(&home, [address, unindexed], messages)?);
    Ok(all)
}

/// Compares searches in the home with those in the plain folder without an index.
fn search_figures(home: &Home, servers: [Ipv4Addr; 2], messages: usize) -> Result<Vec<Figure>> {
    for server in servers {
        home.lab.as_client(|| load::fill_for_search(server, messages))??;
    }
    radiator_of(home, "mail")?.run("sh", &["-c", MAKE_INDEX])?;

    let aim = Bound::AtMost(if messages <= SEARCHED_MESSAGES { 0.1 } else { 0.5 });
    let mut all = Vec::new();
    for (name, word, wanted) in [("mail_search", "invoice", 0), ("mail_search_common", "boiler", messages)] {
        let mut took_s: [Vec<f64>; 2] = Default::default();
        for round in rounds()? {
            for side in in_turn(round, [0, 1]) {
                let server = servers[side];
                took_s[side].push(home.lab.as_client(|| load::search(server, word, wanted))??);
            }
        }
        all.push(compared(name, "s", &took_s[0], UNINDEXED, &took_s[1])?.with_goal(aim));
    }
    Ok(all)
}

/// `measured` has the rounds of the home, the plain folder, docker-mailserver's settings and the plain folder without
/// an index.
fn figures(measured: &[Vec<MailRound>; 4]) -> Result<Vec<Figure>> {
    let all = |of: fn(&MailRound) -> Vec<f64>| {
        measured.each_ref().map(|side| side.iter().flat_map(of).collect::<Vec<_>>())
    };
    let delivered = all(|round| vec![round.delivered_per_s]);
    let fetched = all(|round| vec![round.fetched_per_s]);
    let [ours, plain, dms, _] = all(|round| round.deliveries_s.clone());

    let aim = Bound::RatioAtLeast(0.8);
    Ok(vec![
        compared("mail_delivered", "1/s", &delivered[0], PLAIN, &delivered[1])?.with_goal(aim),
        compared("mail_fetched", "1/s", &fetched[0], PLAIN, &fetched[1])?.with_goal(aim),
        compared("mail_delivered_dms", "1/s", &delivered[0], DMS, &delivered[2])?,
        compared("mail_fetched_dms", "1/s", &fetched[0], DMS, &fetched[2])?,
        Figure::new("mail_delivery_p99", "s", quantile(&ours, 0.99), ours)
            .with_baseline(DMS, quantile(&dms, 0.99), dms)
            .with_plain_folder(quantile(&plain, 0.99), plain)
            .with_goal(Bound::AtMost(1.0)),
        compared("mail_delivered_index", "1/s", &delivered[1], UNINDEXED, &delivered[3])?,
    ])
}

/// Starts a container on a machine of its own, with the home's accounts and a folder. Returns the machine's address.
fn start_alone(home: &mut Home, name: &str, switches: &[&str], how: &[&str]) -> Result<Ipv4Addr> {
    home.lab.add(name)?.engine_ready()?;
    let machine = home.lab.radiator(name)?;

    let given = radiator_of(home, "mail")?.paths()?.service("mail").join("config");
    output(Command::new("cp").arg("-a").arg(given).arg(machine.dir()))?;
    for file in switches {
        std::fs::write(machine.dir().join("config/current").join(file), "")?;
    }

    let config = format!("--volume={}/config:{CONFIG}:ro", machine.dir().display());
    let data = format!("--volume={}/data/mail:{DATA}", machine.dir().display());
    let run = ["run", "--detach", "--init", "--network=host", &config, &data];
    machine.run("docker", &[&run[..], how].concat())?;
    Ok(machine.address())
}
