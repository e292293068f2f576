//! The monthly accident: an update spoils an app. It is undone by its snapshot, and after a reboot and a failover
//! by its backup. A version that fails gets no client, and one that a client has written to waits for a person.

use super::remedies::household::verdict;
use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::fs;
use std::process::Command;
use std::time::Duration;
use thermidor_api::page::action::PageAction;
use thermidor_api::{client, request};
use thermidor_lab::home::Home;
use thermidor_model::State;
use thermidor_tests::homes::apps::{
    declare_apps, eventually, form_patient_with_examples, move_app, radiator_of, request_page,
    wait_until_whole, write_project_file,
};
use thermidor_tests::homes::friends::MAISON;
use thermidor_tests::homes::page::{PageClient, link_path, page_command};
use thermidor_tests::homes::places::{
    BackupServer, LOGIN_PASSWORD, expect, recover, shell, typed, write_words,
};
use thermidor_tests::homes::tie_breaker::add_place;
use thermidor_tests::image_registry::{IMAGE, ImageRegistry, stdout};

const APP: &str = "notes";
const PORT: u16 = 8090;
const SEAT: &str = "salon";

/// A web app. Each edition adds its name to the data once, as a migration would, and a POST adds its text. The edition
/// `errors` answers only with HTTP 500, `crashes` ends at once, and `fragile` does so from its first POST on.
const PROGRAM: &str = r#"
my $edition = $ENV{EDITION};
sub data { open my $file, '<', '/data/notes' or return ''; local $/; <$file> }
sub add { open my $file, '>>', '/data/notes' or die; print $file "$_[0];" }
add "edition $edition" if index(data(), "edition $edition;") < 0;
exit 3 if $edition eq 'crashes' or -e '/data/poison';
$SIG{TERM} = sub { exit };
socket my $listener, 2, 1, 0;
setsockopt $listener, 1, 2, 1;
bind $listener, pack('Snx12', 2, 80) or die;
listen $listener, 16;
while (accept my $client, $listener) {
    sysread $client, my $request, 4096 or next;
    my ($posted) = $request =~ /^POST .*\r\n\r\n(.*)/s;
    add $posted if $posted;
    my $status = $edition eq 'errors' ? 500 : 200;
    syswrite $client, "HTTP/1.0 $status\r\n\r\n$edition has " . data();
    close $client;
    if ($posted and $edition eq 'fragile') { open my $poison, '>', '/data/poison'; exit 3 }
}
"#;

const PACK: &str = "tar -ch --hard-dereference -f - /usr/bin/perl $(ldd /usr/bin/perl | grep -o '/[^ ]*')";

/// Snapshots end with the kernel's boot, which the lab's radiators share otherwise.
const OWN_BOOT: &str = "cat /proc/sys/kernel/random/uuid >/run/boot-id
    mount --bind /run/boot-id /proc/sys/kernel/random/boot_id";

struct Household {
    home: Home,
    registry: ImageRegistry,
    /// The machine to which clients connect.
    door: &'static str,
    /// The address of the backup server.
    place: String,
}

impl Household {
    fn form() -> Result<Self> {
        let mut home = form_patient_with_examples("undo", &MAISON)?;
        home.lab.add_witness("nas")?;
        let nas = home.lab.radiator("nas")?;
        shell(nas, "mkdir /run/place")?;
        let place = BackupServer::Rest.start(nas, "/run/place")?;

        let household = Self { home, registry: ImageRegistry::default(), door: SEAT, place };
        let Self { home, registry, .. } = &household;
        for name in MAISON {
            registry.serve(home.lab.radiator(name)?)?;
        }

        household.publish("1")?;
        let part =
            format!("image: '{IMAGE}', restart: always, ports: [ '{PORT}:80' ], volumes: [ 'data:/data' ]");
        write_project_file(
            home,
            "notes/compose.yaml",
            &format!("services: {{ web: {{ {part} }} }}\nvolumes: {{ data: }}\n"),
        )?;

        declare_apps(home, &["notes: { compose: ./apps/notes, size: 64m, web: notes.lan }"])?;
        wait_until_whole(home, APP)?;
        household.shows("1 has edition 1;")?;
        add_place(home, &household.place)?;
        Ok(household)
    }

    fn publish(&self, edition: &str) -> Result<()> {
        let tar = stdout(Command::new("sh").args(["-c", PACK]))?;
        let settings =
            json!({ "Cmd": ["/usr/bin/perl", "-e", PROGRAM], "Env": [format!("EDITION={edition}")] });
        self.registry.publish_layers("latest", &[tar.as_slice()], &settings)
    }

    fn request(&self, posted: Option<&str>) -> Result<String> {
        let to = (self.home.lab.radiator(self.door)?.address(), PORT).into();
        self.home.lab.as_client(|| request_page(to, "/", posted))?
    }

    fn shows(&self, wanted: &str) -> Result<()> {
        eventually(wanted, || {
            let page = self.request(None)?;
            ensure!(page == wanted, "it shows {page}");
            Ok(())
        })
    }

