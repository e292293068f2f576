//! The only radiator with all data of a volume dies while a majority of the home still works. A person promotes an
//! older replica, and the home continues from that.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::time::Duration;
use thermidor_api::states::RadiatorState;
use thermidor_lab::command::until;
use thermidor_tests::homes::three_radiators::{RADIATORS, RecordHome, SERVICE};

const LAMP: &str = "  lamp:\n    image: thermidor/record:1\n    command: [\"sleep\", \"infinity\"]\n    \
                    volumes: [ \"shade:/data\" ]\n    stop_grace_period: 1s\n";
const SHADE: &str = "  shade: { size: 64m, replicas: 2, durability: 1 }\n";
const TIMEOUT: Duration = Duration::from_secs(60);

/// The radiators with a replica of the volume, and whether each is in sync.
fn holders(home: &RecordHome) -> Result<Vec<(String, bool)>> {
    let text = home.home.run_here(&["volume", "show", "shade", "-o", "json"])?;
    let shown: Value = serde_json::from_str(&text)?;
    let replicas = shown["items"][0]["replicas"].as_array().context("replicas")?.clone();
    let each = replicas.iter().map(|r| Some((r["radiator"].as_str()?.to_owned(), r["in_sync"].as_bool()?)));
    each.collect::<Option<_>>().context("a replica's name")
}

#[test]
fn an_older_replica_is_promoted_where_the_last_in_sync_radiator_died_and_a_majority_lives() {
    let mut home = RecordHome::form("promote").unwrap();
    home.declare_with(LAMP, SHADE).unwrap();
    home.home.wait(60, "the lamp", |s| s.runs_on("lamp").is_some()).unwrap();
    let both = until(TIMEOUT, "two replicas in sync", || {
        let holders = holders(&home).unwrap_or_default();
        Ok((holders.len() == 2 && holders.iter().all(|(_, in_sync)| *in_sync)).then_some(holders))
    })
    .unwrap();

    let status = home.home.wait(10, "the lamp", |s| s.runs_on("lamp").is_some()).unwrap();
    let newer = status.runs_on("lamp").unwrap().to_owned();
    let older = both.iter().map(|(name, _)| name).find(|name| **name != newer).unwrap().clone();
    home.run_commands_away_from(&[&newer, &older]).unwrap();

    home.radiator(&older).unwrap().power_off().unwrap();
    until(TIMEOUT, "the older replica to be left behind", || {
        let holders = holders(&home).unwrap_or_default();
        Ok(holders.contains(&(older.clone(), false)).then_some(()))
    })
    .unwrap();

    // The radiator may have lost its lease during the election; then it starts the lamp again.
    let write = "docker exec thermidor.maison.lamp sh -c 'echo late >/data/late; sync'";
    let radiator = home.radiator(&newer).unwrap();
    until(TIMEOUT, "a late write", || Ok(radiator.run("sh", &["-c", write]).ok())).unwrap();

    home.radiator(&newer).unwrap().power_off().unwrap();
    home.radiator(&older).unwrap().power_on().unwrap();
    let names_holder = |s: &thermidor_lab::home::Status| {
        let reason = s.service("lamp").map(|l| l.reason.clone()).unwrap_or_default();
        reason.contains(&format!("{newer} alone has the latest data of shade"))
    };
    home.home.wait(60, "the status to name the radiator with the data", names_holder).unwrap();

    let promoted = || -> Result<()> {
        home.home.run_here(&["volume", "promote", "shade", &older, "--accept-loss"])?;
        Ok(())
    };
    until(TIMEOUT, "the older replica to be promoted", || Ok(promoted().ok())).unwrap();
    home.home.wait(60, "the lamp", |s| s.runs_on("lamp") == Some(&older)).unwrap();

    home.radiator(&newer).unwrap().power_on().unwrap();
    let whole = |s: &thermidor_lab::home::Status| {
        let on = |name: &&str| s.member(name).is_some_and(|m| m.state == RadiatorState::On && m.votes);
        s.runs_on(SERVICE).is_some() && RADIATORS.iter().all(on)
    };
    home.home.wait(120, "everybody to be back", whole).unwrap();

    let check_outcome = || -> Result<()> {
        let list = "docker exec thermidor.maison.lamp sh -c 'ls /data'";
        let radiator = home.radiator(&older)?;
        let seen = until(TIMEOUT, "the lamp's files", || Ok(radiator.run("sh", &["-c", list]).ok()))?;
        ensure!(!seen.contains("late"), "it is of another line: {seen}");

        let events = home.home.run_here(&["events"])?;
        ensure!(events.contains("was promoted by command; later writes are lost"), "{events}");
        ensure!(events.contains("lamp is down"), "{events}");
        let named = events.split_once("volumes/shade/image.").and_then(|(_, rest)| rest.split_once(".aside"));
        let (id, _) = named.context("the file with the later writes is named")?;
        let folder = home.radiator(&newer)?.dir().join("data/volumes/shade");
        let files = [format!("image.{id}.aside"), "image".to_owned()];
        ensure!(files.iter().any(|file| folder.join(file).exists()), "{files:?} in {}", folder.display());
        Ok(())
    };
    check_outcome().unwrap();
}
