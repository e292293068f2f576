//! A new home of one machine works through its to-dos, and meets the problems of what it has set up.

use super::household::*;
use crate::long::verdict::server;
use anyhow::{Context, Result, ensure};
use std::fs;
use thermidor_lab::home::Home;
use thermidor_model::ProblemCode::*;
use thermidor_tests::homes::apps::{eventually, move_app};
use thermidor_tests::homes::places::{UsbDisk, shell};

const USB: &str = "/run/usb";

#[test]
fn each_to_do_ends_when_its_advice_is_followed() -> Result<()> {
    let mut home = new_home("remedies-to-do", &["salon"], None)?;
    fs::write(home.lab.radiator("salon")?.dir().join("home.yaml"), YAML)?;
    let advice = shown(&home, NotDeclared)?;
    advice.run("thermidor apply", "y\n")?;
    advice.is_cured()?;
    notifications_and_heat(&home)?;
    backups(&home)?;

    home.lab.add("bureau")?.engine_ready()?;
    invite(&home, "bureau")?;
    let advice = shown(&home, NoFloatingAddress)?;
    advice.edit("address:", "radiators:", &format!("address: {}/24\nradiators:", home.lab.floating()))?;
    advice.is_cured()?;
    move_app(&home, "notes", "bureau")?;

    home.lab.add_witness("pi")?;
    invite(&home, "pi")?;
    verdict(&home, "nothing to be left", |it| it.to_do.is_empty() && it.text.contains("survives the loss"))?;

    home.lab.radiator("bureau")?.power_off()?;
    greets(&home, home.lab.floating(), 8080, "hello")
}

fn invite(home: &Home, name: &str) -> Result<()> {
    let printed = shown(home, NoFailover)?.run("thermidor invite", "")?;
    let machine = home.lab.radiator(name)?;
    let token = printed.lines().find(|line| line.starts_with("thermidor-1")).context("no token")?;
    let join = printed
        .lines()
        .find_map(|line| line.split_once("run: "))
        .context("no command")?
        .1
        .replace("TOKEN", token);
    // The lab's machines share a host name, and have no systemd.
    terminal(machine, &format!("{join} --radiator {name} --listen {} </dev/null", home.listener(name)?), "")?;
    home.start_units(name, machine.has_engine())
}

fn notifications_and_heat(home: &Home) -> Result<()> {
    let (address, requests) = server(home);
    let wait_for_notification = |text: &str| {
        eventually(text, || {
            let all = requests.lock();
            all.iter()
                .find(|(to, _)| to.contains(text))
                .map(|(to, _)| to.clone())
                .with_context(|| format!("{all:?}"))
        })
    };

    let right = format!("'http://{address}/topic'");
    let wrong = format!("'http://{}:1/topic'", address.ip());
    let advice = shown(home, NobodyToNotify)?;
    advice.edit(
        "notify:",
        "radiators:",
        &format!("page: {{}}\n{}\nradiators:", advice.code("notify:")?.replace("URL", &right)),
    )?;
    advice.is_cured()?;

    let sensor = home.lab.radiator("salon")?.dir().join("sensor");
    fs::write(&sensor, "21")?;
    home.run_here(&["target", "salon", "18"])?;
    shown(home, TargetUnfollowed)?.edit(
        "sensor:",
        "30 }",
        &format!("30, sensor: {{ command: {{ run: [cat, {}], stale: 20s }} }} }}", sensor.display()),
    )?;
    let advice = shown_with(home, TargetUnfollowed, "at the top level")?;
    advice.edit("filler:", "radiators:", &format!("{}\nradiators:", advice.code("filler:")?))?;
    advice.is_cured()?;

    fs::remove_file(&sensor)?;
    let advice = shown(home, Heat)?;
    let sent = wait_for_notification("title=%5Bmaison%5D+salon+may+not+be+heated+properly&priority=3")?;
    ensure!(sent.contains("&click=https%3A%2F%2Fmaison.local%3A"), "{sent}");
    advice.says("check the sensor's battery")?;
    fs::write(&sensor, "21.5")?;
    advice.is_cured()?;
    ensure!(advice.run("thermidor sensor test", "")?.contains("21.5"));

    edit(home, &right, &wrong)?;
    // The home notifies of each new admin.
    home.run_here(&["page", "token", "monitor", "--role", "admin"])?;
    let advice = shown(home, NotifyFails)?;
    advice.edit("notify:", &wrong, &right.replace("topic", "corrected"))?;
    advice.run("thermidor notify test", "")?;
    advice.is_cured()?;
    wait_for_notification("/corrected").map(drop)
}

fn backups(home: &Home) -> Result<()> {
    let salon = home.lab.radiator("salon")?;
    let disk = UsbDisk::formatted(home, "usb", "ext4")?;
    disk.plug(salon, USB)?;
    let advice = shown(home, NoBackup)?;
    // Into a pipe the command prints no kit, so the kit remains to do.
    let printed =
        terminal(salon, &format!("{} | cat", advice.code("thermidor add")?), &format!("{USB}\ny\n"))?;
    ensure!(printed.contains("notes at disk: done"));
    advice.is_cured()?;

    let advice = shown(home, NoKit)?;
    advice.run("thermidor kit", "")?;
    advice.is_cured()?;

    shell(salon, &format!("until umount {USB}; do sleep 0.2; done"))?;
    home.expect_refusal_on("salon", &["backup", "run"])?;
    let advice = shown(home, BackupAtRisk)?;
    disk.plug(salon, USB)?;
    ensure!(advice.run("thermidor backup run", "")?.contains("notes at disk: done"));
    advice.is_cured()?;
    home.run_here(&["backup", "check", "notes", "--drill"]).map(drop)
}
