//! Restores of what a person names: a mailbox, a folder, what was deleted, or one of the listed backups.

use super::tests::MailHome;
use super::*;
use thermidor_api::RestoreRequest;
use thermidor_backup::vault::{BlobKind, BlobName, Statement, StatementBody, VERSION, VaultClient};
use thermidor_friends::friends::vault_connection::connect_to_vault;
use thermidor_host::clock::unix_ms;
use thermidor_model::backup::Subject;
use thermidor_model::restore::RestoreOptions;
use thermidor_model::testing::{box_volume, declare, home_spec, mail, mail_on};
use thermidor_testing::Friend;

/// Snapshots and `--as-of` are compared in whole seconds.
async fn next_second() -> u64 {
    tokio::time::sleep(Duration::from_millis(1010 - unix_ms() % 1000)).await;
    unix_ms() / 1000
}

impl MailHome {
    pub(super) async fn with_mail_recipe() -> Self {
        let home = Self::new().await;
        let mut spec = home_spec(1);
        spec.services.insert(mail(), mail_on(box_volume()));
        home.apply(declare(&home.state(), spec)).await;
        home
    }

    /// Stores a message at `ACCOUNT/[.FOLDER/]cur/NAME`.
    fn deliver(&self, path: &str) {
        let file = self.root().join("boxes").join(path.replacen('/', "/Maildir/", 1));
        let maildir = file.parent().unwrap().parent().unwrap();
        for part in ["cur", "new", "tmp"] {
            std::fs::create_dir_all(maildir.join(part)).unwrap();
        }
        std::fs::write(file, "a letter").unwrap();
    }

