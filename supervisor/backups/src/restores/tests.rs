//! Restores on a real member of a home with one radiator, with real restic and friends' vaults. The volume is a plain
//! folder.

use super::*;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::time::Instant;
use thermidor_api::format;
use thermidor_backup::home_export::make_private;
use thermidor_backup::restic::{Repository, Restic, ResticSettings, Source};
use thermidor_backup::vault::Folder;
use thermidor_backup::volume_files::{BEFORE, STAGING};
use thermidor_friends::friends::vault_connection::connect_to_vault;
use thermidor_friends::recovery_kit::kit;
use thermidor_host::clock;
use thermidor_model::backup::{BackupRecord, Subject};
use thermidor_model::backup_order::BackupOrder;
use thermidor_model::command::ActivationReason;
use thermidor_model::reconcile::Device;
use thermidor_model::restore::RestoreOptions;
use thermidor_model::testing::{box_volume, declare, home_spec, mail, mail_on};
use thermidor_model::{RadiatorName, ReplicaId};
use thermidor_testing::Friend;
use thermidor_testing::small_home::SmallHome;

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// A home with one radiator that runs mail, and the workers that do its restores.
pub(super) struct MailHome {
    /// Dropping the workers aborts them, which must happen before the home is dropped.
    pub workers: Workers,
    home: SmallHome,
    pub restores: Restores,
}

impl Deref for MailHome {
    type Target = SmallHome;

    fn deref(&self) -> &SmallHome {
        &self.home
    }
}

impl MailHome {
    pub async fn add_friend(&self, name: &str) -> Friend {
        self.pair(name, &thermidor_friends::recovery_kit::ensure_kit(&self.node).await.unwrap()).await
    }

    pub async fn new() -> Self {
        let home = SmallHome::new().await;
        let node = home.node.clone();
        let paths = home.paths.clone();
        let restores = Restores {
            leader: Leader::new(node.clone()),
            node,
            paths,
            shared: Default::default(),
            progress: Default::default(),
            containers: None,
        };
        let workers = Workers::default();
        spawn_workers(&workers, restores.clone());
        let home = Self { workers, home, restores };

        let state = home.state();
        home.apply(declare(&state, home_spec(1))).await;
        let set_was = home.state().volumes[&box_volume()].set_version;
        home.apply(Command::AddReplica { volume: box_volume(), set_was, node: 1, id: ReplicaId(7) }).await;

        let sets = [(box_volume(), home.state().volumes[&box_volume()].set_version)].into();
        let reason = thermidor_model::placement::StartReason::Requested;
        home.apply(Command::Activate {
            service: mail(),
            epoch_was: 0,
            to: 1,
            sets,
            cause: ActivationReason::Start,
            reason,
        })
        .await;

        std::fs::create_dir_all(home.root()).unwrap();
        home.restores.shared.record_device(&box_volume(), Device::Attached(1), None);
        home
    }

    /// The folder of the volume.
    pub fn root(&self) -> PathBuf {
        self.paths.volume("box").join("mnt")
    }

    pub async fn order(&self, order: RestoreOrder) {
        self.apply(Command::Restore { service: mail(), order }).await;
    }

    /// Backs the volume up to a friend's vault, with the folders of real backups.
    pub async fn back_up(&self, friend: &Friend) -> String {
        self.back_up_as(friend, "box").await
    }

    /// Backs the volume up under another name.
    pub async fn back_up_as(&self, friend: &Friend, volume: &str) -> String {
        self.back_up_with(friend, volume, ResticSettings::new(self.dir.path().join("cache")), None).await
    }

    /// Makes a snapshot with another time.
    pub async fn back_up_at(&self, friend: &Friend, time_ms: u64) -> String {
        self.back_up_in_order(friend, time_ms, None).await
    }

