//! The floating address moves to another radiator: an idle client's connection is closed, so that it does not wait for
//! ever, and a planned move turns nobody away and cuts nobody twice.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};
use thermidor_ingress::IngressStatus;
use thermidor_lab::client::Stop;
use thermidor_lab::client::connect_probe::{self, ConnectReport};
use thermidor_lab::client::line_protocol::Lines;
use thermidor_lab::command::until;
use thermidor_lab::home::Status;
use thermidor_tests::homes::three_radiators::{RADIATORS, RecordHome, SERVICE};

const TIMEOUT: Duration = Duration::from_secs(90);

/// The service starts slowly once if it finds a file, as it would on a busy machine: for longer than an ordinary drain of
/// the address lasts.
const SLOW_ON_REQUEST: &str = r#"    command: [ sh, -c, "if rm /data/slow; then sleep 18; fi; exec perl /usr/local/bin/record" ]
    ports:"#;

const CONNECT_INTERVAL: Duration = Duration::from_millis(20);
/// The clients of a test that has failed end after this time.
const CLIENTS_TIMEOUT: Duration = Duration::from_secs(120);
/// How many clients are greeted before a radiator goes off, and again afterwards.
const GREETINGS: u64 = 50;

/// Waits until service and address are together on a radiator other than `previous`, and returns it.
fn wait_until_together(home: &RecordHome, previous: &str) -> String {
    let both =
        |s: &Status| s.address_holder().is_some_and(|h| h != previous && s.runs_on(SERVICE) == Some(h));
    let status = home.home.wait(60, "the address to be where the service is", both).unwrap();
    status.address_holder().unwrap().to_owned()
}

/// A client that only listens after the greeting, like a phone's mail program. Returns how and after how long the
/// connection ended.
fn idle(home: &RecordHome, greeted: impl FnOnce() + Send) -> (ErrorKind, Duration) {
    let at: SocketAddr = home.service_address().parse().unwrap();
    let listen = || {
        let mut lines = Lines::greeted_listener(at).unwrap();
        greeted();
        let since = Instant::now();
        (lines.read_line().unwrap_err().kind(), since.elapsed())
    };
    home.home.lab.as_client(listen).unwrap()
}

fn assert_closed((end, after): (ErrorKind, Duration)) {
    println!("{end:?} after {} ms", after.as_millis());
    assert!(matches!(end, ErrorKind::ConnectionReset | ErrorKind::UnexpectedEof), "{end:?} after {after:?}");
}

fn who_idles_at_a_radiator_that_loses_its_power_is_reset(home: &mut RecordHome) {
    const CLIENTS: usize = 5;
    let dead = wait_until_together(home, "");
    home.run_commands_away_from(&[&dead]).unwrap();
    let at: SocketAddr = home.service_address().parse().unwrap();
    let clients =
        home.home.lab.as_client(|| [(); CLIENTS].map(|()| Lines::greeted_listener(at).unwrap())).unwrap();

    for other in RADIATORS.into_iter().filter(|r| *r != dead) {
        let run = home.radiator(other).unwrap().paths().unwrap().run;
        let known = || Ok(IngressStatus::read(&run).filter(|status| status.clients_elsewhere >= CLIENTS));
        until(TIMEOUT, "the other radiators to know the clients", known).unwrap();
    }

    let radiator = home.radiator(&dead).unwrap();
    let began = Instant::now();
    radiator.power_off().unwrap();
    for mut client in clients {
        assert_eq!(client.read_line().unwrap_err().kind(), ErrorKind::ConnectionReset);
    }
    println!("idle clients were reset {} ms after the power cut", began.elapsed().as_millis());

    radiator.power_on().unwrap();
    radiator.engine_ready().unwrap();
    home.wait_until_healed().unwrap();
}