    fn post(&self, text: &str) -> Result<String> {
        self.request(Some(text))
    }

    fn run(&self, line: &str) -> Result<(bool, String)> {
        typed(self.home.lab.radiator(SEAT)?, &Vec::from_iter(line.split(' ')), "")
    }

    fn update_to(&self, edition: &str, flags: &str) -> Result<(bool, String)> {
        self.publish(edition)?;
        self.run(&format!("update notes --yes {flags}"))
    }

    /// Runs an update, and meanwhile a client that waits until the new version is being tried.
    fn update_with_client<T: Send>(
        &self,
        edition: &str,
        flags: &str,
        client: impl FnOnce() -> Result<T> + Send,
    ) -> Result<((bool, String), T)> {
        std::thread::scope(|scope| {
            let client = scope.spawn(|| {
                eventually("the trial", || {
                    std::thread::sleep(Duration::from_millis(200));
                    let status = self.home.lab.radiator(SEAT)?.thermidor(&["status"], 30)?;
                    ensure!(String::from_utf8(status.stdout)?.contains("must stay healthy"), "not yet");
                    Ok(())
                })?;
                client()
            });
            let outcome = self.update_to(edition, flags)?;
            Ok((outcome, client.join().expect("the client has panicked")?))
        })
    }

    fn set_aside(&self, set: u8) -> Result<String> {
        let copy = self.home.lab.dir().join("set-aside");
        expect(
            self.run(&format!("cp --set-aside={set} notes:/data/notes {}", copy.display()))?,
            true,
            "Copied 1 file",
        )?;
        Ok(fs::read_to_string(copy)?)
    }
}

fn a_good_update_is_undone_by_its_snapshot(household: &Household) -> Result<()> {
    expect(household.update_to("2", "--wait 2s")?, true, "For a week, `thermidor update notes --undo`")?;
    household.post("late")?;
    expect(household.run("update notes --undo")?, false, "--yes")?;
    expect(household.run("update notes --undo --yes")?, true, "notes went back")?;
    household.shows("1 has edition 1;")?;
    assert_eq!(household.set_aside(1)?, "edition 1;edition 2;late;");
    expect(household.run("update notes --undo --yes")?, false, "no update that can be undone")
}

fn the_page_has_a_button_for_it(household: &Household) -> Result<()> {
    const BUTTON: &str = "Undo the last update";
    let link = link_path(&page_command(&household.home, &[])?, "https")?;
    let at = household.home.lab.radiator(SEAT)?.address();
    let admin = eventually("a login", || PageClient::secure(&household.home, at)?.logged_in(&link))?;
    let screen = || admin.get("/apps/notes").map(|response| response.body);
    ensure!(!screen()?.contains(BUTTON));

    expect(household.update_to("regretted", "--wait 2s")?, true, "notes was updated")?;
    let shown = screen()?;
    ensure!([BUTTON, "Memory", "Disk space"].iter().all(|text| shown.contains(text)), "{shown}");
    admin.form("/do", &[("deed", &json!(PageAction::UndoUpdate { service: APP.parse()? }).to_string())])?;
    household.shows("1 has edition 1;")?;
    household.home.wait(60, "the update to end", |status| status.runs_on(APP).is_some())?;
    ensure!(!screen()?.contains(BUTTON));
    Ok(())
}

fn failing_versions_go_back_without_a_client(household: &Household) -> Result<()> {
    // The command would be ended long before that timeout.
    expect(household.update_to("crashes", "--timeout 1h")?, false, "notes went back")?;
    household.shows("1 has edition 1;")?;

    let (outcome, response) =
        household.update_with_client("errors", "--timeout 10s", || household.post("patient"))?;
    expect(outcome, false, "https://notes.lan/ answers only with HTTP 500")?;
    assert_eq!(response, "1 has edition 1;patient;");
    Ok(())
}

fn a_version_with_a_clients_write_waits_for_a_person(household: &Household) -> Result<()> {
    let (outcome, response) =
        household.update_with_client("fragile", "--wait 1m", || household.post("confirmed"))?;
    assert_eq!(response, "fragile has edition 1;patient;edition fragile;confirmed;");
    ensure!(outcome.1.contains("clients may have written"), "{}", outcome.1);
    expect(outcome, false, "notes stays on the new version")?;

    expect(household.run("update notes --undo --yes")?, true, "notes went back")?;
    household.shows("1 has edition 1;patient;")?;
    assert_eq!(household.set_aside(1)?, "edition 1;patient;edition fragile;confirmed;");
    assert_eq!(household.set_aside(5)?, "edition 1;edition 2;late;");
    verdict(&household.home, "all sets to be named", |it| {
        it.problems.iter().any(|it| it.to_string().contains("5 sets"))
    })?;
    Ok(())
}

