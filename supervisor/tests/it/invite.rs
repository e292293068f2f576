//! `thermidor friend invite` with a simulated daemon: what it prints, and that the code stays valid after Ctrl-C.

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::sleep;
use std::time::Duration;
use thermidor_api::friends::{FriendInvitation, FriendLine, FriendList, InvitationLine};
use thermidor_api::{EncodedResponse, Reply, Request};

const UNTIL_MS: u64 = u64::MAX;

/// The simulated daemon: its friends, and the requests that it received.
#[derive(Default)]
struct Home {
    friends: Vec<FriendLine>,
    requests: Vec<Value>,
}

impl Home {
    fn respond(&mut self, request: Request) -> EncodedResponse {
        let response = match request {
            Request::InviteFriend { reply, .. } => reply.with(FriendInvitation {
                id: 7,
                code: "one-two-three".into(),
                until_ms: UNTIL_MS,
                addresses: vec!["maison.example:7746".into()],
            }),
            Request::Friends { reply, .. } => reply.with(FriendList {
                items: self.friends.clone(),
                invitation: Some(InvitationLine {
                    id: 7,
                    until_ms: UNTIL_MS,
                    burnt: !self.friends.is_empty(),
                    refusal: None,
                    hint: None,
                }),
                vault_error: None,
                removed: vec![],
            }),
            other => panic!("nobody should ask for {other:?}"),
        };
        response.unwrap()
    }
}

fn spawn_daemon(data: &Path) -> Arc<Mutex<Home>> {
    let home = Arc::new(Mutex::new(Home::default()));
    let listener = UnixListener::bind(data.join("thermidor.sock")).unwrap();

    let shared_home = home.clone();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let stream: UnixStream = stream.unwrap();
            let mut line = String::new();
            BufReader::new(&stream).read_line(&mut line).unwrap();

            let mut home = shared_home.lock().unwrap();
            home.requests.push(serde_json::from_str(&line).unwrap());
            let reply = Reply::Ok(home.respond(serde_json::from_str(&line).unwrap()));
            drop(home);
            // After Ctrl-C nobody reads the answer.
            let _gone = writeln!(&stream, "{}", serde_json::to_string(&reply).unwrap());
        }
    });
    home
}

fn spawn_invite(data: &Path) -> Child {
    Command::new(env!("CARGO_BIN_EXE_thermidor"))
        .args(["friend", "invite", "--data"])
        .arg(data)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

/// Waits until the daemon has received this many requests.
fn wait_for_requests(home: &Mutex<Home>, count: usize) {
    for _ in 0..400 {
        if home.lock().unwrap().requests.len() >= count {
            return;
        }
        sleep(Duration::from_millis(50));
    }
    panic!("{:?}", home.lock().unwrap().requests);
}

fn wait_for_output(mut child: Child) -> (std::process::ExitStatus, String, String) {
    let mut out = String::new();
    let mut errors = String::new();
    child.stdout.take().unwrap().read_to_string(&mut out).unwrap();
    child.stderr.take().unwrap().read_to_string(&mut errors).unwrap();
    (child.wait().unwrap(), out, errors)
}

#[test]
fn ctrl_c_ends_the_waiting_and_the_code_stays_valid() {
    let dir = tempfile::tempdir().unwrap();
    let home = spawn_daemon(dir.path());
    let child = spawn_invite(dir.path());
    wait_for_requests(&home, 4);

    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    let (status, out, errors) = wait_for_output(child);

    assert_eq!(status.signal(), Some(Signal::INT.as_raw()), "{errors}");
    assert_eq!(out, "one-two-three\n");
    assert!(errors.contains("After Ctrl-C the code stays valid"), "{errors}");

    // It does not withdraw the code: after creating it, it only lists friends.
    let requests = home.lock().unwrap().requests.clone();
    assert_eq!(requests[1]["do"], json!("invite-friend"), "{requests:?}");
    assert!(requests[2..].iter().all(|request| request["do"] == json!("friends")), "{requests:?}");
}

#[test]
fn a_home_that_used_the_code_is_shown_with_the_four_words() {
    let dir = tempfile::tempdir().unwrap();
    let home = spawn_daemon(dir.path());
    let child = spawn_invite(dir.path());
    wait_for_requests(&home, 4);

    home.lock().unwrap().friends.push(FriendLine {
        home: "alpes".into(),
        words: ["cabin", "lemon", "orbit", "tiger"].map(String::from),
        generation: 1,
        ..FriendLine::default()
    });

    let (status, out, errors) = wait_for_output(child);
    assert!(status.success(), "{errors}");
    assert!(errors.contains("Connected to alpes") && out.contains("    cabin lemon orbit tiger\n"), "{out}");
    // Without a terminal nobody can confirm, so the command for that is printed.
    assert!(errors.contains("`thermidor friend confirm alpes` here"), "{errors}");
}