    fn delete(&self, path: &str) {
        let path = self.root().join("boxes").join(path.replacen('/', "/Maildir/", 1));
        if path.is_dir() { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) }.unwrap();
    }

    /// All messages, named as for `deliver`.
    fn messages(&self) -> Vec<String> {
        let boxes = self.root().join("boxes");
        let mut all = Vec::new();
        let mut folders = vec![boxes.clone()];
        while let Some(folder) = folders.pop() {
            for path in std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
                if path.is_dir() {
                    folders.push(path);
                } else if !path.file_name().unwrap().to_str().unwrap().starts_with("dovecot-uid") {
                    all.push(path.strip_prefix(&boxes).unwrap().to_str().unwrap().replace("/Maildir", ""));
                }
            }
        }
        all.sort();
        all
    }

    pub(super) fn part(&self, part: &str) -> RestoreOptions {
        RestoreOptions { path: Some(self.state().path_of_part(&mail(), part).unwrap()), ..Default::default() }
    }

    pub(super) async fn restore(&self, options: RestoreOptions) -> String {
        self.order(resolve_request(&self.state(), &mail(), RestoreRequest::Begin { options }).unwrap()).await;
        self.until_stage(None).await;
        thermidor_api::events::Wording::of(self.state().last_restore_event(&mail()).unwrap()).to_string()
    }

    /// Has the friend delete a snapshot, as a thief with the home's key could.
    async fn delete_snapshot(&self, friend: &Friend, id: &str) {
        let connection = connect_to_vault(&self.node, &friend.name).await.unwrap();
        let home = connection.home.clone();
        let vault = connection.vault.clone();
        let stream = tokio::net::TcpStream::connect(connection.local_address()).await.unwrap();
        let client = VaultClient::handshake(stream, home.clone(), vault.clone(), Duration::from_secs(60));

        let says = StatementBody::Delete(vec![(BlobKind::Snapshots, BlobName::parse(id).unwrap())]);
        let list = Statement {
            scope: None,
            version: VERSION,
            home,
            vault,
            generation: 1,
            number: 1,
            folder: "mail".into(),
            says,
        };
        client.await.unwrap().announce(&connection.kit.signer().unwrap().sign(&list).unwrap()).await.unwrap();
    }

    pub(super) async fn refusal(&self, options: RestoreOptions) -> String {
        self.restores.preview(&self.state(), &mail(), options).await.unwrap_err().to_string()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mail_folder_comes_back_with_its_subfolders_and_a_wrong_one_is_refused_with_what_there_is() {
    let home = MailHome::with_mail_recipe().await;
    let alice = home.add_friend("alice").await;
    let archived = ["marie/.Archive.2024.Q1/cur/3:2,S", "marie/.Archive.2024/cur/2:2,S"];
    let others =
        ["luc/cur/9:2,S", "marie/.Archive.20245/cur/4:2,S", "marie/.Entw&APw-rfe/cur/5:2,", "marie/new/1"];
    archived.iter().chain(&others).for_each(|path| home.deliver(path));
    let id = home.back_up(&alice).await;

    others.iter().for_each(|path| home.delete(path));
    ["marie/.Archive.2024", "marie/.Archive.2024.Q1"].iter().for_each(|path| home.delete(path));

    let refused = home.refusal(home.part("mari")).await;
    assert!(refused.contains("has nothing at mari. Its mailboxes are: luc, marie."), "{refused}");
    let refused = home.refusal(home.part("marie/Archiv")).await;
    let folders = "The folders of marie are: Archive/2024, Archive/2024/Q1, Archive/20245, Entwürfe, INBOX.";
    assert!(refused.contains(folders), "{refused}");
    let refused =
        home.refusal(RestoreOptions { snapshot: Some("0123abcd".into()), ..Default::default() }).await;
    assert!(refused.starts_with("there is no backup 0123abcd of mail at alice"), "{refused}");

    let options = home.part("marie/Archive/2024");
    let found = home.restores.preview(&home.state(), &mail(), options.clone()).await.unwrap().unwrap();
    assert_eq!(
        (found.source.friend.as_str(), found.source.snapshot.as_str(), found.files),
        ("alice", &id[..8], 2)
    );

    let last = home.restore(options).await;
    assert!(last.contains(&found.source.to_string()), "{last}");
    assert_eq!(home.messages(), [archived[0], archived[1], "marie/subscriptions"]);
    home.restore(home.part("marie/INBOX")).await;
    assert_eq!(home.messages(), [archived[0], archived[1], "marie/new/1", "marie/subscriptions"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_deleted_since_a_time_comes_back_from_all_backups_since_then_and_each_backup_is_listed() {
    let home = MailHome::with_mail_recipe().await;
    let alice = home.add_friend("alice").await;
    let carol = home.add_friend("carol").await;
    carol.task.abort();
    ["marie/cur/long-gone:2,S", "marie/cur/old:2,S", "marie/cur/filed:2,S"]
        .iter()
        .for_each(|path| home.deliver(path));
    let first = home.back_up(&alice).await;
    let after_first = next_second().await;
    next_second().await;

    home.delete("marie/cur/long-gone:2,S");
    home.deliver("marie/new/read");
    home.back_up(&alice).await;
    let yesterday = next_second().await;

    // One message arrives and is deleted again, one is read and then put into the trash, one is filed.
    ["marie/cur/old:2,S", "marie/new/read"].iter().for_each(|path| home.delete(path));
    ["marie/cur/short-lived:2,", "marie/cur/read:2,S", "luc/cur/luc:2,"]
        .iter()
        .for_each(|path| home.deliver(path));
    home.back_up(&alice).await;

    for path in ["marie/cur/short-lived:2,", "marie/cur/read:2,S", "marie/cur/filed:2,S", "luc/cur/luc:2,"] {
        home.delete(path);
    }
    let now = ["marie/.Archive/cur/filed:2,S", "marie/.Trash/cur/read:2,ST"];
    now.iter().for_each(|path| home.deliver(path));
    home.back_up(&alice).await;

    let options = RestoreOptions { deleted_since_s: Some(yesterday), ..home.part("marie") };
    home.restore(options.clone()).await;
    let back = ["marie/cur/old:2,S", "marie/cur/read:2,S", "marie/cur/short-lived:2,"];
    assert_eq!(home.messages(), [&now[..], &back].concat());
    let again = home.restore(options).await;
    assert!(again.contains("no file is missing from marie, compared with alice's backups"), "{again}");

    let listed = home.restores.history(&home.state(), &Subject::Service(mail())).await.unwrap();
    let counts: Vec<_> = listed.items.iter().map(|line| (line.files.unwrap(), line.files_change)).collect();
    assert_eq!(counts, [(3, None), (3, Some(0)), (4, Some(1)), (2, Some(-2))]);
    assert!(listed.items[0].snapshot.starts_with(&first) && listed.items[0].bytes == Some(24), "{listed:?}");
    assert!(
        matches!(&listed.warnings[..], [only] if only.contains("at carol can't be listed")),
        "{listed:?}"
    );
    let unknown = home.restores.history(&home.state(), &Subject::Service("mial".parse().unwrap())).await;
    assert_eq!(unknown.unwrap_err().to_string(), "there is no service mial");

    // The vault's view of the past still has a backup that was deleted.
    home.delete_snapshot(&alice, &listed.items[0].snapshot).await;
    let early = RestoreOptions { as_of_s: Some(after_first), ..Default::default() };
    let found = home.restores.preview(&home.state(), &mail(), early).await.unwrap().unwrap();
    assert_eq!(found.source.snapshot, first[..8]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_last_year_is_found_by_its_date_although_the_vault_has_no_view_of_that_time() {
    let home = MailHome::new().await;
    let alice = home.add_friend("alice").await;
    home.put("a", "of last year");
    let old = home.back_up_at(&alice, unix_ms() - 400 * 86_400_000).await;
    home.put("a", "of today");
    home.back_up(&alice).await;

    let as_of =
        |days: u64| RestoreOptions { as_of_s: Some(unix_ms() / 1000 - days * 86_400), ..Default::default() };
    let refused = home.refusal(as_of(500)).await;
    assert!(refused.contains("or earlier at alice. `thermidor backup ls mail`"), "{refused}");

    // The friend has another address meanwhile.
    let readdress =
        |address: String| Command::ReaddressFriend { home: alice.name.clone(), addresses: vec![address] };
    home.apply(readdress(format!("127.0.0.1:{}", thermidor_testing::free_port()))).await;
    home.order(RestoreOrder::Begin { options: as_of(300) }).await;
    home.until("its absence", |state| !state.restores[&mail()].error.is_empty()).await;
    home.apply(readdress(alice.address.clone())).await;
    home.until_stage(Some(RestoreStage::Swapped)).await;
    assert_eq!(home.read("a").as_deref(), Some("of last year"));
    assert_eq!(home.state().restores[&mail()].source.as_ref().unwrap().snapshot, old[..8]);
}
