//! Mail that was set up by the shortest path fails over, limits what an account sends, and survives a change of its
//! domain.

use crate::long::mail_upkeep::END_CERTIFICATE;
use anyhow::{Context, Result, ensure};
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::Instant;
use thermidor_lab::command::output;
use thermidor_lab::switch;
use thermidor_tests::homes::apps::{eventually, radiator_of};
use thermidor_tests::homes::provider::{ProviderHome, TestSteps};
use thermidor_tests::homes::three_radiators::RADIATORS;

const PASSWORD: &str = "lavande-et-thym-marie";
const NO_ADDRESS: &str = "the home has no floating address";
const WITHOUT: [&str; 2] = ["--without", "dkim,spam-filter,sieve,calendars,auto-update"];

/// A script is warned and gets no address. A person is offered a free one, which skips the address of a machine
/// that drops all packets.
fn floating_address(home: &ProviderHome) -> Result<()> {
    let taken = switch::address(250).to_string();
    let free = switch::address(249).to_string();
    let silent = format!(
        "ip addr add {taken}/24 dev eth0 && nft add table ip silent && nft add chain ip silent in \
                          '{{ type filter hook input priority 0; ip daddr {taken} drop; }}'"
    );
    output(home.home.lab.client("sh").args(["-c", &silent]))?;

    let radiators = RADIATORS.map(|name| format!("  {name}: {{ heats: room, power: 250 }}\n")).concat();
    home.begin_file(&format!("home: maison\nradiators:\n{radiators}"), "")?;
    let printed = home.set_up("example.org", &[&WITHOUT[..], &["--no-wait"]].concat())?;
    ensure!(printed.contains(&format!("warning: {NO_ADDRESS}")), "a script is not warned");
    ensure!(
        home.run(&["status", "--wide"], "")?.contains(&format!("! {NO_ADDRESS}")),
        "`status` does not warn"
    );

    let file = home.file("home.yaml")?.display().to_string();
    let setup = ["mail", "setup", "example.org", "--file", &file, "--no-relay"];
    let question = format!("(Enter for {free}/24): ");
    let forwarded = home.home.lab.floating().to_string();
    let dialogue = [&taken, "192.0.2.1", &forwarded].map(|typed| (question.as_str(), typed));
    home.run_at_terminal(&setup, &[&dialogue[..], &[("Apply? [y/N] ", "y")]].concat(), &[])?;
    let status = home.run(&["status", "--wide"], "")?;
    ensure!(status.contains(&forwarded) && !status.contains(NO_ADDRESS), "{status}");
    Ok(())
}

fn short_password(home: &ProviderHome) -> Result<()> {
    let add = ["mail", "account", "add", "lea"];
    let typed = home.run_at_terminal(&add, &[("password of lea: ", "123456789")], &[]);
    ensure!(typed.is_err_and(|e| e.to_string().contains("fewer than 10 characters")), "a person may type it");
    ensure!(!home.run(&["mail", "account", "ls"], "")?.contains("lea@"), "the account was added");

    for (command, long_enough) in [(&add[..], "thym-sauge"), (&["secret", "set", "mail/marie"], PASSWORD)] {
        let piped = home.run(command, "123456789");
        ensure!(piped.is_err_and(|e| e.to_string().contains("fewer than 10")), "a script may set it");
        home.run(command, long_enough)?;
    }
    Ok(())
}

/// The reader ends only when its connection is reset.
fn pull_plug_under_idle_reader(home: &ProviderHome) -> Result<()> {
    let active = home.active_to_unplug()?;
    let mut reader =
        home.client_command("guards.py", &["idle_until_reset"], 120).stdout(Stdio::piped()).spawn()?;
    let printed = BufReader::new(reader.stdout.take().context("its output")?).lines().next().transpose()?;
    ensure!(printed.as_deref() == Some("idling") && reader.try_wait()?.is_none(), "the reader does not idle");

    active.power_off()?;
    let cut = Instant::now();
    let ended = reader.wait()?;
    println!("  the IDLE session ended {:.1} s after the power cut", cut.elapsed().as_secs_f64());
    ensure!(ended.success(), "the IDLE session was not reset: {ended}");
    home.power_on_after_failover(active)
}

fn limit(home: &ProviderHome) -> Result<()> {
    home.add_setting("send_limit: 3")?;
    eventually("the limit in the container", || {
        let grep =
            ["exec", "thermidor.maison.mail", "grep", "-Fx", "* 3", "/run/thermidor/current/send-limits"];
        Ok(radiator_of(&home.home, "mail")?.run("docker", &grep)?)
    })?;

    home.client("guards.py", &["send_to_two", "250"])?;
    pull_plug_under_idle_reader(home)?;
    home.client("guards.py", &["send_to_two", "421"])?;

    eventually("a mailed event", || {
        let events = home.home.lab.radiator(RADIATORS[0])?.thermidor(&["events", "-o", "json"], 30)?.stdout;
        let events = String::from_utf8(events)?;
        let event = events
            .lines()
            .find(|line| line.contains("a message of marie from") && line.contains("only 3 rec"));
        let event: serde_json::Value = serde_json::from_str(event.with_context(|| events.clone())?)?;
        ensure!(event["mailed"] == true, "{event}");
        Ok(())
    })
}

/// The household writes the records itself, and adds only the address of the new name.
fn new_domain(home: &ProviderHome) -> Result<()> {
    home.client("evening.py", &["certificate"])?;
    for step in [&["zone-begin"][..], &["zone-set", "mail", "1", "A", "203.0.113.10"], &["zone-commit"]] {
        let mut knotc = home.home.lab.client("knotc");
        output(knotc.args(["-s", "/run/internet/knot.sock", step[0], "example.net"]).args(&step[1..]))?;
    }

    let text = std::fs::read_to_string(home.file("home.yaml")?)?;
    let dns =
        text.lines().find(|line| line.trim_start().starts_with("dns:")).context("there is no `dns:`")?;
    home.edit(dns, "      dns: manual")?;
    home.edit("domain: example.org", "domains: [ example.org ]\n      domain: example.net")?;

    home.client("guards.py", &["has_new_name", "mail.example.net"])?;
    home.client("guards.py", &["deliver_by_policy", "mail.example.org"])?;
    let records = home.run(&["mail", "dns"], "")?;
    ensure!(!records.contains("another mail server"), "it does not know its own former name");
    Ok(())
}

fn former_certificate_is_renewed(home: &ProviderHome) -> Result<()> {
    let shown = || {
        Ok::<_, anyhow::Error>(output(&mut home.client_command("evening.py", &["shown_certificate"], 30))?)
    };
    let old = eventually("the certificate of the former name on port 993", shown)?;

    radiator_of(&home.home, "web")?
        .run("docker", &["exec", "thermidor.maison.web", "sh", "-ec", END_CERTIFICATE])?;
    home.home.run_here(&["service", "restart", "web"])?;
    eventually("a new one", || {
        ensure!(shown()? != old, "it still shows {old}");
        Ok(())
    })
}

#[test]
fn mail_fails_over_limits_senders_and_keeps_its_former_name() -> Result<()> {
    let home = &ProviderHome::form("guards", None)?;
    let mut steps = TestSteps::of(home);
    if steps.take("a floating address", || floating_address(home)) {
        steps.take("a short password", || short_password(home));
        steps.take("a new domain", || new_domain(home));
        steps.take("a renewal for the former name", || former_certificate_is_renewed(home));
        steps.take("the limit through a failover", || limit(home));
    }
    steps.end()
}
