//! `thermidor demo`, interrupted by a person.

use rustix::process::{Pid, Signal, kill_process};
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use thermidor_lab::command::until;
use thermidor_tests::{options, program, traces};

fn start() -> Child {
    let mut command = Command::new(program("thermidor").unwrap());
    command.arg("demo").stdout(Stdio::piped()).spawn().unwrap()
}

fn folder() -> PathBuf {
    options(&[]).unwrap().base.join("run/demo")
}

fn interrupt(mut demo: Child) {
    assert_ne!(traces("demo", &folder()), Vec::<String>::new());
    kill_process(Pid::from_child(&demo), Signal::INT).unwrap();
    let rest = std::io::read_to_string(demo.stdout.take().unwrap()).unwrap();
    assert_eq!(demo.wait().unwrap().code(), Some(130), "{rest}");
    assert_eq!(traces("demo", &folder()), Vec::<String>::new());
}

#[test]
fn an_interrupted_demo_leaves_nothing() {
    // While the home is forming, there are engines, processes and mounts to remove.
    let mut demo = start();
    let mut lines = BufReader::with_capacity(1, demo.stdout.as_mut().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().contains("thermidor join")), "the second radiator joins");
    interrupt(demo);

    // Earlier, the demo is still creating machines.
    let demo = start();
    let first = folder().join("salon");
    until(Duration::from_secs(300), "the first machine", || Ok(first.exists().then_some(()))).unwrap();
    interrupt(demo);
}
