//! The heater of a radiator that falls silent. Its plug and the household's mail server are on the client's machine.

use parking_lot::Mutex;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;
use thermidor_api::states::RadiatorState;
use thermidor_lab::command::until;
use thermidor_lab::home::Home;
use thermidor_lab::{CLIENT, switch};
use thermidor_tests::lab;

const TIMEOUT_S: u64 = 120;

#[derive(Default)]
struct Household {
    plug_is_on: bool,
    plug_fails: bool,
    /// How often bureau has switched the plug off.
    offs_by_bureau: usize,
    mails: Vec<String>,
}

type SharedHousehold = Arc<Mutex<Household>>;

/// Serves one connection after the other.
fn serve(home: &Home, handle: impl Fn(&TcpStream) -> io::Result<()> + Send + 'static) -> SocketAddr {
    let listener = home.lab.as_client(|| TcpListener::bind((switch::address(CLIENT), 0))).unwrap().unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let served =
                stream.set_read_timeout(Some(Duration::from_secs(10))).and_then(|()| handle(&stream));
            if let Err(e) = served {
                eprintln!("a client of {address} has gone: {e}");
            }
        }
    });
    address
}

/// Starts a plug that requires a token, and whose timer does not work.
fn plug(home: &Home, household: SharedHousehold) -> SocketAddr {
    let bureau = home.lab.radiator("bureau").unwrap().address();
    serve(home, move |mut stream| {
        let lines = BufReader::new(stream).lines().map_while(Result::ok);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let mut now = household.lock();
        let obeys = !now.plug_fails && head.iter().any(|line| line.ends_with("Bearer sesame"));
        if obeys {
            now.plug_is_on = head[0].starts_with("GET /on ");
            now.offs_by_bureau += usize::from(!now.plug_is_on && stream.peer_addr()?.ip() == bureau);
        }

        let status = if obeys { "200 OK" } else { "503 Service Unavailable" };
        write!(stream, "HTTP/1.1 {status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")
    })
}

fn mail_server(home: &Home, household: SharedHousehold) -> SocketAddr {
    serve(home, move |mut stream| {
        let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
        stream.write_all(b"220 outside\r\n")?;
        while let Some(line) = lines.next() {
            let response = match line.split(' ').next() {
                Some("EHLO") => "250-outside\r\n250 AUTH PLAIN",
                Some("AUTH") => "235 welcome",
                Some("DATA") => {
                    stream.write_all(b"354 go on\r\n")?;
                    let mail: Vec<String> = lines.by_ref().take_while(|line| line != ".").collect();
                    // Quoted-printable breaks long lines.
                    household.lock().mails.push(mail.join("\n").replace("=\n", ""));
                    "250 taken"
                }
                Some("QUIT") => return stream.write_all(b"221 bye\r\n"),
                _ => "250 ok",
            };
            write!(stream, "{response}\r\n")?;
        }
        Ok(())
    })
}

fn wait_until(what: &str, is_so: impl Fn() -> bool) {
    let poll = || {
        std::thread::sleep(Duration::from_millis(200));
        Ok(is_so().then_some(()))
    };
    until(Duration::from_secs(TIMEOUT_S), what, poll).unwrap();
}

/// A witness can't open the password of the mail server.
fn let_the_witness_lead(home: &Home) {
    for _ in 0..30 {
        let status = home.wait(TIMEOUT_S, "a leader", |s| s.leader.is_some()).unwrap();
        let Some(leader) = status.leader.filter(|leader| leader != "router") else { return };

        let daemon = home.lab.radiator(&leader).unwrap();
        daemon.unit("run", |unit| unit.down9()).unwrap();
        wait_until("another leader", || {
            home.status_on("router").unwrap().and_then(|s| s.leader).is_some_and(|now| now != leader)
        });
        daemon.unit("run", |unit| unit.up()).unwrap();
        home.wait(TIMEOUT_S, "all to be on", |s| {
            s.quorum && s.radiators.iter().all(|m| m.state == RadiatorState::On)
        })
        .unwrap();
    }
    panic!("the witness was never elected");
}

#[test]
fn another_radiator_switches_it_off_and_tells_the_household_also_without_a_majority() {
    let mut home = Home::new(lab("silent-heater", &["bureau", "salon"], &[]).unwrap(), "bureau");
    home.form().unwrap();
    home.lab.add_witness("router").unwrap();
    home.join("router", &["--witness"]).unwrap();
    home.start_units("router", false).unwrap();
    home.wait(TIMEOUT_S, "three voters", |s| s.voters() == 3).unwrap();
    let_the_witness_lead(&home);

    let household = SharedHousehold::default();
    let plug = plug(&home, household.clone());
    let smtp = mail_server(&home, household.clone());
    home.set_secret("key", "sesame").unwrap();
    home.apply(&format!(
        "home: maison\nradiators:\n  bureau: {{ heats: room, power: 250 }}\n  salon:\n    heats: room\n    \
         power: 250\n    sensor: {{ command: [echo, \"12\"] }}\n    comfort: {{ target: 20 }}\n    \
         element: {{ power: 2000, timer: true, http: {{ on: \"http://{plug}/on\", off: \"http://{plug}/off\", token: \"secret:key\" }} }}\n\
         notify:\n  to: marie@elsewhere.example\n  from: home@elsewhere.example\n  \
         smtp: {{ host: {}, port: {}, tls: false, user: marie, password: \"secret:key\" }}\n",
        smtp.ip(),
        smtp.port()
    ))
    .unwrap();

    let is_mailed = |text: &str| household.lock().mails.iter().any(|mail| mail.contains(text));
    let is_shown = |text: &str| {
        home.wait(TIMEOUT_S, text, |s| s.warnings.iter().any(|warning| warning.contains(text))).unwrap();
    };

    wait_until("the heater to be on", || household.lock().plug_is_on);

    // salon is alive, and still reaches its plug.
    household.lock().offs_by_bureau = 0;
    home.lab.cut("salon", "bureau").unwrap();
    home.lab.cut("salon", "router").unwrap();
    wait_until("bureau to switch the heater off", || household.lock().offs_by_bureau > 0);
    is_shown("has sent `off` to its heater");
    let offs = household.lock().offs_by_bureau;
    wait_until("salon to switch it on again", || household.lock().plug_is_on);
    wait_until("a mail", || is_mailed("salon is silent, so its room has no frost protection"));
    assert_eq!(household.lock().offs_by_bureau, offs, "an `off` that has succeeded was repeated");

    home.lab.heal().unwrap();
    wait_until("a mail about the end", || is_mailed("salon does not answer (ended)"));

    // The majority is lost, and the plug refuses commands at first.
    household.lock().plug_fails = true;
    for name in ["router", "salon"] {
        home.lab.radiator(name).unwrap().power_off().unwrap();
    }
    wait_until("a mail without a majority", || is_mailed("Its heater may still be on"));
    is_shown("Its heater may still be on");
    assert!(household.lock().plug_is_on);

    household.lock().plug_fails = false;
    wait_until("the heater to be off", || !household.lock().plug_is_on);
    is_shown("has sent `off` to its heater");
}
