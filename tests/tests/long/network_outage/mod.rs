//! A service whose lease runs out is paused. It goes on where it was, unless another radiator has been given it.

mod cgroup_2;
mod only_voter;
mod shop;

use anyhow::{Context, Result, ensure};
use shop::{APP, Instance, LISTENER_PORT, Redis, processes, settle, under_uploads};
use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::thread::sleep;
use std::time::Duration;
use thermidor_lab::Radiator;
use thermidor_lab::home::Home;
use thermidor_lab::promise::ensure_kept;
use thermidor_tests::homes::apps::{
    APP_TIMEOUT_S, declare_apps, eventually, form_with_examples, in_part, radiator_of, wait_until_whole,
    write_project_file,
};
use thermidor_tests::homes::places::{UsbDisk, add_backup, expect, typed};
use thermidor_tests::homes::three_radiators::RADIATORS;

const SECOND: Duration = Duration::from_secs(1);

/// Redis must keep its keys and a client's connection through the fault, and the app its processes, epoch and
/// replicas.
fn goes_on_after(home: &Home, round: &str, fault: impl FnOnce(&Radiator) -> Result<()>) -> Result<()> {
    let active = settle(home)?;
    let mut redis = Redis::connect(home, home.lab.floating())?;
    redis.fill()?;
    let before = Instance::on(active)?;
    ensure!(before.processes.len() >= 3, "{before:?}");

    under_uploads(home, round, || fault(active)).with_context(|| round.to_owned())?;

    redis.has_all_keys().with_context(|| round.to_owned())?;
    settle(home)?;
    let after = Instance::on(active)?;
    ensure!(after == before, "{round}: it was {before:?}, and is {after:?}");
    Ok(())
}

/// Returns the radiators' names, with the active one at `position`.
fn order_with(active: &Radiator, position: usize) -> Vec<&str> {
    let mut order: Vec<&str> = RADIATORS.into_iter().filter(|name| *name != active.name()).collect();
    order.insert(position, active.name());
    order
}

/// Waits until the app's processes exist, but get no processor for a second. Redis and the ticker never sleep so long.
fn wait_until_frozen(radiator: &Radiator) -> Result<()> {
    let schedule = || -> Result<Vec<String>> {
        let read = |pid| Ok(std::fs::read_to_string(format!("/proc/{pid}/status"))?);
        let statuses = processes(radiator).into_iter().map(read).collect::<Result<Vec<String>>>()?;
        let lines = statuses.iter().flat_map(|status| status.lines());
        Ok(lines.filter(|line| line.contains("ctxt_switches")).map(str::to_owned).collect())
    };
    eventually("the app to be frozen", || {
        let before = schedule()?;
        sleep(SECOND);
        ensure!(!before.is_empty() && schedule()? == before, "it runs, or has ended");
        Ok(())
    })
}

#[test]
fn an_app_goes_on_after_cuts_of_3_40_and_180_seconds() -> Result<()> {
    cut_for_3_40_and_180_seconds(&shop::form("cuts", &RADIATORS)?)
}

fn cut_for_3_40_and_180_seconds(home: &Home) -> Result<()> {
    // The active's link returns last, first and second. With the second link the home has a majority.
    for (outage_s, position, apart_s) in [(3, 2, 1), (40, 0, 10), (180, 1, 15)] {
        goes_on_after(home, &format!("cut-{outage_s}"), |active| {
            Ok(home.lab.reboot_switch(outage_s * SECOND, &order_with(active, position), apart_s * SECOND)?)
        })?;
    }
    Ok(home.lab.ensure_no_panic()?)
}

#[test]
fn an_app_goes_on_after_a_cut_of_ten_minutes() -> Result<()> {
    let home = shop::form("long-cut", &RADIATORS)?;
    goes_on_after(&home, "cut-600", |active| {
        Ok(home.lab.reboot_switch(600 * SECOND, &order_with(active, 0), 5 * SECOND)?)
    })?;
    Ok(home.lab.ensure_no_panic()?)
}

