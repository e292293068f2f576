//! A friend's home takes mail in while the home is cut off, keeps it sealed, and hands it over.

use anyhow::{Result, ensure};
use thermidor_lab::command::output;
use thermidor_tests::homes::apps::eventually;
use thermidor_tests::homes::provider::{ProviderHome, TestSteps};

const FRIEND: &str = "chalet";
/// What the router does to connections for the home, while its line is down.
const LINE_DOWN: &str = "add table ip down; add chain ip down out { type filter hook output priority -200; }; \
                         add chain ip down through { type filter hook prerouting priority -200; }; \
                         add rule ip down out ip daddr 203.0.113.10 reject; \
                         add rule ip down through ip daddr 203.0.113.10 drop";

/// alpes has one radiator, with mail for example.net and a vault.
fn found_friend(it: &mut ProviderHome) -> Result<()> {
    it.home.lab.add(FRIEND)?.engine_ready()?;
    it.home.switch_to(FRIEND);
    it.home.init("alpes", FRIEND, &[])?;
    let head = format!("home: alpes\nradiators: {{ {FRIEND}: {{ heats: room, power: 250 }} }}\n");
    it.begin_file(&head, "  vault: { size: 128m }\n")?;
    it.set_up("example.net", &["--address", "203.0.113.11"])?;
    let address = it.home.lab.radiator(FRIEND)?.address();
    let vault = format!(
        "\nservices:\n  vault:\n    recipe: vault\n    settings: {{ addresses: [ \"{address}\" ], lend: 64m }}\n    \
         volumes: [ \"vault:/srv/vault\" ]\n"
    );
    it.edit("\nservices:\n", &vault)?;
    it.home.wait(120, "the vault to run", |s| s.runs_on("vault").is_some())?;
    it.home.befriend(FRIEND, "salon", "maison")?;
    it.add_setting("holds_for: [ maison ]")?;
    it.home.switch_to("salon");
    it.home.wait_for_friend(120, "salon", "alpes")?;
    it.add_setting("held_by: [ alpes ]")
}

fn in_friends_mail(it: &ProviderHome, script: &str) -> Result<String> {
    Ok(it.home.lab.radiator(FRIEND)?.run("docker", &["exec", "thermidor.alpes.mail", "sh", "-ec", script])?)
}

fn wait_for_held(it: &ProviderHome, count: usize) -> Result<()> {
    eventually(&format!("{count} held messages"), || {
        let files = in_friends_mail(it, "find /srv/mail/holding/for/maison -type f ! -name '.*'")?;
        ensure!(files.lines().count() == count, "there are: {files}");
        Ok(())
    })
}

/// The text is in none of the friend's files, once its queue has let go of the message.
fn is_sealed(it: &ProviderHome) -> Result<()> {
    wait_for_held(it, 1)?;
    eventually("the text to be gone", || {
        let files = in_friends_mail(it, "grep -rl 'while away' /srv/mail || [ $? = 1 ]")?;
        ensure!(files.is_empty(), "it can be read in {files}");
        Ok(())
    })
}

#[test]
fn a_friend_holds_mail_while_the_home_is_off_the_net() -> Result<()> {
    let mut it = ProviderHome::form("holding", None)?;
    it.set_up("example.org", &[])?;
    found_friend(&mut it).inspect_err(|_| it.print_logs())?;
    let router = |rules: &str| output(it.home.lab.client("nft").arg(rules));
    let mut steps = TestSteps::of(&it);
    steps.take("the second MX record", || {
        eventually("the friend's name", || {
            ensure!(
                it.run(&["mail", "dns", "--write"], "")?.contains("mail.example.net"),
                "no record has it"
            );
            Ok(())
        })
    });
    steps.take("the friend is ready", || it.client("evening.py", &["friend_is_ready"]));
    router(LINE_DOWN)?;
    steps.take("a message", || it.client("evening.py", &["send_by_mx", "while away"]));
    steps.take("it is sealed", || is_sealed(&it));
    router("delete table ip down")?;
    steps.take("the hand-over", || wait_for_held(&it, 0));
    steps.take("it has arrived", || it.client("evening.py", &["is_there", "while away"]));
    steps.end()
}
