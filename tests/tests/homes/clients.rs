//! The floating address moves to another radiator: an idle client's connection is closed, so that it does not wait for
//! ever.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};
use thermidor_lab::client::Stop;
use thermidor_lab::client::connect_probe::{self, ConnectReport};
use thermidor_lab::client::line_protocol::Lines;
use thermidor_lab::command::until;
use thermidor_lab::home::Status;
use thermidor_tests::homes::three_radiators::{RADIATORS, RecordHome, SERVICE};

/// How long an idle client waits. The address follows its service after five seconds.
const PATIENCE: Duration = Duration::from_secs(20);

const CONNECT_EVERY: Duration = Duration::from_millis(20);
/// Ends the clients of a test that has failed.
const CONNECT_MAX: Duration = Duration::from_secs(120);
/// How many clients are greeted before a radiator goes off, and again afterwards.
const GREETINGS: u64 = 50;

/// Waits until service and address are together on a radiator other than `left`, and returns it.
fn together(home: &RecordHome, left: &str) -> String {
    let both = |s: &Status| s.address_holder().is_some_and(|h| h != left && s.runs_on(SERVICE) == Some(h));
    let status = home.home.wait(60, "the address to be where the service is", both).unwrap();
    status.address_holder().unwrap().to_owned()
}

/// A client that only listens after the greeting, like a phone's mail program. Returns how and after how long the
/// connection ended.
fn idle(home: &RecordHome, greeted: impl FnOnce() + Send) -> (ErrorKind, Duration) {
    let at: SocketAddr = home.service_address().parse().unwrap();
    let listen = || {
        let stream = TcpStream::connect_timeout(&at, PATIENCE).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        let mut lines = Lines::new(stream);
        lines.read_line().unwrap();
        greeted();
        let since = Instant::now();
        (lines.read_line().unwrap_err().kind(), since.elapsed())
    };
    home.home.lab.as_client(listen).unwrap()
}

fn has_ended((end, after): (ErrorKind, Duration)) {
    println!("{end:?} after {} ms", after.as_millis());
    assert!(matches!(end, ErrorKind::ConnectionReset | ErrorKind::UnexpectedEof), "{end:?} after {after:?}");
}

/// The old radiator forwards the client's connection until the address moves too.
fn who_idles_over_a_planned_move_hears_of_its_end(home: &RecordHome) {
    let left = together(home, "");
    let to = RADIATORS.into_iter().find(|r| *r != left).unwrap();
    home.home.run_here(&["move", SERVICE, to]).unwrap();
    let status = home.home.wait(60, "the move", |s| s.runs_on(SERVICE) == Some(to)).unwrap();
    assert_eq!(status.address_holder(), Some(left.as_str()), "the address follows later");
    has_ended(idle(home, || ()));
    assert_eq!(together(home, &left), to);
}

/// The radiator wakes up without the address, and must close the connections that clients made to that address.
fn who_idles_at_a_radiator_that_freezes_hears_of_its_end_once_it_wakes(home: &mut RecordHome) {
    let frozen = together(home, "");
    home.run_commands_away_from(&[&frozen]).unwrap();
    let home = &*home;
    let (greeted, is_greeted) = mpsc::channel();
    std::thread::scope(|scope| {
        let client = scope.spawn(move || idle(home, move || greeted.send(()).unwrap()));
        is_greeted.recv().unwrap();
        home.radiator(&frozen).unwrap().freeze().unwrap();
        together(home, &frozen);
        home.radiator(&frozen).unwrap().thaw().unwrap();
        has_ended(client.join().unwrap());
    });
    home.wait_until_healed().unwrap();
}

fn nobody_is_turned_away_while_a_radiator_goes_off(home: &RecordHome) {
    let off = together(home, "");
    let to: SocketAddr = home.service_address().parse().unwrap();
    let (stop, greeted) = (Stop::default(), AtomicU64::new(0));
    let count = |so_far: &ConnectReport| greeted.store(so_far.greeted, Ordering::Relaxed);
    let connect = || connect_probe::run_with_progress(to, CONNECT_EVERY, CONNECT_MAX, &stop, count);
    let wait_for_greetings = || {
        let wanted = greeted.load(Ordering::Relaxed) + GREETINGS;
        until(PATIENCE, "greetings", || Ok((greeted.load(Ordering::Relaxed) >= wanted).then_some(())))
            .unwrap();
    };
    let connected = std::thread::scope(|scope| {
        let clients = scope.spawn(|| home.home.lab.as_client(connect).unwrap());
        wait_for_greetings();
        home.home.run_here(&["off", &off]).unwrap();
        together(home, &off);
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
    who_idles_over_a_planned_move_hears_of_its_end(&home);
    who_idles_at_a_radiator_that_freezes_hears_of_its_end_once_it_wakes(&mut home);
    nobody_is_turned_away_while_a_radiator_goes_off(&home);
}
