//! Recovery with real restic and friends' vaults as they run in containers, and everything that can fail there.

use super::search::{plausible_now, with_addresses};
use super::*;
use std::path::PathBuf;
use std::time::Duration;
use tempfile::TempDir;
use thermidor_backup::home_export::{FOLDER, HomeExport};
use thermidor_backup::restic::Source;
use thermidor_backup::restic::{Repository, Restic, ResticSettings};
use thermidor_backup::vault::Folder;
use thermidor_model::backup::{BackupRecord, Subject};
use thermidor_model::testing::{RADIATORS, box_volume, mail, mail_on, serving_home};
use thermidor_raft::{Identity, InitOptions};
use thermidor_testing::{Friend, free_port};
use thermidor_transport::{Forwarder, OwnCertificate, Pin};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs restic, and dates its snapshots as the file `time` says, if it exists.
const DATED_RESTIC: &str = r#"#!/bin/sh
time=$(dirname "$0")/time
if [ "$1" = backup ] && [ -e "$time" ]; then set -- "$@" --time "$(cat "$time")"; fi
exec restic "$@"
"#;

/// The export of a home in generation 3, with its keys.
fn home(dir: &Path) -> HomeExport {
    let mut state = serving_home(3, 2);
    let data = dir.join("burnt");
    let options = InitOptions {
        data: data.clone(),
        home: state.home.clone().unwrap(),
        radiator: RadiatorName::new(RADIATORS[0]).unwrap(),
        listen: "127.0.0.1:1".parse().unwrap(),
        advertise: None,
        timing: state.timing,
    };
    thermidor_raft::init(&options).unwrap();
    let identity = Identity::load(&data).unwrap();

    let kept = [(HomeName::new("alice").unwrap(), BackupRecord::default())].into();
    state.backups.insert(Subject::Service(mail()), kept);
    state.authority_pem = identity.authority_pem.clone();
    state.generation = 3;
    let sealed = identity.seal(0, "mail/marie", b"hunter2").unwrap();
    state.secrets.insert("mail/marie".into(), sealed);
    let keys = identity.export_keys(&state).unwrap();
    HomeExport { state, home_keys: keys.home_keys, authority_key_pem: keys.authority_key_pem }
}

/// Backs the home up at a friend, sealed with the kit `sealed_by`. The backup has an order if the home has records of
/// backups of itself.
async fn keep(dir: &Path, kit: &Kit, at: &Friend, home: &HomeExport, sealed_by: &Kit) {
    let own = OwnCertificate::new(&kit.transport().unwrap(), 3).unwrap();
    let forwarder =
        Forwarder::open(vec![at.address.clone()], own, Pin::Anybody, CONNECT_TIMEOUT).await.unwrap();
    let repository = Repository {
        at: forwarder.at(),
        home: HomeName::new("maison").unwrap(),
        folder: Folder::new(FOLDER).unwrap(),
        password: None,
        key: kit.repository(&at.name).unwrap(),
        as_of: None,
    };

    let program = dir.join("restic-at");
    std::fs::write(&program, DATED_RESTIC).unwrap();
    std::fs::set_permissions(&program, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    let settings = ResticSettings { program, ..ResticSettings::new(dir.join("cache")) };
    let restic = Restic::find(settings).await.unwrap();
    if restic.snapshots(&repository).await.is_err() {
        restic.init(&repository).await.unwrap();
    }

    let folder = dir.join("staging");
    thermidor_backup::home_export::make_private(&folder).unwrap();
    home.write_into(&folder, sealed_by).unwrap();
    let is_ordered = home.state.backups.contains_key(&Subject::HomeItself);
    let order = is_ordered.then(|| home.state.next_backup_order(&Subject::HomeItself));
    let source = Source {
        dir: folder,
        home: repository.home.clone(),
        tag: FOLDER.into(),
        parent: None,
        order,
        positions: Vec::new(),
        images: Vec::new(),
        exclude: Vec::new(),
    };

    restic.backup(&repository, &source, &Default::default()).await.unwrap();
}

struct RecoverFixture {
    dir: TempDir,
    kit: Kit,
    home: HomeExport,
}

impl RecoverFixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let home = home(dir.path());
        Self { kit: Kit::generate().unwrap(), home, dir }
    }

    async fn keep(&self, at: &Friend, change: impl FnOnce(&mut HomeExport)) {
        let mut home = self.home.clone();
        change(&mut home);
        keep(self.dir.path(), &self.kit, at, &home, &self.kit).await;
    }

    /// Like [`Self::keep`], with a snapshot that is `days` old.
    async fn keep_dated(&self, days: i64, at: &Friend, change: impl FnOnce(&mut HomeExport)) {
        let time = jiff::Timestamp::now() - jiff::SignedDuration::from_hours(24 * days);
        let time =
            time.to_zoned_datetime(jiff::tz::TimeZone::system()).strftime("%Y-%m-%d %H:%M:%S").to_string();
        let file = self.dir.path().join("time");
        std::fs::write(&file, time).unwrap();
        self.keep(at, change).await;
        std::fs::remove_file(file).unwrap();
    }

    fn bare_machine(&self) -> (Paths, PathBuf) {
        let data = self.dir.path().join("new");
        let paths = Paths { data: data.clone(), run: self.dir.path().join("run") };
        paths.create().unwrap();
        (paths, data)
    }

    fn goal(&self, friends: &[&Friend]) -> RecoverGoal {
        RecoverGoal {
            places: Vec::new(),
            kit: self.kit.clone(),
            friends: friends.iter().map(|f| vec![f.address.clone()]).collect(),
            listed: Vec::new(),
            as_of: None,
            accept_older: false,
            radiator: RadiatorName::new("neuf").unwrap(),
            listen: "127.0.0.1:7470".parse().unwrap(),
            needs_consent: false,
        }
    }
}

