//! Follows docs/start/first-home.md, and compares the screens in it with the real ones.

use std::time::Duration;
use thermidor_lab::Lab;
use thermidor_lab::command::until;
use thermidor_lab::home::Home;
use thermidor_lab::home_images;

const TUTORIAL: &str = include_str!("../../../docs/start/first-home.md");
const README: &str = include_str!("../../../README.md");

/// What follows each `# thermidor status` in a page, up to the end of its block.
fn screens(page: &str) -> Vec<&str> {
    page.split("salon# thermidor status\n").skip(1).map(|rest| rest.split("```").next().unwrap()).collect()
}

/// Returns a screen's words without what differs between two runs: times, watts, addresses, and so the widths of
/// columns.
fn words(screen: &str) -> Vec<String> {
    let is_date = |word: &&str| word.len() == 10 && word.replace('-', "").parse::<u32>().is_ok();
    let all = screen.lines().filter(|line| !line.contains("~ marks")).flat_map(str::split_whitespace);
    let all: Vec<&str> = all.filter(|word| !is_date(word)).collect();
    let varies = |at: usize| {
        let has_digits_around =
            |mark| all[at].split_once(mark).is_some_and(|(before, _)| before.parse::<u8>().is_ok());
        all.get(at + 1) == Some(&"W") || has_digits_around(':') || has_digits_around('.')
    };
    (0..all.len()).map(|at| if varies(at) { "N" } else { all[at] }.to_owned()).collect()
}

fn shows(home: &Home, wanted: &str) {
    let mut last = String::new();
    let poll = || {
        std::thread::sleep(Duration::from_millis(500));
        last = String::from_utf8_lossy(&home.lab.radiator("salon")?.thermidor(&["status"], 60)?.stdout)
            .into_owned();
        Ok((words(&last) == words(wanted)).then_some(()))
    };
    let shown = until(Duration::from_secs(120), "the screen of the tutorial", poll);
    assert!(shown.is_ok(), "the tutorial has\n{wanted}\nbut the home shows\n{last}");
}

#[test]
fn the_first_home_looks_as_the_tutorial_and_the_readme_show_it() {
    let [healthy, unplugged] = screens(TUTORIAL)[..] else { panic!("the tutorial has other screens") };
    assert_eq!(screens(README), [unplugged]);

    let options = thermidor_tests::options(&home_images()).unwrap();
    let lab = Lab::new(&format!("tutorial-{}", std::process::id()), &["salon", "bureau", "cave"], options);
    let home = Home::new(lab.unwrap(), "salon");
    home.form().unwrap();

    let salon = home.lab.radiator("salon").unwrap();
    let file = salon.dir().join("home.yaml");
    let address = home.lab.floating().to_string();
    let answers = ["--domain", "example.org", "--account", "marie", "--floating-address", &address, "--yes"];
    let added =
        salon.thermidor(&[&["add", "mail", "--file", file.to_str().unwrap()], &answers[..]].concat(), 300);
    assert!(added.as_ref().unwrap().status.success(), "{added:?}");

    home.wait(240, "a copy on cave", |s| s.in_sync("cave")).unwrap();
    home.run_here(&["move", "mail", "cave"]).unwrap();
    shows(&home, healthy);

    home.lab.radiator("cave").unwrap().power_off().unwrap();
    let moved = home.wait(120, "a failover", |s| s.runs_on("mail").is_some_and(|on| on != "cave")).unwrap();
    // Either of the two may take over.
    if moved.runs_on("mail") != Some("salon") {
        home.run_here(&["move", "mail", "salon"]).unwrap();
    }
    shows(&home, unplugged);

    home.lab.radiator("cave").unwrap().power_on().unwrap();
    let verdict = healthy.lines().next().unwrap();
    let timeout = Duration::from_secs(240);
    let is_back = || {
        std::thread::sleep(Duration::from_millis(500));
        let checked = salon.thermidor(&["status", "--check"], 60)?;
        let lacks_only_a_backup = String::from_utf8_lossy(&checked.stderr).contains(": mail has no backup");
        Ok((lacks_only_a_backup && checked.stdout.starts_with(verdict.as_bytes())).then_some(()))
    };
    until(timeout, "the first line to be as before", is_back).unwrap();
    home.lab.ensure_no_panic().unwrap();
}
