//! `thermidor demo`, as a person runs it. `.ci/run` runs `make demo` beside the tests, so this is one of the long
//! ones.

use std::process::Command;
use thermidor_tests::{options, program, traces};

#[test]
fn all_that_the_demo_claims_happens_and_nothing_of_it_stays() {
    let folder = options(&[]).unwrap().base.join("run/demo");
    let demo = Command::new(program("thermidor").unwrap()).arg("demo").output().unwrap();
    let text = String::from_utf8_lossy(&demo.stdout);
    println!("{text}");

    let failed: Vec<&str> = text.lines().filter(|line| line.contains("[FAIL]")).collect();
    assert!(demo.status.success(), "{}: {}", demo.status, failed.join("\n"));
    assert!(text.contains("What was shown"), "it was told to its end");
    assert_eq!(traces("demo", &folder), Vec::<String>::new());
}