/// The generation in a member's folder.
fn generation_of(data: &Path) -> u64 {
    Identity::load(data).unwrap().generation
}

fn assert_refused(done: Result<String, CommandError>, expected: &[&str]) {
    let refused = done.expect_err("it went well");
    let text = format!("{}\n{}", refused.text, refused.hint.unwrap_or_default());
    for word in expected {
        assert!(text.contains(word), "`{word}` is not in: {text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_home_comes_back_from_words_and_an_address_alone() {
    let fixture = RecoverFixture::new();
    let alice = Friend::new("alice", &fixture.kit, 3).await;
    fixture.keep(&alice, |_| {}).await;

    let (paths, data) = fixture.bare_machine();
    let report = recover(&paths, fixture.goal(&[&alice])).await.unwrap();
    assert!(report.contains("maison is recovered from alice: neuf is now its only radiator."), "{report}");
    assert!(report.contains("neuf is now its only radiator"), "{report}");
    assert!(report.contains("mail starts once its data is restored"), "{report}");
    assert_eq!(generation_of(&data), 4);
    assert!(!data.join("recover").exists(), "the unencrypted state is deleted");

    let identity = Identity::load(&data).unwrap();
    let opened = identity.open("mail/marie", &fixture.home.state.secrets["mail/marie"]).unwrap();
    assert_eq!(opened.as_slice(), b"hunter2");

    // A second attempt is refused.
    assert_refused(recover(&paths, fixture.goal(&[&alice])).await, &["belongs to a home already"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_needs_yes_to_recover_mail_that_devices_would_drop() {
    let fixture = RecoverFixture::new();
    let alice = Friend::new("alice", &fixture.kit, 3).await;
    let with_mail = |home: &mut HomeExport| {
        home.state.declared.as_mut().unwrap().spec.services.insert(mail(), mail_on(box_volume()));
    };
    fixture.keep(&alice, with_mail).await;
    let (paths, data) = fixture.bare_machine();

    let unconfirmed = RecoverGoal { needs_consent: true, ..fixture.goal(&[&alice]) };
    assert_refused(recover(&paths, unconfirmed).await, &["nothing was changed", "add `--yes`"]);
    assert!(!Identity::exists(&data));
    recover(&paths, fixture.goal(&[&alice])).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_build_contexts_of_an_export_come_back_as_files() {
    let fixture = RecoverFixture::new();
    let alice = Friend::new("alice", &fixture.kit, 3).await;
    let hash = blake3::hash(b"a tar").to_hex().to_string();
    fixture
        .keep(&alice, |home| home.state.contexts = [(hash.clone(), b"a tar".to_vec().into())].into())
        .await;

    let (paths, _) = fixture.bare_machine();
    recover(&paths, fixture.goal(&[&alice])).await.unwrap();
    assert_eq!(ContextFiles::of(&paths).read(&hash).unwrap(), b"a tar");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_newest_is_taken_whoever_has_it_but_not_without_a_word_while_a_friend_is_away() {
    let fixture = RecoverFixture::new();
    let alice = Friend::new("alice", &fixture.kit, 3).await;
    let carol = Friend::new("carol", &fixture.kit, 3).await;
    let away = Friend::new("dora", &fixture.kit, 3).await;
    away.task.abort();
    fixture.keep(&alice, |_| {}).await;
    tokio::time::sleep(Duration::from_millis(1100)).await;
    fixture.keep(&carol, |home| home.state.generation = 5).await;

    let (paths, data) = fixture.bare_machine();
    let goal = || fixture.goal(&[&away, &alice, &carol]);
    assert_refused(recover(&paths, goal()).await, &["at carol", &away.address, "--accept-older"]);
    let report = recover(&paths, RecoverGoal { accept_older: true, ..goal() }).await.unwrap();
    assert!(report.contains("recovered from carol"), "{report}");
    assert_eq!(generation_of(&data), 6);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_export_is_taken_although_its_clock_was_behind() {
    let mut fixture = RecoverFixture::new();
    let alice = Friend::new("alice", &fixture.kit, 3).await;
    let carol = Friend::new("carol", &fixture.kit, 3).await;
    fixture.home.state.backups.insert(Subject::HomeItself, Default::default());
    fixture.keep(&alice, |_| {}).await;
    let order = Some(fixture.home.state.next_backup_order(&Subject::HomeItself));
    let records = [(alice.name.clone(), BackupRecord { order, ..BackupRecord::default() })];
    fixture.home.state.backups.insert(Subject::HomeItself, records.into());
    fixture.keep_dated(400, &carol, |_| {}).await;

    let (paths, _) = fixture.bare_machine();
    let report = recover(&paths, fixture.goal(&[&alice, &carol])).await.unwrap();
    assert!(report.contains("recovered from carol"), "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_export_is_not_taken_without_a_word_while_a_friend_can_not_be_asked() {
    let fixture = RecoverFixture::new();
    let alice = Friend::new("alice", &fixture.kit, 3).await;
    let carol = Friend::new("carol", &fixture.kit, 3).await;
    fixture.keep_dated(21, &carol, |_| {}).await;
    fixture.keep(&alice, |home| home.state.generation = 5).await;
    let page = |friend: &Friend| thermidor_backup::recovery_kit::Friend {
        home: friend.name.clone(),
        addresses: vec![friend.address.clone()],
    };

    let (paths, data) = fixture.bare_machine();
    // Only carol's address is given; the page names both.
    let goal = || RecoverGoal { listed: vec![page(&alice), page(&carol)], ..fixture.goal(&[&carol]) };
    alice.task.abort();
    while tokio::net::TcpStream::connect(&alice.address).await.is_ok() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }

    let expected =
        ["at carol", "21 days ago", "alice, 127.0.0.1", "Nothing was changed here", "--accept-older"];
    assert_refused(recover(&paths, goal()).await, &expected);
    assert!(!data.join("identity").exists() && !data.join("recover").exists());

    let report = recover(&paths, RecoverGoal { accept_older: true, ..goal() }).await.unwrap();
    assert!(report.contains("recovered from carol") && generation_of(&data) == 4, "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn friends_on_the_page_are_asked_too_and_an_old_export_is_enough_where_all_answer() {
    let fixture = RecoverFixture::new();
    let alice = Friend::new("alice", &fixture.kit, 3).await;
    let carol = Friend::new("carol", &fixture.kit, 3).await;
    fixture.keep_dated(21, &carol, |_| {}).await;
    fixture.keep_dated(9, &alice, |home| home.state.generation = 5).await;
    let (paths, data) = fixture.bare_machine();
    let known = |friend: &Friend, address: &str| thermidor_backup::recovery_kit::Friend {
        home: friend.name.clone(),
        addresses: vec![address.to_owned()],
    };
    // Carol has moved since the page was printed.
    let moved = format!("127.0.0.1:{}", free_port());
    let listed = vec![known(&carol, &moved), known(&alice, &alice.address)];

    let report = recover(&paths, RecoverGoal { listed, ..fixture.goal(&[&carol]) }).await.unwrap();
    assert!(report.contains("recovered from alice") && generation_of(&data) == 6, "{report}");
}

/// A friend that lends space, as the home's state has it.
fn known_at(addresses: Vec<String>) -> thermidor_model::friends::Friend {
    let key = thermidor_model::friends::PublicKey([1; 32]);
    let identity = thermidor_model::friends::FriendIdentity {
        key,
        transport: key,
        generation: 1,
        addresses,
        calls_us: None,
    };
    let words = std::array::from_fn(|_| "a".to_owned());
    let confirmed_ms = Some(1);
    let claimed_generation = None;
    let kit_claims = vec![];
    thermidor_model::friends::Friend { identity, words, confirmed_ms, claimed_generation, kit_claims }
}

#[tokio::test(flavor = "multi_thread")]
async fn friends_that_an_old_export_names_are_asked_too() {
    let fixture = RecoverFixture::new();
    let alice = Friend::new("alice", &fixture.kit, 3).await;
    let carol = Friend::new("carol", &fixture.kit, 3).await;
    let knows_alice = |home: &mut HomeExport| {
        home.state.friends.insert(alice.name.clone(), known_at(vec![alice.address.clone()]));
    };
    fixture.keep_dated(21, &carol, knows_alice).await;
    fixture.keep(&alice, |home| home.state.generation = 5).await;

    let (paths, data) = fixture.bare_machine();
    // The words name no friend, and one address is given.
    let report = recover(&paths, fixture.goal(&[&carol])).await.unwrap();
    assert!(report.contains("recovered from alice") && generation_of(&data) == 6, "{report}");
}

#[test]
fn a_home_knows_where_its_friends_were_met() {
    let dir = tempfile::tempdir().unwrap();
    let mut home = home(dir.path());
    let names = ["alice", "carol"].map(|name| HomeName::new(name).unwrap());
    for (name, addresses) in names.iter().zip([vec!["old:1".to_owned()], vec![]]) {
        home.state.friends.insert(name.clone(), known_at(addresses));
    }

    let met = names.iter().map(|name| (name.clone(), vec!["old:1".into(), "new:1".into()])).collect();
    let home = with_addresses(home, &met);
    let addresses_of = |name: &HomeName| home.state.friends[name].identity.addresses.clone();
    assert_eq!(
        (addresses_of(&names[0]), addresses_of(&names[1])),
        (vec!["old:1".into(), "new:1".into()], vec![])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_that_can_not_be_read_is_passed_over_at_a_persons_word() {
    let fixture = RecoverFixture::new();
    let alice = Friend::new("alice", &fixture.kit, 3).await;
    fixture.keep(&alice, |_| {}).await;
    tokio::time::sleep(Duration::from_millis(1100)).await;
    keep(fixture.dir.path(), &fixture.kit, &alice, &fixture.home, &Kit::generate().unwrap()).await;

    let (paths, data) = fixture.bare_machine();
    assert_refused(recover(&paths, fixture.goal(&[&alice])).await, &["can't be used", "--accept-older"]);
    recover(&paths, RecoverGoal { accept_older: true, ..fixture.goal(&[&alice]) }).await.unwrap();
    assert_eq!(generation_of(&data), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_founded_where_nothing_comes_back() {
    let fixture = RecoverFixture::new();
    let alice = Friend::new("alice", &fixture.kit, 3).await;
    let (paths, data) = fixture.bare_machine();
    let assert_nothing_founded =
        |data: &Path| assert!(!data.join("identity").exists() && !data.join("recover").exists());

    // The friend has no backup.
    assert_refused(recover(&paths, fixture.goal(&[&alice])).await, &["nothing was changed here"]);
    assert_nothing_founded(&data);

    fixture.keep(&alice, |_| {}).await;
    // Alice does not know the kit of another home.
    let other = RecoverGoal { kit: Kit::generate().unwrap(), ..fixture.goal(&[&alice]) };
    assert_refused(recover(&paths, other).await, &["does not know this home"]);
    assert_nothing_founded(&data);

    // Nothing listens at the address.
    let mut nowhere = fixture.goal(&[]);
    nowhere.friends = vec![vec![format!("127.0.0.1:{}", free_port())]];
    assert_refused(recover(&paths, nowhere).await, &["can't be reached"]);
    assert_nothing_founded(&data);

    // Something else than a vault listens there.
    let other = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let mut no_vault = fixture.goal(&[]);
    no_vault.friends = vec![vec![other.local_addr().unwrap().to_string()]];
    std::thread::spawn(move || {
        let (mut client, _) = other.accept().unwrap();
        std::io::Write::write_all(&mut client, b"HTTP/1.1 400 Bad Request\r\n\r\n").unwrap();
        std::io::copy(&mut client, &mut std::io::sink())
    });
    assert_refused(recover(&paths, no_vault).await, &["is not a vault of a home"]);
    assert_nothing_founded(&data);

    // The time given is before the first backup.
    let early = RecoverGoal { as_of: Some(1_700_000_000), ..fixture.goal(&[&alice]) };
    assert_refused(recover(&paths, early).await, &["nothing was changed here"]);
    assert_nothing_founded(&data);
}

#[tokio::test(flavor = "multi_thread")]
async fn another_homes_export_is_not_taken_for_ours() {
    let fixture = RecoverFixture::new();
    let alice = Friend::new("alice", &fixture.kit, 3).await;
    fixture.keep(&alice, |home| home.state.home = Some(HomeName::new("chalet").unwrap())).await;

    let (paths, data) = fixture.bare_machine();
    assert_refused(recover(&paths, fixture.goal(&[&alice])).await, &["belongs to another home"]);
    assert!(!data.join("identity").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_home_comes_back_under_its_own_name_from_a_friend_that_has_another_for_it() {
    let fixture = RecoverFixture::new();
    let alice = Friend::new("alice", &fixture.kit, 3).await;
    let chalet_known_as_maison = |home: &mut HomeExport| {
        let mut known = known_at(vec![alice.address.clone()]);
        known.identity.calls_us = home.state.home.replace(HomeName::new("chalet").unwrap());
        home.state.friends.insert(alice.name.clone(), known);
    };
    fixture.keep(&alice, chalet_known_as_maison).await;

    let (paths, _) = fixture.bare_machine();
    let report = recover(&paths, fixture.goal(&[&alice])).await.unwrap();
    assert!(report.contains("chalet is recovered from alice"), "{report}");
    assert!(report.contains("`thermidor friend confirm maison` there"), "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn once_a_friend_has_confirmed_another_kit_its_paper_opens_what_lies_there_and_the_old_one_is_refused()
{
    let mut fixture = RecoverFixture::new();
    let old = fixture.kit.clone();
    fixture.kit = Kit::generate().unwrap();
    let alice = Friend::new("alice", &fixture.kit, 3).await;
    fixture.keep(&alice, |_| {}).await;

    let (paths, data) = fixture.bare_machine();
    let by_old = RecoverGoal { kit: old, ..fixture.goal(&[&alice]) };
    assert_refused(
        recover(&paths, by_old).await,
        &["does not know this home", "if the recovery kit was replaced", "other paper"],
    );
    recover(&paths, fixture.goal(&[&alice])).await.unwrap();
    assert_eq!(generation_of(&data), 4);
}

#[test]
fn a_friends_clock_counts_where_ours_is_behind_and_is_not_believed_for_more_than_a_day() {
    const DAY: u64 = 24 * 3_600_000;
    let newest = 1_000 * DAY;
    assert_eq!(plausible_now(newest, newest + 5, newest + 900 * DAY), newest + 5, "ours may be right");
    assert_eq!(plausible_now(newest, 10 * DAY, newest + 7), newest + 7);
    assert_eq!(plausible_now(newest, 10 * DAY, newest + 900 * DAY), newest + DAY);
    assert_eq!(plausible_now(newest, 10 * DAY, 0), newest + 1);
}

#[test]
fn a_friends_clock_counts_where_ours_is_far_ahead() {
    const DAY: u64 = 24 * 3_600_000;
    let newest = 1_000 * DAY;
    assert_eq!(plausible_now(newest, newest + 900 * DAY, newest + 3 * DAY), newest + 3 * DAY);
    assert_eq!(plausible_now(newest, newest + 3 * DAY, 0), newest + 3 * DAY, "the friend's is behind");
    assert_eq!(plausible_now(newest, newest + DAY, newest + 7), newest + DAY);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_of_last_month_is_found_by_its_date_although_the_vault_has_no_view_of_that_time() {
    let fixture = RecoverFixture::new();
    let alice = Friend::new("alice", &fixture.kit, 3).await;
    fixture.keep_dated(40, &alice, |_| {}).await;
    fixture.keep(&alice, |home| home.state.generation = 5).await;

    let (paths, data) = fixture.bare_machine();
    let as_of = Some(unix_ms() / 1000 - 30 * 86_400);
    recover(&paths, RecoverGoal { as_of, ..fixture.goal(&[&alice]) }).await.unwrap();
    assert_eq!(generation_of(&data), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_from_before_an_earlier_recovery_founds_a_generation_after_that_one() {
    let mut fixture = RecoverFixture::new();
    let alice = Friend::new("alice", &fixture.kit, 3).await;
    fixture.home.state.backups.insert(Subject::HomeItself, Default::default());
    fixture.keep_dated(40, &alice, |_| {}).await;
    fixture.keep(&alice, |home| home.state.generation = 4).await;

    let (paths, data) = fixture.bare_machine();
    let as_of = Some(unix_ms() / 1000 - 30 * 86_400);
    recover(&paths, RecoverGoal { as_of, ..fixture.goal(&[&alice]) }).await.unwrap();
    assert_eq!(generation_of(&data), 5);
}
