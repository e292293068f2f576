//! `install`: how long two bare machines take until mail answers, what clients notice of an upgrade, and the size of
//! package and program.

use super::figures::{Bound, Figure};
use super::{BenchEnvironment, Group};
use crate::homes::packaged::PackagedHome;
use anyhow::{Context, Result, ensure};
use std::path::Path;
use std::process::Command;
use thermidor_lab::command::output;

pub const GROUP: Group = Group {
    name: "install",
    about: "from two bare machines to mail, an upgrade under mail, and the package's size",
    figures: &[
        "package_size",
        "program_size",
        "upgrade_refused",
        "upgrade_lost",
        "upgrade_wait_max",
        "install_apt",
        "install_init",
        "install_join",
        "install_add_mail",
        "install_total",
    ],
    run: measure,
};

fn once(name: &'static str, unit: &'static str, value: f64) -> Figure {
    Figure::new(name, unit, value, vec![value])
}

fn script(path: &str) -> Command {
    Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join(path))
}

fn measure(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    Ok([sizes(environment)?, upgrade(environment)?, installation(environment)?].concat())
}

fn sizes(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    let folder = tempfile::tempdir_in(&environment.scratch)?;
    output(script("../scripts/package").env("PROGRAM", &environment.thermidor).env("OUTPUT", folder.path()))?;
    let package = std::fs::read_dir(folder.path())?.next().context("no package was built")??.path();
    output(Command::new("dpkg-deb").arg("--extract").arg(&package).arg(folder.path()))?;
    let mib = |file: &Path| anyhow::Ok(file.metadata()?.len() as f64 / f64::from(1 << 20));
    Ok(vec![
        once("package_size", "MiB", mib(&package)?),
        once("program_size", "MiB", mib(&folder.path().join("usr/bin/thermidor"))?),
    ])
}

fn upgrade(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    let home = PackagedHome::form("bench-upgrade")?;
    let clients = home.under_mail(|| {
        let (done, text) = home.upgrade(&[&home.package("2")])?;
        ensure!(done && home.outdated().is_empty(), "{text}");
        Ok(())
    })?;
    environment.log(format!(
        "{} connections and {} messages during the upgrade",
        clients.connections, clients.messages
    ));
    Ok(vec![
        once("upgrade_refused", "connections", clients.refused as f64).with_requirement(Bound::AtMost(0.0)),
        once("upgrade_lost", "messages", clients.lost as f64).with_requirement(Bound::AtMost(0.0)),
        once("upgrade_wait_max", "s", clients.longest_wait_ms as f64 / 1000.0),
    ])
}

fn installation(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    environment.log("starting two machines; without KVM this takes about a quarter of an hour");
    let text = output(script("two-machines.sh").arg(&environment.thermidor))?;
    let [apt, init, join, add] = ["install", "init", "join", "add"].map(|name| step_seconds(&text, name));
    let (apt, init, join, add) = (apt?, init?, join?, add?);
    Ok(vec![
        once("install_apt", "s", apt),
        once("install_init", "s", init),
        once("install_join", "s", join),
        once("install_add_mail", "s", add),
        once("install_total", "s", apt + init + join + add).with_goal(Bound::AtMost(300.0)),
    ])
}

/// The time of a step on the slower machine, from lines such as `salon: step init 12`.
fn step_seconds(text: &str, name: &str) -> Result<f64> {
    let mark = format!(": step {name} ");
    let times = text.lines().filter_map(|line| line.split_once(&mark)?.1.trim().parse::<f64>().ok());
    times.reduce(f64::max).with_context(|| format!("the machines did not report the step `{name}`:\n{text}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_takes_as_long_as_on_the_slower_machine() {
        let text = "salon: step install 12\nbureau: Done\nbureau: step install 31\r\nsalon: step init 4\n";
        assert_eq!(step_seconds(text, "install").unwrap(), 31.0);
        assert!(step_seconds(text, "join").is_err());
    }
}
