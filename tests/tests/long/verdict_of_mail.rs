//! The verdict on the real mail server agrees with a sender: during a backup, frozen, and with a full volume.

use anyhow::{Context, Result, ensure};
use std::io::Write;
use std::process::Stdio;
use thermidor_api::verdict::{Condition, Level};
use thermidor_lab::home_images;
use thermidor_tests::homes::agreement::{GreetedClient, Observation};
use thermidor_tests::homes::friends::{
    FriendHomes, MAISON, form_maison, radiators_yaml, wait_until_in_sync, without_backups,
};
use thermidor_tests::homes::mail_clients::{MAIL_SERVICE, MAIL_VOLUME, set_password};

#[test]
fn the_verdict_on_mail_agrees_with_a_sender() -> Result<()> {
    let home = form_maison("verdict-mail", thermidor_tests::options(&home_images())?)?;
    set_password(&home)?;
    let radiators = radiators_yaml();
    let floating = home.lab.floating();
    let service = MAIL_SERVICE.replace("settings: { ", "settings: { probe_every: 5s, ");
    let yaml = format!(
        "{radiators}address: {floating}/24\nservices:\n{service}    \
         backup: {{ every: 12h, to: [alpes], drill: never, retry: 5s, while: paused }}\nvolumes:\n{MAIL_VOLUME}"
    );
    home.apply(&without_backups(&yaml))?;
    wait_until_in_sync(&home, "mail")?;

    let homes = FriendHomes::befriend(home)?;
    let home = &homes.home;
    home.apply(&yaml)?;
    let sender = GreetedClient { home, service: "mail", address: (floating, 25).into(), first_words: "" };
    homes.run_ok(&["backup", "run"])?;
    sender.agrees("a healthy home", Observation::is_healthy)?;

    std::thread::scope(|scope| {
        let backup = scope.spawn(|| homes.run_ok(&["backup", "run", "mail"]));
        while !backup.is_finished() {
            let sight = sender.sight()?;
            ensure!(!sight.verdict.needs_a_person(), "during a backup: {sight:?}");
        }
        backup.join().unwrap().map(drop)
    })?;

    let status = home.wait(60, "mail", |s| s.runs_on("mail").is_some())?;
    let active = home.lab.radiator(status.runs_on("mail").context("mail runs nowhere")?)?;
    let in_mail = |line: &str| active.run("docker", &["exec", "thermidor.maison.mail", "sh", "-c", line]);
    in_mail("kill -STOP -1")?;
    sender.agrees("frozen mail", |sight| !sight.is_served && sight.verdict.needs_a_person())?;
    in_mail("kill -CONT -1")?;
    sender.agrees("thawed mail", Observation::is_healthy)?;

    in_mail("fallocate -l $(( $(df --output=avail -B1 /srv/mail | tail -1) - 4000000 )) /srv/mail/large")?;
    let refuses =
        |sight: &Observation| sight.verdict.problems.iter().any(|it| it.text.contains("but refuses mail"));
    let full = sender.agrees("a full volume", refuses)?;
    ensure!((full.condition, &full.verdict.level) == (Condition::Running, &Level::Attention), "{full:?}");
    in_mail("rm /srv/mail/large")?;
    sender.agrees("room on the volume", Observation::is_healthy)?;

    // The account is declared, so its password is a secret.
    let mut change =
        home.lab.radiator(MAISON[0])?.thermidor_command(&["mail", "account", "password", "Marie"], 60)?;
    let mut change = change.stdin(Stdio::piped()).spawn()?;
    change.stdin.take().context("its input")?.write_all(b"romarin-et-sauge-9\n")?;
    ensure!(change.wait()?.success());
    let logs_in = || Ok(in_mail("doveadm auth test marie romarin-et-sauge-9").ok());
    homes.wait_for("the new password", logs_in)?;
    Ok(home.lab.ensure_no_panic()?)
}
