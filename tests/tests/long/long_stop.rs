//! A stand-in for YaCy in a whole home. Its index moves with it. A planned move waits for its long stop; fencing does
//! not.

use anyhow::{Context, Result, ensure};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;
use thermidor_lab::command::until;
use thermidor_lab::home::Status;
use thermidor_tests::homes::three_radiators::{RADIATORS, RecordHome};

const SEARCH: &str = "  search:
    recipe: yacy
    image: thermidor/yacy-standin
    environment: { STANDIN_STOP_S: \"35\" }
    volumes: [ \"index:/opt/yacy_search_server/DATA\" ]
";
const INDEX: &str = "  index: { size: 128m, replicas: 3, durability: 2 }\n";
/// The page in the index.
const PAGE: &str = "http://found.example/again";

/// Fetches a page through the floating address. Returns `None` while the service is moving.
fn get(home: &RecordHome, path: &str) -> Result<Option<String>> {
    let to = SocketAddr::new(home.home.lab.floating().into(), 8090);
    let fetch = || -> std::io::Result<String> {
        let mut stream = TcpStream::connect_timeout(&to, Duration::from_secs(5))?;
        stream.set_read_timeout(Some(Duration::from_secs(15)))?;
        write!(stream, "GET {path} HTTP/1.0\r\nHost: home\r\n\r\n")?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        Ok(response)
    };

    let response = home.home.lab.as_client(fetch)?;
    Ok(response.ok().filter(|text| text.starts_with("HTTP/1.0 200")))
}

/// The number of pages in the index for a word; waits until the service answers.
fn count_results(home: &RecordHome, word: &str) -> Result<usize> {
    let path = format!("/yacysearch.json?query={word}");
    let response = until(Duration::from_secs(60), "the search page", || {
        // An error is normally temporary; if not, the test fails after a minute.
        Ok(get(home, &path).unwrap_or_default())
    })?;
    Ok(response.matches("\"link\"").count())
}

/// Runs a shell command in the stand-in, with the file of its index as `$0`.
fn in_index(home: &RecordHome, radiator: &str, line: &str) -> Result<String> {
    let index = "/opt/yacy_search_server/DATA/INDEX/webportal/standin.txt";
    Ok(home
        .radiator(radiator)?
        .run("docker", &["exec", "thermidor.maison.search", "sh", "-c", line, index])?)
}

fn lines(home: &RecordHome, radiator: &str, word: &str) -> Result<usize> {
    Ok(in_index(home, radiator, "cat $0")?.matches(word).count())
}

#[test]
fn yacy_is_moved_after_its_long_stop_and_fenced_without_one_and_finds_its_files_again() {
    let mut home = RecordHome::form("yacy").unwrap();
    home.declare_with(SEARCH, INDEX).unwrap();
    let up = |s: &Status| s.runs_on("search").is_some() && RADIATORS.iter().all(|r| s.in_sync(r));
    let status = home.home.wait(120, "the search engine", up).unwrap();
    let first = status.runs_on("search").unwrap().to_owned();
    let second = *RADIATORS.iter().find(|r| **r != first).unwrap();

    assert_eq!(count_results(&home, "found.example").unwrap(), 0);
    in_index(&home, &first, &format!("echo {PAGE} >>$0; sync $0")).unwrap();
    assert_eq!(count_results(&home, "found.example").unwrap(), 1);

    let moved = |home: &RecordHome| -> Result<()> {
        home.home.run_here(&["move", "search", second])?;
        home.home.wait(120, "the move", |s| s.runs_on("search") == Some(second))?;
        ensure!(count_results(home, "found.example")? == 1, "the page is there after the move");
        ensure!(lines(home, second, "stopped")? == 1, "its own request gave it more than 30 s to stop");
        Ok(())
    };
    home.audit_during(moved).unwrap();

    home.run_commands_away_from(&[second]).unwrap();
    let fenced = |home: &RecordHome| -> Result<()> {
        home.home.lab.cut_all(second)?;
        let away = |s: &Status| s.runs_on("search").is_some_and(|r| r != second);
        home.home.wait(30, "a failover, long before a stop would have ended", away)?;
        let standin = |words: &[String]| words.iter().any(|word| word.contains("standin.py"));
        let radiator = home.radiator(second)?;
        let dead = || Ok(radiator.pids_where(standin).is_empty().then_some(()));
        ensure!(count_results(home, "found.example")? == 1, "the page is there after the failover");
        home.home.lab.heal()?;
        Ok(until(Duration::from_secs(20), "the old instance to be killed", dead)?)
    };
    home.audit_during(fenced).unwrap();

    let now = home.home.wait(60, "the search engine", up).unwrap();
    let third = now.runs_on("search").context("it runs").unwrap();
    assert_ne!(third, second);
    assert_eq!(lines(&home, third, "stopped").unwrap(), 1, "it was not asked to stop");
    assert_eq!(lines(&home, third, "started").unwrap(), 3, "three starts on one index");
}
