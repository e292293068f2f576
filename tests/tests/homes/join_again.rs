//! A radiator leaves, and joins again by one command while its units run. At the end it starts over with a new home.

use anyhow::{Context, Result, ensure};
use std::os::unix::fs::MetadataExt;
use std::time::Duration;
use thermidor_lab::command::until;
use thermidor_lab::home::Status;
use thermidor_model::replica::ResyncMode;
use thermidor_tests::homes::three_radiators::{RADIATORS, RecordHome, SERVICE};
use thermidor_volume::control::VolumeControl;

const YEAR_S: i64 = 365 * 24 * 3_600;
/// What the volume holds besides the lines, in extents of 1 MiB.
const FILLED_EXTENTS: u64 = 48;

/// How many extents the active radiator has sent in the resync that compared all of them.
fn extents_copied(home: &RecordHome, active: &str) -> Result<u64> {
    let control = VolumeControl::new(&home.radiator(active)?.paths()?.run, SERVICE.parse()?);
    let status = tokio::runtime::Runtime::new()?.block_on(control.status())?;
    let resync = status.replicas.values().next_back().and_then(|newest| newest.resync).context("a resync")?;
    ensure!(resync.grade == ResyncMode::Compare, "{resync:?}");
    Ok(resync.extents_copied)
}

/// A token that was created while the clocks were years behind, and before they were set.
fn token_from_the_past(home: &RecordHome, members: &[&str]) -> Result<String> {
    let set =
        |ahead_s| members.iter().try_for_each(|name| home.radiator(name)?.set_clock(ahead_s).context("set"));
    set(-6 * YEAR_S)?;

    let is_reported = || {
        let output = home.radiator(members[0]).ok().and_then(|r| r.thermidor(&["doctor"], 60).ok());
        Ok(output.filter(|output| String::from_utf8_lossy(&output.stdout).contains("!!  clock")))
    };
    until(Duration::from_secs(30), "doctor to notice the clock", is_reported)?;

    let token = home.home.run_on(members[0], &["invite"])?;
    set(0)?;
    Ok(token.trim().to_owned())
}

/// The last member creates a new home while its service runs. The new home has the same name, and no data.
fn start_over(home: &RecordHome, last: &str, others: &[&str]) -> Result<()> {
    for name in others {
        home.home.run_here(&["leave", name, "--yes"])?;
    }

    home.home.run_here(&["init", "maison", "--start-over", "--yes"])?;
    home.declare("")?;
    let is_new = |s: &Status| s.runs_on(SERVICE) == Some(last);
    home.home.wait(60, "the new home's service", is_new)?;

    let radiator = home.radiator(last)?;
    let files = radiator.run("docker", &["exec", "thermidor.maison.record", "ls", "/data"])?;
    ensure!(!files.contains("filler"), "{files}");
    let kept = radiator.paths()?.data.join("volumes/former.2/record/image").metadata()?;
    ensure!(kept.blocks() * 512 > FILLED_EXTENTS << 20, "the old data is kept");
    // No mount and no protection is left in the way of a person who deletes it.
    radiator.run("sh", &["-c", r#"cd "$THERMIDOR_DATA" && rm -r former.2 volumes/former.2"#])?;

    // The daemon of a home with another name would never clean up the old containers and networks.
    home.home.run_here(&["init", "chalet", "--start-over", "--yes"])?;
    let remaining = radiator.run("sh", &["-c", "docker ps --all && docker network ls"])?;
    ensure!(!remaining.contains("thermidor.maison."), "{remaining}");
    Ok(())
}

#[test]
fn a_radiator_that_left_joins_again_by_one_command_and_gets_only_the_differences() {
    let mut home = RecordHome::form_on("again", &|o| o.own_clocks = true, &[]).unwrap();
    let active = home.active().unwrap();
    let leaves = RADIATORS.into_iter().rfind(|name| *name != active).unwrap();
    let stay: Vec<&str> = RADIATORS.into_iter().filter(|name| *name != leaves).collect();
    let leave_and_join = |home: &RecordHome| -> Result<()> {
        let fill = format!("dd if=/dev/urandom of=/data/filler bs=1M count={FILLED_EXTENTS} conv=fsync");
        home.radiator(&active)?.run("docker", &["exec", "thermidor.maison.record", "sh", "-c", &fill])?;
        let radiator = home.radiator(leaves)?;
        let data = radiator.paths()?.data;
        let image = || Ok::<_, anyhow::Error>(data.join("volumes/record/image").metadata()?.ino());
        let before = image()?;

        let token = token_from_the_past(home, &stay)?;
        let output = home.home.expect_refusal_on(leaves, &["join", &token])?;
        ensure!(output.contains("belongs to a home already"), "{output}");

        home.wait_until_healed()?;
        home.home.run_here(&["leave", leaves, "--yes"])?;
        // Its firewall keeps the others from one port.
        let rules = "add table inet wall; add chain inet wall input { type filter hook input priority 0; }; \
                     add rule inet wall input tcp dport 7471 drop";
        radiator.run("nft", &[rules])?;
        let joined = radiator.thermidor(&["join", &token], 90)?;
        radiator.run("nft", &["delete table inet wall"])?;

        let output = String::from_utf8_lossy(&joined.stderr);
        println!("{output}");
        ensure!(joined.status.success() && output.contains("the firewall closes TCP 7471;"), "{output}");
        let tried = format!("✓ the home reaches {leaves} at {}", home.home.listener(leaves)?);
        ensure!(output.lines().last() == Some(&tried), "{output}");

        home.wait_until_healed()?;
        ensure!(image()? == before, "its image is used again");
        let copied = extents_copied(home, &active)?;
        ensure!(copied < FILLED_EXTENTS / 2, "{copied} extents were sent");

        // Guard, ingress and volume process have the new identity.
        home.home.run_here(&["move", SERVICE, leaves])?;
        home.home
            .wait(60, "the service to run there", |s: &Status| s.runs_on(SERVICE) == Some(leaves))
            .map(drop)
    };

    home.audit_during(leave_and_join).unwrap();
    home.check_replicas().unwrap();
    home.home.switch_to(leaves);
    start_over(&home, leaves, &stay).unwrap();
}
