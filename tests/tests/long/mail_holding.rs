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

/// Creates the home alpes, which has one radiator with mail for example.net and a vault.
fn create_friend(provider: &mut ProviderHome) -> Result<()> {
    provider.home.lab.add(FRIEND)?.engine_ready()?;
    provider.home.switch_to(FRIEND);
    provider.home.init("alpes", FRIEND, &[])?;
    let head = format!("home: alpes\nradiators: {{ {FRIEND}: {{ heats: room, power: 250 }} }}\n");
    provider.begin_file(&head, "  vault: { size: 128m }\n")?;
    provider.set_up("example.net", &["--address", "203.0.113.11"])?;

    let address = provider.home.lab.radiator(FRIEND)?.address();
    let vault = format!(
        "\nservices:\n  vault:\n    recipe: vault\n    settings: {{ addresses: [ \"{address}\" ], lend: 64m }}\n    \
         volumes: [ \"vault:/srv/vault\" ]\n"
    );
    provider.edit("\nservices:\n", &vault)?;
    provider.home.wait(120, "the vault to run", |s| s.runs_on("vault").is_some())?;

    provider.home.befriend(FRIEND, "salon", "maison")?;
    provider.add_setting("holds_for: [ maison ]")?;
    provider.home.switch_to("salon");
    provider.home.wait_for_friend(120, "salon", "alpes")?;
    provider.add_setting("held_by: [ alpes ]")
}

fn in_friends_mail(provider: &ProviderHome, script: &str) -> Result<String> {
    Ok(provider
        .home
        .lab
        .radiator(FRIEND)?
        .run("docker", &["exec", "thermidor.alpes.mail", "sh", "-ec", script])?)
}

fn wait_for_held(provider: &ProviderHome, count: usize) -> Result<()> {
    eventually(&format!("{count} held messages"), || {
        let files = in_friends_mail(provider, "find /srv/mail/holding/for/maison -type f ! -name '.*'")?;
        ensure!(files.lines().count() == count, "there are: {files}");
        Ok(())
    })
}

/// Checks that the text is in none of the friend's files, once its queue has let go of the message.
fn ensure_sealed(provider: &ProviderHome) -> Result<()> {
    wait_for_held(provider, 1)?;
    eventually("the text to be gone", || {
        let files = in_friends_mail(provider, "grep -rl 'while away' /srv/mail || [ $? = 1 ]")?;
        ensure!(files.is_empty(), "it can be read in {files}");
        Ok(())
    })
}

#[test]
fn a_friend_holds_mail_while_the_home_is_off_the_net() -> Result<()> {
    let mut provider = ProviderHome::form("holding", None)?;
    provider.set_up("example.org", &[])?;
    create_friend(&mut provider).inspect_err(|_| provider.print_logs())?;
    let router = |rules: &str| output(provider.home.lab.client("nft").arg(rules));

    let mut steps = TestSteps::of(&provider);
    steps.take("the second MX record", || {
        eventually("the friend's name", || {
            ensure!(
                provider.run(&["mail", "dns", "--write"], "")?.contains("mail.example.net"),
                "no record has it"
            );
            Ok(())
        })
    });
    steps.take("the friend is ready", || provider.client("evening.py", &["friend_is_ready"]));

    router(LINE_DOWN)?;
    steps.take("a message", || provider.client("evening.py", &["send_by_mx", "while away"]));
    steps.take("it is sealed", || ensure_sealed(&provider));

    router("delete table ip down")?;
    steps.take("the hand-over", || wait_for_held(&provider, 0));
    steps.take("it has arrived", || provider.client("evening.py", &["is_there", "while away"]));
    steps.end()
}
