//! `install`: how long two bare machines take until mail answers, what clients notice of an upgrade, and the size of
//! package and program.

use super::figures::{Bound, Figure};
use super::{BenchEnvironment, Group};
use anyhow::{Context, Result};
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
    chosen_by: None,
    run: measure,
};

fn once(name: &'static str, unit: &'static str, value: f64) -> Figure {
    Figure::new(name, unit, value, vec![value])
}

fn script(path: &str) -> Command {
    Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path))
}

fn measure(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    Ok([sizes(environment)?, on_machines(environment)?].concat())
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

fn on_machines(environment: &BenchEnvironment) -> Result<Vec<Figure>> {
    environment.log("starting three machines; without KVM this takes 20 to 45 minutes");
    let text = output(script("three-machines.sh").arg(&environment.thermidor))?;

    let reported = |name| largest_figure(&text, name);
    let apt = reported("install")?;
    let init = reported("init")?;
    let join = reported("join")?;
    let add = reported("add")?;
    environment.log(format!(
        "{} connections and {} messages during the upgrade",
        reported("connections")?,
        reported("messages")?
    ));

    Ok(vec![
        once("upgrade_refused", "connections", reported("refused")?).with_requirement(Bound::AtMost(0.0)),
        once("upgrade_lost", "messages", reported("lost")?).with_requirement(Bound::AtMost(0.0)),
        once("upgrade_wait_max", "s", reported("wait")?),
        once("install_apt", "s", apt),
        once("install_init", "s", init),
        once("install_join", "s", join),
        once("install_add_mail", "s", add),
        once("install_total", "s", apt + init + join + add).with_goal(Bound::AtMost(300.0)),
    ])
}

/// Reads a figure from lines such as `salon: figure init 12`. If several machines take a step, the slowest counts.
fn largest_figure(text: &str, name: &str) -> Result<f64> {
    let mark = format!(": figure {name} ");
    let reported = text.lines().filter_map(|line| line.split_once(&mark)?.1.trim().parse::<f64>().ok());
    reported.reduce(f64::max).with_context(|| format!("the machines did not report `{name}`:\n{text}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_takes_as_long_as_on_the_slower_machine() {
        let text =
            "salon: figure install 12\nbureau: Done\nbureau: figure install 31\r\nsalon: figure init 4\n";
        assert_eq!(largest_figure(text, "install").unwrap(), 31.0);
        assert!(largest_figure(text, "join").is_err());
    }
}