#[test]
fn an_app_goes_on_after_a_crash_of_the_only_voters_daemon() -> Result<()> {
    let home = shop::form("only-voter", &RADIATORS[..2])?;
    goes_on_after(&home, "crash", |active| {
        home.wait(APP_TIMEOUT_S, "the app's radiator to be the only voter", |s| {
            s.voters() == 1 && s.leader.as_deref() == Some(active.name())
        })?;

        // With this writer a write-back is always under way, and lasts into the pause.
        let write = "dd if=/dev/urandom of=/data/heavy bs=1M count=128 conv=notrunc";
        let keep_writing =
            format!("{write}; (while [ ! -e /tmp/enough ]; do {write}; done) >/dev/null 2>&1 &");
        in_part(&home, APP, "uploads", &keep_writing)?;

        active.unit("run", |daemon| daemon.down9())?;
        wait_until_frozen(active)?;
        sleep(10 * SECOND);
        active.unit("run", |daemon| daemon.up())?;
        eventually("the writer to be told to end", || {
            in_part(&home, APP, "uploads", "touch /tmp/enough").map(drop)
        })
    })?;
    Ok(home.lab.ensure_no_panic()?)
}

#[test]
fn a_stop_that_is_under_way_gets_its_grace_period_after_a_cut() -> Result<()> {
    let home = form_with_examples("cut-stop", &RADIATORS)?;
    write_project_file(&home, "saver/compose.yaml", include_str!("saver.yaml"))?;
    declare_apps(&home, &["saver: { compose: ./apps/saver, size: 64m }"])?;
    wait_until_whole(&home, "saver")?;
    let active = radiator_of(&home, "saver")?;
    let is_saving = |words: &[String]| words.get(1).is_some_and(|seconds| seconds == "0.25");

    std::thread::scope(|scope| {
        let stop = scope.spawn(|| typed(active, &["stop", "saver"], ""));
        eventually("the app to begin saving", || {
            ensure!(!active.pids_where(is_saving).is_empty(), "it has not got the signal");
            Ok(())
        })?;
        home.lab.reboot_switch(40 * SECOND, &order_with(active, 0), SECOND)?;
        // The command may give up during the cut, but the stop goes on.
        stop.join().expect("the command ends").map(drop)
    })?;
    eventually("the app to end", || {
        ensure!(active.pids_where(|words| words.iter().any(|word| word.contains("/data/saved"))).is_empty());
        Ok(())
    })?;

    eventually("the start", || expect(typed(active, &["start", "saver"], "")?, true, ""))?;
    wait_until_whole(&home, "saver")?;
    ensure!(in_part(&home, "saver", "web", "ls /data")?.contains("saved"), "it was killed while it saved");
    Ok(home.lab.ensure_no_panic()?)
}

#[test]
fn a_cut_during_a_backup_or_a_shutdown_loses_nothing() -> Result<()> {
    let home = shop::form("cut-backup", &RADIATORS)?;
    cut_during_a_backup(&home)?;
    shut_down_during_a_cut(home)
}

fn cut_during_a_backup(home: &Home) -> Result<()> {
    let salon = home.lab.radiator("salon")?;
    settle(home)?;
    UsbDisk::formatted(home, "usb", "ext4")?.plug(salon, "/run/usb")?;
    expect(add_backup(salon, &["/run/usb"], "")?, true, "done")?;
    in_part(home, APP, "uploads", "head -c 30M /dev/urandom > /data/film")?;

    let is_restic = |words: &[String]| words.first().is_some_and(|program| program.ends_with("restic"));
    let is_backup = |words: &[String]| is_restic(words) && words.iter().any(|word| word == "backup");
    goes_on_after(home, "backup", |active| {
        std::thread::scope(|scope| {
            let backup = scope.spawn(|| typed(salon, &["backup", "run"], ""));
            eventually("restic to read the volume", || {
                ensure!(home.lab.radiators().iter().any(|it| !it.pids_where(is_backup).is_empty()));
                Ok(())
            })?;

            home.lab.switch_off()?;
            sleep(10 * SECOND);
            wait_until_frozen(active)?;
            home.lab.switch_on()?;
            // The interrupted backup may fail, but the next one must not.
            backup.join().expect("the command ends").map(drop)
        })
    })?;
    eventually("the next backup", || expect(typed(salon, &["backup", "run"], "")?, true, "done"))
}

/// The shutdown ends the pause, like a power cut. So Redis loses its memory, but no confirmed upload is lost.
fn shut_down_during_a_cut(mut home: Home) -> Result<()> {
    let name = settle(&home)?.name().to_owned();
    home.switch_to(RADIATORS.into_iter().find(|other| *other != name).context("another radiator")?);
    let active = home.lab.radiator(&name)?;

    under_uploads(&home, "shutdown", || {
        home.lab.switch_off()?;
        wait_until_frozen(active)?;
        active.unit("run", |daemon| daemon.down_by(rustix::process::Signal::POWER, 300 * SECOND))??;
        eventually("the app to end, which would hold up the machine's shutdown", || {
            ensure!(processes(active).is_empty(), "it is still there");
            Ok(())
        })?;

        active.power_off()?;
        home.lab.switch_on()?;
        home.wait(APP_TIMEOUT_S, "a failover", |s| s.runs_on(APP).is_some_and(|on| on != name)).map(drop)
    })?;

    active.power_on()?;
    active.unit("run", |daemon| daemon.up())?;
    settle(&home)?;
    Ok(home.lab.ensure_no_panic()?)
}