/// One client listens and comes back whenever it is cut; others keep coming, and leave after the greeting.
fn a_slow_move_turns_nobody_away_and_cuts_a_client_once(home: &RecordHome) {
    let at: SocketAddr = home.service_address().parse().unwrap();
    let connect = || home.home.lab.as_client(|| Lines::greeted_listener(at)).unwrap();

    let has_command = || {
        let is_slow = |r: &&str| {
            let shown =
                home.radiator(r).unwrap().run("docker", &["ps", "--no-trunc", "--format", "{{.Command}}"]);
            shown.is_ok_and(|commands| commands.contains("/data/slow"))
        };
        Ok(RADIATORS.iter().any(is_slow).then_some(()))
    };
    until(TIMEOUT, "the service to run its new command", has_command).unwrap();
    home.wait_until_healed().unwrap();

    let previous = wait_until_together(home, "");
    let to = RADIATORS.into_iter().find(|r| *r != previous).unwrap();
    home.radiator(&previous)
        .unwrap()
        .run("sh", &["-c", "touch $THERMIDOR_DATA/volumes/record/mnt/slow"])
        .unwrap();

    let mut listener = connect().unwrap();
    let is_over = AtomicBool::new(false);
    let (began, mut came_back, visits) = std::thread::scope(|scope| {
        let visitors = scope.spawn(|| {
            let began = Instant::now();
            let mut visits = Vec::new();
            while !is_over.load(Ordering::Relaxed) && began.elapsed() < CLIENTS_TIMEOUT {
                visits.push(scope.spawn(|| connect().map(drop)));
                std::thread::sleep(CONNECT_INTERVAL * 5);
            }
            visits.into_iter().map(|visit| visit.join().unwrap()).collect::<Vec<_>>()
        });
        let began = Instant::now();
        let comes_back = scope.spawn(move || {
            assert_closed((listener.read_line().unwrap_err().kind(), began.elapsed()));
            connect().unwrap()
        });
        home.home.run_here(&["move", SERVICE, to]).unwrap();
        let came_back = comes_back.join().unwrap();
        println!("the client was greeted again {} ms after the move began", began.elapsed().as_millis());
        assert_eq!(wait_until_together(home, &previous), to);
        is_over.store(true, Ordering::Relaxed);
        (began, came_back, visitors.join().unwrap())
    });

    let failures: Vec<_> = visits.iter().filter(|visit| visit.is_err()).collect();
    println!("{} new connections in {} ms", visits.len(), began.elapsed().as_millis());
    assert!(visits.len() > 10 && failures.is_empty(), "{} of {}: {failures:?}", failures.len(), visits.len());
    came_back.send_line("PUT still-connected").unwrap();
    came_back.read_line().expect("the client is not cut a second time");
}

/// The radiator wakes up without the address, and must close the connections that clients made to that address.
fn who_idles_at_a_radiator_that_freezes_hears_of_its_end_once_it_wakes(home: &mut RecordHome) {
    let frozen = wait_until_together(home, "");
    home.run_commands_away_from(&[&frozen]).unwrap();
    let home = &*home;

    let (greeted, is_greeted) = mpsc::channel();
    std::thread::scope(|scope| {
        let client = scope.spawn(move || idle(home, move || greeted.send(()).unwrap()));
        is_greeted.recv().unwrap();
        home.radiator(&frozen).unwrap().freeze().unwrap();
        wait_until_together(home, &frozen);
        home.radiator(&frozen).unwrap().thaw().unwrap();
        assert_closed(client.join().unwrap());
    });
    home.wait_until_healed().unwrap();
}

fn nobody_is_turned_away_while_a_radiator_goes_off(home: &RecordHome) {
    let off = wait_until_together(home, "");
    let to: SocketAddr = home.service_address().parse().unwrap();
    let stop = Stop::default();
    let greeted = AtomicU64::new(0);
    let count = |so_far: &ConnectReport| greeted.store(so_far.greeted, Ordering::Relaxed);
    let connect = || connect_probe::run_with_progress(to, CONNECT_INTERVAL, CLIENTS_TIMEOUT, &stop, count);

    let wait_for_greetings = || {
        let wanted = greeted.load(Ordering::Relaxed) + GREETINGS;
        until(TIMEOUT, "greetings", || Ok((greeted.load(Ordering::Relaxed) >= wanted).then_some(())))
            .unwrap();
    };

    let connected = std::thread::scope(|scope| {
        let clients = scope.spawn(|| home.home.lab.as_client(connect).unwrap());
        wait_for_greetings();
        home.home.run_here(&["off", &off]).unwrap();
        wait_until_together(home, &off);
        wait_for_greetings();
        stop.store(true, Ordering::Relaxed);
        clients.join().unwrap()
    });

    println!("{connected:?}");
    assert!(connected.greeted > 50 && connected.greeted == connected.tried, "{connected:?}");
}

#[test]
fn idle_clients_notice_when_the_floating_address_moves() {
    let mut home = RecordHome::form("address").unwrap();
    who_idles_at_a_radiator_that_loses_its_power_is_reset(&mut home);
    home.declare_changed("    ports:", SLOW_ON_REQUEST).unwrap();
    a_slow_move_turns_nobody_away_and_cuts_a_client_once(&home);
    who_idles_at_a_radiator_that_freezes_hears_of_its_end_once_it_wakes(&mut home);
    nobody_is_turned_away_while_a_radiator_goes_off(&home);
}
