//! An only voter keeps its majority when the switch reboots, and must not take the other radiator for dead.

use super::SECOND;
use super::shop::{self, APP, Instance, Redis};
use anyhow::{Result, ensure};
use thermidor_lab::home::{Home, Status};
use thermidor_tests::homes::apps::{
    APP_TIMEOUT_S, declare_apps, eventually, wait_for_address_at, wait_until_whole, write_project_file,
};

/// The principal service by its name, so that the vote stays with it.
const BELL: &str = "\
services:
  web:
    image: python:3.11-slim
    init: true
    command: python3 -m http.server 8001
    ports: [ \"8001:8001\" ]
";

fn salon_gets_a_second_link(home: &Home) -> Result<()> {
    let script = "ip link add lan0 type veth peer name router0; ip link set lan0 up; ip link set router0 up
                  ip addr add 192.0.2.2/24 dev lan0; ip route add default via 192.0.2.1";
    Ok(home.lab.radiator("salon")?.run("sh", &["-ec", script]).map(drop)?)
}

#[test]
fn an_only_voter_that_loses_its_carrier_takes_nothing_from_the_other_radiator() -> Result<()> {
    let home = shop::form("carrier", &["salon", "bureau"])?;
    write_project_file(&home, "bell/compose.yaml", BELL)?;
    let bell = "bell: { compose: ./apps/bell, size: 64m, place: { only: [salon] }, replicas: 1 }";
    declare_apps(&home, &[bell, "shop: { compose: ./apps/shop, size: 256m }"])?;
    wait_until_whole(&home, APP)?;

    eventually("the move to be accepted", || home.run_here(&["move", APP, "bureau"]))?;
    let are_apart = |s: &Status| {
        s.runs_on(APP) == Some("bureau")
            && s.runs_on("bell") == Some("salon")
            && s.member("bureau").is_some_and(|it| !it.votes)
    };
    home.wait(APP_TIMEOUT_S, "the shop to run away from the vote", are_apart)?;
    wait_until_whole(&home, APP)?;
    wait_for_address_at(&home, "bell")?;

    let bureau = home.lab.radiator("bureau")?;
    let mut redis = Redis::connect(&home, home.lab.floating())?;
    redis.fill()?;
    let before = Instance::on(bureau)?;
    home.lab.reboot_switch(12 * SECOND, &["salon", "bureau"], 4 * SECOND)?;

    redis.has_all_keys()?;
    let after = Instance::on(bureau)?;
    ensure!(after == before, "it was {before:?}, and is {after:?}");

    // The link may also be a cable between the two, beside the voter's link to the house.
    salon_gets_a_second_link(&home)?;
    bureau.power_off()?;
    home.lab.switch_off()?;
    home.wait(APP_TIMEOUT_S, "a failover", |s| s.runs_on(APP) == Some("salon"))?;
    Ok(home.lab.ensure_no_panic()?)
}
