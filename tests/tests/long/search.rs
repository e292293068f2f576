//! YaCy's stand-in as a home's search engine, from `thermidor add yacy` on.

use anyhow::{Result, ensure};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::Duration;
use thermidor_api::verdict::Condition;
use thermidor_api::{client, request};
use thermidor_host::cpu_cgroup::CpuGroup;
use thermidor_lab::home::Home;
use thermidor_lab::{CLIENT, home_images, switch};
use thermidor_model::telemetry::{CrawlerPause, CrawlerReport};
use thermidor_services::docker::cgroup_of;
use thermidor_tests::homes::agreement::GreetedClient;
use thermidor_tests::homes::apps::eventually;
use thermidor_tests::homes::jobs::{hall, set_cold};

const PAGES: u64 = 80;
const FOLDER: &str = "/c++(%C3%A9)/";

/// A site whose first page links to all others, each of which takes a while, and to one outside its folder.
/// `/old` redirects to it.
fn site(home: &Home) -> Result<SocketAddr> {
    let listener = home.lab.as_client(|| TcpListener::bind((switch::address(CLIENT), 0)))??;
    let address = listener.local_addr()?;
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let head: Vec<String> = BufReader::new(&stream)
                .lines()
                .map_while(Result::ok)
                .take_while(|it| !it.is_empty())
                .collect();
            let path = head.first().and_then(|line| line.split(' ').nth(1)).unwrap_or_default();

            let response = match path.strip_prefix(FOLDER) {
                Some("Release_1.2") => {
                    let links: String =
                        (1..PAGES).map(|number| format!("<a href=\"show?id={number}\">more</a>")).collect();
                    format!("200 OK\r\n\r\n<a href=\"/about\">more</a>{links}")
                }
                Some(page) => {
                    std::thread::sleep(Duration::from_millis(600));
                    format!("200 OK\r\n\r\nrecipe{}x of lavender crème", page.trim_start_matches("show?id="))
                }
                None if path == "/old" => format!("301 Moved\r\nLocation: {FOLDER}Release_1.2\r\n\r\n"),
                None if path == "/private/" => "302 Found\r\nLocation: /login?to=private\r\n\r\n".to_owned(),
                None if path == "/down/" => "503 Service Unavailable\r\n\r\n".to_owned(),
                None => "200 OK\r\n\r\nelsewhere".to_owned(),
            };

            if let Err(error) = write!(stream, "HTTP/1.0 {response}") {
                eprintln!("the crawler has gone: {error}");
            }
        }
    });
    Ok(address)
}

#[test]
fn yacy_indexes_its_sites_while_heat_is_wanted_and_starts_a_lost_crawl_again() -> Result<()> {
    let home = Home::new(thermidor_tests::lab("search", &["salon"], &home_images())?, "salon");
    home.form()?;

    let salon = home.lab.radiator("salon")?;
    let server = format!("http://{}", site(&home)?);
    let site = format!("{server}/old");
    let file = salon.dir().join("home.yaml");
    std::fs::write(
        &file,
        format!("home: maison\nradiators:\n{}volumes:\n  yacy: {{ size: 5g }}\n", hall("salon")),
    )?;
    home.run_here(&[
        "add",
        "yacy",
        "--network",
        "intranet",
        "--site",
        &site,
        "--file",
        &file.to_string_lossy(),
        "--no-wait",
        "--yes",
    ])?;
    let yaml = std::fs::read_to_string(&file)?
        .replace("    heat:", "    image: thermidor/yacy-standin\n    ports: [ \"8092:8090\" ]\n    heat:");
    home.apply(&yaml)?;

    let wait_for_report = |what: &str, wanted: &dyn Fn(CrawlerReport) -> bool| {
        eventually(what, || {
            let report = client::call(&salon.paths()?, request::Status)?.services[0].crawler;
            ensure!(report.is_some_and(wanted), "{report:?}");
            Ok(())
        })
    };
    wait_for_report("a pause", &|it| it.paused == Some(CrawlerPause::NoHeatWanted) && it.documents == 0)?;
    ensure!(home.run_here(&["status"])?.contains("paused until heat is wanted"));

    set_cold(&home, "salon", true)?;
    wait_for_report("a crawl", &|it| it.paused.is_none() && it.documents > 2 && it.queue > 0)?;
    set_cold(&home, "salon", false)?;
    wait_for_report("a pause in mid-crawl", &|it| it.paused.is_some() && it.queue > 0)?;
    let pid = || salon.pids_where(|words| words.iter().any(|word| word.ends_with("standin.py")))[0];
    ensure!(
        !CpuGroup::of_container(cgroup_of(pid())?.folder()).is_throttled(),
        "searches have the whole machine"
    );

    let hits = home.run_here(&["search", "lavender"])?;
    ensure!(hits.contains(&format!("{server}{FOLDER}show?id=1\n  recipe1x of lavender crème\n")), "{hits}");

    // A peer sees its own address and the published port.
    let address = SocketAddr::from((salon.address(), 8092));
    let hello = home.lab.as_client(|| -> Result<String> {
        let mut stream = TcpStream::connect(address)?;
        let mut response = String::new();
        stream.write_all(b"GET /yacy/hello.html HTTP/1.0\r\n\r\n")?;
        Ok(stream.read_to_string(&mut response).map(|_| response)?)
    })??;
    ensure!(hello.contains(&format!("yourip={}\nPort=8092", switch::address(CLIENT))), "{hello}");

    // A hang and a kill lose the queue, so the crawl starts again.
    let browser =
        GreetedClient { home: &home, service: "yacy", address, first_words: "GET / HTTP/1.0\r\n\r\n" };
    salon.run("docker", &["kill", "--signal", "STOP", "thermidor.maison.yacy"])?;
    browser.agrees("a hang", |sight| sight.condition == Condition::Unhealthy)?;
    salon.run("docker", &["kill", "thermidor.maison.yacy"])?;
    browser.agrees("a new start", |sight| sight.is_healthy())?;

    wait_for_report("the lost queue", &|it| it.queue == 0 && it.documents < PAGES)?;
    set_cold(&home, "salon", true)?;
    wait_for_report("the crawl to start again", &|it| it.queue > 0)?;
    wait_for_report("most of the site", &|it| it.documents > PAGES / 2)?;
    wait_for_report("the whole site", &|it| it.documents == PAGES)?;

    ensure!(!home.run_here(&["search", "elsewhere"])?.contains("/about"), "the crawl stays in its folder");

    home.apply(&yaml.replace(&site, &format!("{server}/down/\", \"{server}/private/")))?;
    set_cold(&home, "salon", true)?;
    eventually("a site without pages", || {
        let status = home.run_here(&["status"])?;
        ensure!(
            status.contains(&format!("indexed nothing of {server}/down/")) && status.contains("Unavailable"),
            "{status}"
        );
        ensure!(status.contains(&format!("{server}/login,")), "{status}");
        Ok(())
    })?;
    wait_for_report("the removed site and the login to leave the index", &|it| {
        it.documents == 0 && it.queue == 0
    })?;
    Ok(home.lab.ensure_no_panic()?)
}