fn after_reboots_and_a_failover_the_backup_serves(household: &Household) -> Result<()> {
    let Household { home, registry, .. } = household;
    move_app(home, APP, "bureau")?;
    household.post("just before")?;
    expect(household.update_to("3", "--wait 2s")?, true, "notes was updated")?;
    household.post("since")?;

    let state: State = client::call(&home.lab.radiator(SEAT)?.paths()?, request::State)?;
    let before_update = &state.updates[APP].backup_to_go_back_to().context("its backup")?.named.snapshot;

    // Only the radiators have the images from now on.
    registry.withdraw();
    for name in MAISON {
        let radiator = home.lab.radiator(name)?;
        radiator.run_at_each_boot(OWN_BOOT.to_owned())?;
        radiator.power_off()?;
        radiator.power_on()?;
        radiator.engine_ready()?;
        wait_until_whole(home, APP)?;
    }
    move_app(home, APP, SEAT)?;
    assert_eq!(radiator_of(home, APP)?.name(), SEAT);

    expect(household.run("update notes --undo --yes")?, true, "now has the restored files")?;
    household.shows("1 has edition 1;patient;just before;")?;
    assert_eq!(household.set_aside(1)?, "edition 1;patient;just before;edition 3;since;");

    expect(household.run("restore notes --undo")?, true, "now has the files from before")?;
    household.shows("3 has edition 1;patient;just before;edition 3;since;")?;

    // Going back once more needs no decision about the files that are set aside.
    expect(
        household.run(&format!("restore notes --yes --snapshot {before_update}"))?,
        true,
        "now has the restored files",
    )?;
    household.shows("1 has edition 1;patient;just before;")?;
    expect(household.run("restore notes --undo")?, true, "now has the files from before")?;
    household.shows("3 has edition 1;patient;just before;edition 3;since;")?;
    expect(household.run("restore notes --keep --yes")?, true, "Done")
}

fn a_restore_asks_if_its_image_is_gone(household: &Household) -> Result<()> {
    let Household { home, registry, .. } = household;
    // Whichever radiator begins first pulls an update's image, so each needs the registry again after its reboot.
    for name in MAISON {
        registry.serve(home.lab.radiator(name)?)?;
    }
    expect(household.run("backup run notes")?, true, "done")?;
    let listed: serde_json::Value =
        serde_json::from_str(&home.run_here(&["backup", "ls", APP, "-o", "json"])?)?;
    let newest = listed["items"].as_array().and_then(|all| all.last()).context("there is no backup")?;
    let restore =
        format!("restore notes --yes --snapshot {}", newest["snapshot"].as_str().context("its id")?);

    // No update begins without its backup, unless a person says so.
    let nas = home.lab.radiator("nas")?;
    shell(nas, "kill -KILL $(cat /run/server.pid)")?;
    expect(household.update_to("4", "--wait 2s")?, false, "With `--no-backup`")?;
    expect(household.update_to("4", "--wait 2s --no-backup")?, true, "there is no way back after a day")?;
    BackupServer::Rest.start(nas, "/run/place")?;

    registry.withdraw();
    for name in MAISON {
        let unused = format!("docker images --quiet {IMAGE} | xargs docker rmi || true");
        shell(home.lab.radiator(name)?, &unused)?;
    }

    expect(household.run(&restore)?, false, "--keep-images")?;
    household.shows("4 has edition 1;patient;just before;edition 3;since;edition 4;")?;
    household.post("after the backup")?;
    expect(household.run(&format!("{restore} --keep-images"))?, true, "now has the restored files")?;
    household.shows("4 has edition 1;patient;just before;edition 3;since;edition 4;")
}

fn a_recovery_takes_the_tag_if_its_image_is_gone(household: &mut Household) -> Result<()> {
    expect(household.run("backup run")?, true, "done")?;
    let words = write_words(&household.home)?;
    for name in MAISON {
        household.home.lab.radiator(name)?.power_off()?;
    }

    household.home.lab.add("neuf")?.engine_ready()?;
    household.registry.serve(household.home.lab.radiator("neuf")?)?;
    household.publish("5")?;
    recover(&mut household.home, &words, &household.place, LOGIN_PASSWORD)?;
    household.door = "neuf";
    household.shows("5 has edition 1;patient;just before;edition 3;since;edition 4;edition 5;")
}

#[test]
fn an_update_is_undone_by_its_snapshot_or_its_backup_and_no_write_is_taken_away_unasked() -> Result<()> {
    let mut household = Household::form()?;
    a_good_update_is_undone_by_its_snapshot(&household).context("a good update")?;
    the_page_has_a_button_for_it(&household).context("the page")?;
    failing_versions_go_back_without_a_client(&household).context("failing versions")?;
    a_version_with_a_clients_write_waits_for_a_person(&household).context("a client's write")?;
    after_reboots_and_a_failover_the_backup_serves(&household).context("after reboots")?;
    a_restore_asks_if_its_image_is_gone(&household).context("a missing image")?;
    a_recovery_takes_the_tag_if_its_image_is_gone(&mut household).context("a recovery")
}
