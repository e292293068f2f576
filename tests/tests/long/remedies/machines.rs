//! What goes wrong with the machines of a home of three.

use super::household::*;
use anyhow::{Result, ensure};
use thermidor_lab::radiator::ENGINE;
use thermidor_lab::{CLIENT, switch};
use thermidor_model::ProblemCode::*;
use thermidor_tests::homes::apps::{eventually, in_part, move_app, wait_until_whole};
use thermidor_tests::homes::places::shell;

#[test]
fn the_remedies_for_a_machine_work() -> Result<()> {
    let home = &new_home("remedies-machines", &["salon", "bureau", "cave"], Some(600))?;
    let bureau = home.lab.radiator("bureau")?;
    let cave = home.lab.radiator("cave")?;
    let floating = home.lab.floating();

    let head = "address: 192.0.2.50/24\nradiators:\n  bureau: { heats: room, power: 30 }\n  cave: { heats: room, power: 30 }";
    home.apply(&YAML.replace("radiators:", head))?;
    let advice = shown(home, FloatingAddressMissing)?;
    advice.edit("address:", "192.0.2.50", &floating.to_string())?;
    advice.is_cured()?;
    greets(home, floating, 8080, "hello")?;

    let runs_there_again = |advice: &Advice<'_>, name| {
        advice.is_cured()?;
        move_app(home, "notes", name)?;
        is_well(home)
    };

    // A unit that the radiator needs is down.
    move_app(home, "notes", "salon")?;
    for (radiator, unit, code) in
        [(bureau, ENGINE, Engine), (cave, "guard", Guard), (bureau, "ingress", Ingress)]
    {
        radiator.unit(unit, |unit| unit.down9())?;
        let advice = shown(home, code)?;
        advice.run_there()?;
        runs_there_again(&advice, radiator.name())?;
    }

    // A firewall drops the app's port.
    shell(
        cave,
        "nft 'add table inet filter; add chain inet filter input { type filter hook input priority 0; }; \
                 add rule inet filter input tcp dport 8080 drop'",
    )?;
    let advice = shown(home, Firewall)?;
    advice.run_there()?;
    advice.is_cured()?;

    // Containers have no way out.
    let _outside = home.lab.as_client(|| std::net::TcpListener::bind("0.0.0.0:9000"))??;
    let call = format!(
        "python3 -c 'import socket; socket.create_connection((\"{}\", 9000), 3)'",
        switch::address(CLIENT)
    );
    shell(bureau, "nft flush ruleset")?;
    let advice = shown(home, NoWayOut)?;
    ensure!(in_part(home, "notes", "app", &call).is_err());
    advice.run_there()?;
    runs_there_again(&advice, "bureau")?;
    eventually("the way out", || in_part(home, "notes", "app", &call))?;

    cave.fill_disk()?;
    let advice = shown(home, DiskFull)?;
    advice.says("free some space")?;
    cave.free_disk()?;
    runs_there_again(&advice, "cave")?;

    // The majority is lost.
    wait_until_whole(home, "notes")?;
    [bureau, cave].iter().try_for_each(|it| it.power_off())?;
    let advice = shown_with(home, NoQuorum, "switch on what is off")?;
    [bureau, cave].iter().try_for_each(|it| it.power_on())?;
    runs_there_again(&advice, "salon")?;

    wait_until_whole(home, "notes")?;
    cave.power_off()?;
    let advice = shown(home, RadiatorUnreachable)?;
    advice.run("thermidor off", "y\n")?;
    advice.is_cured()?;

    // Two radiators are switched off, and one returns.
    terminal(home.lab.radiator("salon")?, "thermidor off bureau --power-off", "y\n")?;
    bureau.power_off()?;
    greets(home, floating, 8080, "hello")?;
    let degraded = shown(home, VolumeDegraded)?;
    degraded.says("switch on another radiator")?;
    cave.power_on()?;
    // The last report of bureau counts for a few seconds more.
    let advice = shown_with(home, RadiatorStillOff, "cave")?;
    advice.run("thermidor on", "")?;
    degraded.has_ended()?;
    advice.is_cured()
}