/// The number of bytes that arrive until the connection ends, or is silent for three seconds.
fn drain(connection: &mut TcpStream) -> Result<usize> {
    connection.set_read_timeout(Some(3 * SECOND))?;
    let mut count = 0;
    loop {
        match connection.read(&mut [0; 4096]) {
            Ok(0) => return Ok(count),
            Ok(read) => count += read,
            Err(e) if matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::ConnectionReset) => {
                return Ok(count);
            }
            Err(e) => return Err(e.into()),
        }
    }
}

/// The number of bytes that have arrived and are not read yet.
fn unread(connection: &TcpStream) -> Result<usize> {
    Ok(rustix::io::ioctl_fionread(connection)?.try_into()?)
}

/// Waits until the connection's window is full, so that the rest stays in its sender's kernel.
fn wait_for_backlog(connection: &TcpStream) -> Result<()> {
    eventually("a backlog", || {
        let before = unread(connection)?;
        sleep(SECOND);
        ensure!(before > 0 && unread(connection)? == before, "its window is not full");
        Ok(())
    })
}

/// The loser is cut off from the other radiators, but not from the client, who reads nothing until after the failover.
#[test]
fn an_isolated_loser_sends_and_writes_nothing_and_is_killed_when_it_learns() -> Result<()> {
    let mut home = shop::form("loser", &RADIATORS)?;
    let name = settle(&home)?.name().to_owned();
    let others: Vec<&str> = RADIATORS.into_iter().filter(|other| *other != name).collect();
    home.switch_to(others[0]);
    let loser = home.lab.radiator(&name)?;

    let listener = home.lab.as_client(|| TcpListener::bind((Ipv4Addr::UNSPECIFIED, LISTENER_PORT)))??;
    listener.set_nonblocking(true)?;
    let (mut outgoing, _) = eventually("the app's own connection", || Ok(listener.accept()?))?;
    outgoing.read_exact(&mut [0])?;

    let mut redis = Redis::connect(&home, loser.address())?;
    let mut download = home.lab.as_client(|| TcpStream::connect((loser.address(), 6379)))??;
    download.write_all(b"SETRANGE film 20000000 .\r\nGET film\r\n")?;
    wait_for_backlog(&outgoing)?;
    wait_for_backlog(&download)?;

    let image = loser.paths()?.volume(APP).join("image");
    let content = || {
        Ok::<_, anyhow::Error>(blake3::Hasher::new().update_reader(std::fs::File::open(&image)?)?.finalize())
    };

    under_uploads(&home, "failover", || {
        others.iter().try_for_each(|other| home.lab.cut(&name, other))?;
        home.wait(APP_TIMEOUT_S, "a failover", |s| s.runs_on(APP).is_some_and(|on| on != name)).map(drop)
    })?;
    wait_until_frozen(loser)?;
    for (name, connection) in [("the app", &mut outgoing), ("the ingress", &mut download)] {
        let arrived = unread(connection)?;
        let late = drain(connection)? - arrived;
        ensure_kept(late == 0, || format!("two actives: {name} of the loser has sent {late} queued bytes"))?;
    }

    let written = content()?;
    redis.send("PING")?;
    sleep(5 * SECOND);
    let is_unchanged = content()? == written;
    ensure_kept(is_unchanged, || "two actives: the loser has written to its image".into())?;

    home.lab.heal()?;
    eventually("the loser to be killed", || {
        ensure!(processes(loser).is_empty(), "it is still there");
        Ok(())
    })?;

    let sent = drain(&mut outgoing)? + drain(&mut download)?;
    let response = redis.read_response();
    ensure_kept(sent == 0 && response.is_err(), || {
        format!("two actives: the loser has sent {sent} bytes, and has answered {response:?}")
    })?;
    ensure!(response.is_err_and(|e| e.kind() != ErrorKind::WouldBlock), "its client is left waiting");
    settle(&home)?;
    Ok(home.lab.ensure_no_panic()?)
}