    /// Makes a snapshot with another time and an order.
    pub async fn back_up_in_order(
        &self,
        friend: &Friend,
        time_ms: u64,
        order: Option<BackupOrder>,
    ) -> String {
        let time = format::timestamp(time_ms).unwrap().strftime("%Y-%m-%d %H:%M:%S");
        let script = format!(r#"[ "$1" != backup ] || set -- "$@" --time '{time}'; TZ=UTC exec restic "$@""#);
        let program = self.dir.path().join("restic-at");
        std::fs::write(&program, format!("#!/bin/sh\n{script}\n")).unwrap();
        std::fs::set_permissions(&program, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
        let settings = ResticSettings { program, ..ResticSettings::new(self.dir.path().join("cache")) };
        self.back_up_with(friend, "box", settings, order).await
    }

    async fn back_up_with(
        &self,
        friend: &Friend,
        volume: &str,
        settings: ResticSettings,
        order: Option<BackupOrder>,
    ) -> String {
        let connection = connect_to_vault(&self.node, &friend.name).await.unwrap();
        let repository = Repository {
            at: connection.local_address(),
            home: connection.home.clone(),
            folder: Folder::new("mail").unwrap(),
            password: None,
            key: kit(&self.node).unwrap().unwrap().repository(&friend.name).unwrap(),
            as_of: None,
        };

        let restic = Restic::find(settings).await.unwrap();
        if restic.snapshots(&repository).await.is_err() {
            restic.init(&repository).await.unwrap();
        }

        let stage = self.dir.path().join("stage");
        make_private(&stage).unwrap();
        std::fs::create_dir(stage.join("volumes")).unwrap();
        let from = self.root();
        let to = stage.join("volumes").join(volume);
        assert!(std::process::Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());

        let source = Source {
            dir: stage,
            home: connection.home.clone(),
            tag: "mail".into(),
            parent: None,
            order,
            positions: Vec::new(),
            images: Vec::new(),
            exclude: Vec::new(),
        };
        restic.backup(&repository, &source, &Default::default()).await.unwrap().snapshot.to_string()
    }

    pub async fn until(&self, what: &str, condition: impl Fn(&State) -> bool) {
        let begun = Instant::now();
        while !condition(&self.state()) {
            let now = self.state();
            assert!(begun.elapsed() < WAIT_TIMEOUT, "{what}: never; {:?}", now.restores.get(&mail()));
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert_eq!(self.state().check(), Vec::<String>::new());
    }

    pub async fn until_stage(&self, stage: Option<RestoreStage>) {
        self.until(&format!("{stage:?}"), |s| s.restores.get(&mail()).map(|r| r.stage) == stage).await;
    }

    pub fn put(&self, name: &str, text: &str) {
        let path = self.root().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }

    pub fn read(&self, name: &str) -> Option<String> {
        std::fs::read_to_string(self.root().join(name)).ok()
    }
}

fn default_options() -> RestoreOptions {
    RestoreOptions::default()
}

fn begin(options: RestoreOptions) -> RestoreOrder {
    RestoreOrder::Begin { options }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_gets_its_files_back_and_may_have_those_of_now_again() {
    let home = MailHome::new().await;
    let alice = home.add_friend("alice").await;
    home.put("marie/cur/1", "early");
    home.put("marie/cur/2", "lost since");
    home.back_up(&alice).await;
    std::fs::remove_file(home.root().join("marie/cur/2")).unwrap();
    home.put("marie/cur/1", "late");
    home.put("marie/new/3", "since");

    home.order(begin(default_options())).await;
    home.until_stage(Some(RestoreStage::Swapped)).await;
    let now = |name: &str| home.read(name);
    assert_eq!(
        (now("marie/cur/1").as_deref(), now("marie/cur/2").as_deref()),
        (Some("early"), Some("lost since"))
    );
    assert_eq!(now("marie/new/3"), None);
    assert!(!home.root().join(STAGING).exists());

    home.order(RestoreOrder::Undo).await;
    home.until_stage(Some(RestoreStage::Swapped)).await;
    assert_eq!((now("marie/cur/1").as_deref(), now("marie/new/3").as_deref()), (Some("late"), Some("since")));

    home.order(RestoreOrder::Undo).await;
    home.until_stage(Some(RestoreStage::Swapped)).await;
    assert_eq!(now("marie/cur/1").as_deref(), Some("early"));

    home.order(RestoreOrder::Keep).await;
    home.until_stage(None).await;
    assert!(!home.root().join(BEFORE).exists());
    assert_eq!(std::fs::read_dir(home.root()).unwrap().count(), 1, "nothing of the restore is left");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_folder_is_merged_without_a_message_twice() {
    let home = MailHome::new().await;
    let alice = home.add_friend("alice").await;
    for folder in ["marie/cur", "marie/new", "marie/tmp", "luc/cur"] {
        std::fs::create_dir_all(home.root().join(folder)).unwrap();
    }
    home.put("marie/cur/1.a:2,", "one");
    home.put("marie/cur/2.a:2,S", "two");
    home.put("luc/cur/9.a:2,S", "luc's");
    let early = home.back_up(&alice).await;

    std::fs::rename(home.root().join("marie/cur/1.a:2,"), home.root().join("marie/cur/1.a:2,S")).unwrap();
    std::fs::remove_file(home.root().join("marie/cur/2.a:2,S")).unwrap();
    std::fs::remove_file(home.root().join("luc/cur/9.a:2,S")).unwrap();
    tokio::time::sleep(Duration::from_millis(1100)).await;
    home.back_up(&alice).await;

    let path = Some("box/marie".to_owned());
    home.order(begin(RestoreOptions { snapshot: Some(early), path, ..default_options() })).await;
    home.until_stage(None).await;
    assert_eq!(home.read("marie/cur/2.a:2,S").as_deref(), Some("two"));
    assert_eq!(std::fs::read_dir(home.root().join("marie/cur")).unwrap().count(), 2);
    assert_eq!(home.read("luc/cur/9.a:2,S"), None, "nothing else was asked for");
    assert!(!home.root().join(STAGING).exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_of_a_path_that_no_backup_has_ends_and_names_what_there_is() {
    let home = MailHome::new().await;
    let alice = home.add_friend("alice").await;
    home.put("boxes/luc/1", "luc's");
    home.put("boxes/marie/1", "marie's");
    home.back_up(&alice).await;

    let path = Some("box/boxes/mari/cur".to_owned());
    home.order(begin(RestoreOptions { path, ..default_options() })).await;
    home.until_stage(None).await;
    let state = home.state();
    let reason =
        thermidor_api::events::Wording::of_impossible(&mail(), state.impossible_restore(&mail()).unwrap())
            .text;
    assert!(
        reason.contains("has nothing at /srv/boxes/mari/cur. In /srv/boxes it has: luc, marie"),
        "{reason}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreachable_friend_is_reported_and_another_one_is_used() {
    let home = MailHome::new().await;
    let alice = home.add_friend("alice").await;
    let carol = home.add_friend("carol").await;
    home.put("a", "early");
    home.back_up(&alice).await;
    home.back_up(&carol).await;

    home.put("a", "late");
    alice.task.abort();
    home.order(begin(RestoreOptions { from: Some(alice.name.clone()), ..default_options() })).await;
    let is_reported = |s: &State| s.restores.get(&mail()).is_some_and(|r| r.error.contains("alice: "));
    home.until("alice's absence", is_reported).await;
    assert_eq!(home.read("a").as_deref(), Some("late"), "nothing was touched");

    // After a cancelled restore the volume is as it was, and the restored files are deleted.
    home.put(&format!("{STAGING}/half"), "x");
    home.order(RestoreOrder::Cancel).await;
    home.until_stage(None).await;
    let begun = Instant::now();
    while home.root().join(STAGING).exists() {
        assert!(begun.elapsed() < WAIT_TIMEOUT, "the half restore is left");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    // If no friend is named, one that is away does not prevent the restore.
    home.order(begin(default_options())).await;
    home.until_stage(Some(RestoreStage::Swapped)).await;
    assert_eq!(home.read("a").as_deref(), Some("early"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovered_service_takes_what_was_made_before_the_fire() {
    let home = MailHome::new().await;
    let alice = home.add_friend("alice").await;
    home.put("a", "before the fire");
    home.back_up(&alice).await;
    std::fs::remove_file(home.root().join("a")).unwrap();
    tokio::time::sleep(Duration::from_millis(1100)).await;

    // The state after `recover`; the home was lost just now.
    let mut exported = (*home.state()).clone();
    let kept = [(alice.name.clone(), BackupRecord::default())].into();
    exported.backups.insert(Subject::Service(mail()), kept);
    let (_, recovered) = exported.recovered(clock::unix_ms(), &recoverer());
    let restore = recovered.restores[&mail()].clone();
    assert_eq!(restore.stage, RestoreStage::Filling { held: true });

    home.back_up(&alice).await;
    home.restores.do_stage(&home.state(), &mail(), &restore).await.unwrap();
    assert_eq!(home.read(&format!("{STAGING}/volumes/box/a")).as_deref(), Some("before the fire"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_person_chooses_the_snapshot_of_a_service_that_started_empty() {
    let home = MailHome::new().await;
    let alice = home.add_friend("alice").await;
    home.put("a", "before the fire");
    let early = home.back_up(&alice).await;
    tokio::time::sleep(Duration::from_millis(1100)).await;

    let mut state = (*home.state()).clone();
    let lost = clock::unix_ms();
    state.unrestored.insert(mail(), lost);
    let fill = async |state: &State, options: RestoreOptions| {
        let done = home.restores.do_stage(state, &mail(), &Restore::new(1, options, false, lost)).await;
        let staged = home.read(&format!("{STAGING}/volumes/box/a")).unwrap_or_default();
        done.map(|order| (staged, matches!(order, RestoreOrder::Done { earlier: true, .. })))
            .map_err(|e| format!("{e:#}"))
    };

    // There is no backup of the present data yet.
    let question = fill(&state, default_options()).await.unwrap_err();
    assert!(question.contains(&format!("restore mail --snapshot {}`", &early[..8])), "{question}");
    assert!(question.contains("--cancel` leaves it as it is"), "{question}");

    home.put("a", "begun again, after");
    let later = home.back_up(&alice).await;
    tokio::time::sleep(Duration::from_millis(1100)).await;

    let before = "before the fire".to_owned();
    let since = "begun again, after".to_owned();
    for path in [None, Some("box/a".to_owned())] {
        let question = fill(&state, RestoreOptions { path, ..default_options() }).await.unwrap_err();
        for id in [&early, &later] {
            assert!(question.contains(&format!("--snapshot {}`", &id[..8])), "{question}");
        }
    }

    let named = |id: &String| RestoreOptions { snapshot: Some(id.clone()), ..default_options() };
    assert_eq!(fill(&state, named(&early)).await, Ok((before.clone(), false)));
    assert_eq!(fill(&state, named(&later)).await, Ok((since.clone(), true)));
    let as_of = |ms: u64| RestoreOptions { as_of_s: Some(ms / 1000), ..default_options() };
    assert_eq!(fill(&state, as_of(clock::unix_ms())).await, Ok((since.clone(), true)));
    // `as_of` has whole seconds: the earlier backup existed by then.
    assert_eq!(fill(&state, as_of(lost - 1)).await, Ok((before, false)));

    // There was no backup before the home was lost, so there is no question.
    state.unrestored.insert(mail(), lost - 3_600_000);
    assert_eq!(fill(&state, default_options()).await, Ok((since, true)));
}

#[tokio::test(flavor = "multi_thread")]
async fn mail_that_began_empty_gets_what_it_had_beside_what_has_come_since() {
    let home = MailHome::new().await;
    let mut spec = home_spec(1);
    spec.services.insert(mail(), mail_on(box_volume()));
    home.apply(declare(&home.state(), spec)).await;
    let alice = home.add_friend("alice").await;
    let of_marie = |name: &str| format!("boxes/marie/Maildir/{name}");
    for folder in ["cur", "new", "tmp"] {
        std::fs::create_dir_all(home.root().join(of_marie(folder))).unwrap();
    }

    home.put(&of_marie("cur/1.a:2,S"), "before the fire");
    home.back_up(&alice).await;
    std::fs::remove_file(home.root().join(of_marie("cur/1.a:2,S"))).unwrap();
    home.put(&of_marie("cur/2.b:2,S"), "after the fire");

    let mut state = (*home.state()).clone();
    state.unrestored.insert(mail(), clock::unix_ms() + 1000);
    let order =
        resolve_request(&state, &mail(), thermidor_api::RestoreRequest::Begin { options: default_options() });
    home.order(order.map_err(|e| e.to_string()).unwrap()).await;
    home.until_stage(None).await;
    assert_eq!(home.read(&of_marie("cur/1.a:2,S")).as_deref(), Some("before the fire"));
    assert_eq!(home.read(&of_marie("cur/2.b:2,S")).as_deref(), Some("after the fire"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovered_service_takes_nothing_old_unasked_while_a_friend_may_have_newer() {
    const DAY_MS: u64 = 24 * 3_600_000;
    let home = MailHome::new().await;
    let alice = home.add_friend("alice").await;
    let carol = home.add_friend("carol").await;

    // The export is as old as carol's backup, and does not know that alice has a newer one.
    let record = BackupRecord { made: Some(clock::unix_ms()), ..BackupRecord::default() };
    let mut state = (*home.state()).clone();
    let records = [&alice, &carol].map(|friend| (friend.name.clone(), record.clone()));
    state.backups.insert(Subject::Service(mail()), records.into());
    home.put("a", "of three weeks ago");
    home.back_up(&carol).await;
    home.put("a", "of the last day");
    home.back_up(&alice).await;
    alice.task.abort();

    let fill = async |options: RestoreOptions, days: u64| {
        let restore = Restore::new(1, options, true, clock::unix_ms() + days * DAY_MS);
        home.restores.do_stage(&state, &mail(), &restore).await.map_err(|e| format!("{e:#}"))
    };
    let question = fill(default_options(), 21).await.unwrap_err();
    assert!(question.contains("alice may have a newer backup but is not available"), "{question}");
    assert!(question.contains("run `thermidor restore mail --from carol`"), "{question}");
    let staged = || home.read(&format!("{STAGING}/volumes/box/a"));
    assert_eq!(staged(), None);

    fill(RestoreOptions { from: Some(carol.name.clone()), ..default_options() }, 21).await.unwrap();
    assert_eq!(staged().as_deref(), Some("of three weeks ago"));
    fill(default_options(), 0).await.expect_err("the mail of the last hours counts too");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_that_was_never_backed_up_reports_that() {
    let home = MailHome::new().await;
    home.add_friend("alice").await.task.abort();
    let carol = home.add_friend("carol").await;
    let restore = Restore::new(1, default_options(), true, clock::unix_ms());
    let mut state = (*home.state()).clone();
    let fill = async |state: &State| home.restores.do_stage(state, &mail(), &restore).await.unwrap_err();
    let never_backed_up =
        |error: &anyhow::Error| error.downcast_ref::<ChoiceNeeded>().map(|choice| choice.never_backed_up);

    let error = fill(&state).await;
    assert_eq!(
        never_backed_up(&error),
        Some(false),
        "alice was never to keep it, though nobody can ask her: {error:#}"
    );

    state.friends.retain(|name, _| *name == carol.name);
    let error = fill(&state).await;
    let message = format!("{error:#}");
    assert_eq!(never_backed_up(&error), Some(true), "{message}");
    assert!(
        message.contains("there never was a backup of mail") && message.contains("--cancel"),
        "{message}"
    );

    // A backup was stored there, and has disappeared.
    let record = BackupRecord { made: Some(1_700_000_000_000), ..BackupRecord::default() };
    state.backups.insert(Subject::Service(mail()), [(carol.name.clone(), record)].into());
    let error = fill(&state).await;
    assert!(
        never_backed_up(&error) == Some(false) && format!("{error:#}").contains("2023-11-14"),
        "{error:#}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_volume_was_renamed_what_it_had_is_not_passed_over() {
    let home = MailHome::new().await;
    let alice = home.add_friend("alice").await;
    home.put("marie/cur/1", &"a letter that is dear to her\n".repeat(100));
    let full = home.back_up_as(&alice, "letters").await;

    std::fs::remove_dir_all(home.root().join("marie")).unwrap();
    home.put("marie/cur/2", "new");
    tokio::time::sleep(Duration::from_millis(1100)).await;
    home.back_up(&alice).await;

    let trouble = |s: &State| s.restores.get(&mail()).map(|r| r.error.clone()).unwrap_or_default();
    home.order(begin(default_options())).await;
    home.until("the question", |s| trouble(s).contains(&format!("--snapshot {}", &full[..8]))).await;
    home.order(begin(RestoreOptions { snapshot: Some(full), ..default_options() })).await;
    home.until("the way out", |s| {
        trouble(s).contains("if one was renamed") && trouble(s).contains("--to FOLDER")
    })
    .await;
    assert_eq!(home.read("marie/cur/2").as_deref(), Some("new"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renamed_service_finds_what_was_backed_up_under_its_former_name() {
    let home = MailHome::new().await;
    let alice = home.add_friend("alice").await;
    home.put("a", "a letter");
    home.back_up(&alice).await;
    let record = BackupRecord { made: Some(1), ..BackupRecord::default() };
    let subject = Subject::Service(mail());
    let friend = alice.name.clone();
    let was = Box::new(BackupRecord::default());
    let record = Box::new(record);
    home.apply(Command::RecordBackup { subject, friend, was, record }).await;

    let post = ServiceName::new("post").unwrap();
    let mut spec = home_spec(1);
    let service = spec.services.remove(&mail()).unwrap();
    spec.services.insert(post.clone(), service);
    home.apply(declare(&home.state(), spec)).await;

    let dir = home.dir.path().join("look");
    home.restores.restore_into(&post, &default_options(), &dir, &Default::default()).await.unwrap();
    assert_eq!(std::fs::read_to_string(dir.join("box/a")).unwrap(), "a letter");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_an_emptied_volume_is_restored_only_if_a_person_chooses_it() {
    let home = MailHome::new().await;
    let alice = home.add_friend("alice").await;
    home.put("marie/cur/1", "a letter that is dear to her");
    let full = home.back_up(&alice).await;
    std::fs::remove_dir_all(home.root().join("marie")).unwrap();
    let mut emptied = String::new();
    for _ in ["emptied", "an hour later"] {
        tokio::time::sleep(Duration::from_millis(1100)).await;
        emptied = home.back_up(&alice).await;
    }

    home.order(begin(default_options())).await;
    home.until("the question", |s| s.restores.get(&mail()).is_some_and(|r| !r.error.is_empty())).await;
    let question = home.state().restores[&mail()].error.clone();
    for id in [&full, &emptied] {
        assert!(question.contains(&format!("--snapshot {}", &id[..8])), "{question}");
    }
    assert_eq!(home.state().restores[&mail()].obstacle, Some(Obstacle::Choice));

    let dir = home.dir.path().join("look");
    let message =
        home.restores.restore_into(&mail(), &default_options(), &dir, &Default::default()).await.unwrap();
    assert!(message.contains("far less") && message.contains(&full[..8]), "{message}");

    home.order(begin(RestoreOptions { snapshot: Some(full), ..default_options() })).await;
    home.until("the files", |_| home.read("marie/cur/1").is_some()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_service_starts_on_files_that_are_half_moved() {
    let home = MailHome::new().await;
    // What an earlier version left when the service was removed from home.yaml during an exchange.
    home.put(&format!("{BEFORE}/a"), "a of before");
    home.put("b", "b of before");
    home.put(&format!("{STAGING}/volumes/box/a"), "restored");
    home.put(".thermidor-swap", r#"{"version":1,"turn":0,"phase":"Out"}"#);

    let start = async {
        assert_eq!((home.read("a").as_deref(), home.read("b")), (Some("restored"), None));
        anyhow::bail!("it was started")
    };
    let state = home.state();
    let service = mail();
    let started = start_covered(&home.paths, &home.restores.shared, &state, &service, start);
    assert_eq!(started.await.unwrap_err().to_string(), "it was started");
    assert_eq!(home.read(&format!("{BEFORE}/b")).as_deref(), Some("b of before"));
}

fn recoverer() -> thermidor_model::disaster_recovery::Recoverer {
    let radiator = RadiatorName::new("neuf").unwrap();
    thermidor_model::disaster_recovery::Recoverer {
        radiator,
        address: ([10, 0, 0, 9], 7470).into(),
        key: "k".into(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_files_come_into_an_empty_folder_and_the_service_is_not_touched() {
    let home = MailHome::new().await;
    let alice = home.add_friend("alice").await;
    home.put("marie/cur/1", "early");
    home.put("luc/cur/1", "luc's");
    home.back_up(&alice).await;
    home.put("marie/cur/1", "late");

    let progress = tokio::sync::watch::Sender::default();
    let restore_into_folder = async |options: RestoreOptions, dir: &Path| {
        home.restores.restore_into(&mail(), &options, dir, &progress).await
    };
    let dir = home.dir.path().join("look");
    let message = restore_into_folder(default_options(), &dir).await.unwrap();
    assert!(message.contains("mail from alice's backup") && message.contains("look"), "{message}");
    assert_eq!(std::fs::read_to_string(dir.join("box/marie/cur/1")).unwrap(), "early");
    assert_eq!(std::fs::read_dir(&dir).unwrap().count(), 1, "nothing but the volume");
    assert_eq!(home.read("marie/cur/1").as_deref(), Some("late"));
    assert!(home.state().restores.is_empty());

    let refused = restore_into_folder(default_options(), &dir).await.unwrap_err().to_string();
    assert!(refused.contains("is not empty"), "{refused}");

    let one = home.dir.path().join("one");
    restore_into_folder(RestoreOptions { path: Some("box/luc".into()), ..default_options() }, &one)
        .await
        .unwrap();
    assert!(one.join("box/luc/cur/1").exists() && !one.join("box/marie").exists());

    let nothing = home.dir.path().join("nothing");
    let wrong = RestoreOptions { path: Some("box/nobody".into()), ..default_options() };
    let refused = format!("{:#}", restore_into_folder(wrong, &nothing).await.unwrap_err());
    assert!(refused.contains("has nothing at /srv/nobody. In /srv it has: luc, marie."), "{refused}");
    let early = RestoreOptions { as_of_s: Some(1_700_000_000), ..default_options() };
    assert!(restore_into_folder(early, &nothing).await.is_err());
}
