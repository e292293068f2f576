//! The mailboxes of a restored mail service: gives each a login and checks that IMAP shows every message in them.

use rand::Rng;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use thermidor_backup::restore::{PresentMail, prepare_mailboxes};
use thermidor_backup::volume_files::OpenFolder;
use thermidor_host::clock::unix_ms;
use thermidor_host::durable_file::entries_in;
use thermidor_model::spec::PROBE_ACCOUNT;
use thermidor_services::probe::mailboxes::count_in_maildir;
use thermidor_services::recipe::mail::{self, Account, MailConfig};

/// The number of random bytes in the password of a test restore.
const PASSWORD_BYTES: usize = 24;

/// Number of messages in each restored mailbox, without the probe's own.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RestoredMailboxes(BTreeMap<String, u64>);

/// A sentence for each mailbox of which IMAP shows too little.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", .0.join("; "))]
pub struct MessagesMissing(Vec<String>);

impl RestoredMailboxes {
    /// Prepares the mailboxes of a restored volume as a recovery does, and counts their messages. Blocks on the disk.
    ///
    /// That drops Dovecot's indexes. With them it would finish a move or a deletion that the backup has caught half
    /// way, and so show fewer messages than there are files.
    pub fn prepare(volume: &Path) -> io::Result<Self> {
        let root = OpenFolder::open(volume)?;
        prepare_mailboxes(&root, mail::BOXES.as_ref(), PresentMail::Lost, unix_ms() / 1000)?;
        Self::find(&volume.join(mail::BOXES))
    }

    /// Counts the messages below the folder of the mailboxes.
    fn find(dir: &Path) -> io::Result<Self> {
        let mut found = BTreeMap::new();
        for entry in entries_in(dir)? {
            let name = entry.file_name().to_string_lossy().into_owned();
            if entry.file_type()?.is_dir() && name != PROBE_ACCOUNT {
                found.insert(name, count_in_maildir(&entry.path().join(mail::MAILDIR))?);
            }
        }
        Ok(Self(found))
    }

    /// Number of messages in all mailboxes.
    pub fn message_count(&self) -> u64 {
        self.0.values().sum()
    }

    /// Returns the configuration of the tested service and its password. It is the real configuration, but every
    /// account gets the same random password, because the home does not know the passwords of accounts made by the
    /// CLI. That password never leaves this radiator. A mailbox whose account was removed gets a login again.
    pub fn with_test_password(
        &self,
        mut config: MailConfig,
    ) -> Result<(MailConfig, String), mail::ConfigError> {
        let mut random_bytes = [0; PASSWORD_BYTES];
        rand::rng().fill_bytes(&mut random_bytes);
        let password = hex::encode(random_bytes);
        let hash = mail::hash_password(&password)?;

        for name in self.0.keys().filter(|name| mail::is_account(name)) {
            let empty_account = || Account { password_hash: String::new(), aliases: Default::default() };
            config.accounts.entry(name.clone()).or_insert_with(empty_account);
        }

        for account in config.accounts.values_mut() {
            account.password_hash = hash.clone();
            // This alias has a mailbox of its own.
            account.aliases.retain(|alias| !self.0.contains_key(alias));
        }
        config.probe_hash = Some(hash);
        Ok((config, password))
    }

    /// Checks that IMAP shows every message on disk. It may show more: mail that waited in the queue is delivered
    /// meanwhile.
    pub fn check_shown(&self, shown: &BTreeMap<String, u64>) -> Result<(), MessagesMissing> {
        let shortfalls = self.0.iter().filter_map(|(name, on_disk)| match shown.get(name) {
            Some(shown) if shown >= on_disk => None,
            Some(shown) => Some(format!("{name}: IMAP shows {shown} messages of {on_disk}")),
            None if *on_disk == 0 => None,
            None => Some(format!("{name}: {on_disk} messages in a mailbox that no account can open")),
        });
        let shortfalls: Vec<String> = shortfalls.collect();
        if shortfalls.is_empty() { Ok(()) } else { Err(MessagesMissing(shortfalls)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn boxes(all: &[(&str, u64)]) -> RestoredMailboxes {
        RestoredMailboxes(all.iter().map(|(name, on_disk)| ((*name).to_owned(), *on_disk)).collect())
    }

    #[test]
    fn mailboxes_are_counted_without_the_probes() {
        let dir = tempfile::tempdir().unwrap();
        let messages = ["marie/Maildir/cur/1", "marie/Maildir/.Sent/new/2", "paul/Maildir/tmp/3"];
        for message in messages.iter().chain(&["thermidor-probe/Maildir/new/4"]) {
            let path = dir.path().join(message);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "").unwrap();
        }

        let found = RestoredMailboxes::find(dir.path()).unwrap();
        assert_eq!(found, boxes(&[("marie", 2), ("paul", 0)]));
        assert_eq!(found.message_count(), 2);

        assert_eq!(
            RestoredMailboxes::find(&dir.path().join("nowhere")).unwrap(),
            RestoredMailboxes::default()
        );
        std::fs::write(dir.path().join("file"), "").unwrap();
        assert!(RestoredMailboxes::find(&dir.path().join("file")).is_err());
    }

    /// The real Dovecot moves one of two messages, and is killed before it has deleted the old file.
    const HALF_A_MOVE: &str = r#"
        for n in 1 2; do printf 'Subject: %s\n\n' $n | doveadm -c ~/conf save; done
        doveadm -c ~/conf mailbox create Archive
        doveadm -c ~/conf flags add '\Seen' all
        old=$(grep -rl 'Subject: 1' ~/Maildir/new ~/Maildir/cur)
        ! strace -o /dev/null -P "$old" -e trace=unlink,unlinkat -e inject=all:signal=KILL \
            doveadm -c ~/conf move Archive mailbox INBOX uid 1"#;

    #[test]
    fn a_move_that_the_backup_has_caught_half_way_loses_no_message() {
        let dir = tempfile::tempdir().unwrap();
        let account = dir.path().join("boxes/marie");
        std::fs::create_dir_all(&account).unwrap();
        let settings =
            "mail_location = maildir:~/Maildir\nssl = no\nstats_writer_socket_path =\nlog_path = /dev/stderr";
        std::fs::write(account.join("conf"), format!("{settings}\nbase_dir = {}/run\n", account.display()))
            .unwrap();
        std::fs::set_permissions(dir.path(), std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
        std::os::unix::fs::chown(&account, Some(65534), Some(65534)).unwrap();

        let as_marie = |script: &str| {
            let mut shell = std::process::Command::new("setpriv");
            shell.args(["--reuid=65534", "--regid=65534", "--clear-groups", "sh", "-ec", script]);
            let ran = shell.env("USER", "marie").env("HOME", &account).output().unwrap();
            assert!(ran.status.success(), "{ran:?}");
            String::from_utf8(ran.stdout).unwrap()
        };
        as_marie(HALF_A_MOVE);

        let found = RestoredMailboxes::prepare(dir.path()).unwrap();
        assert_eq!(found.message_count(), 3);
        let shown = as_marie("doveadm -c ~/conf search all").lines().count() as u64;
        assert_eq!(found.check_shown(&[("marie".to_owned(), shown)].into()), Ok(()));
    }

    #[test]
    fn imap_that_shows_less_than_what_lies_there_is_a_failure_and_more_is_none() {
        let found = boxes(&[("marie", 57), ("paul", 0)]);
        let shown = |all: &[(&str, u64)]| found.check_shown(&boxes(all).0);
        assert_eq!(shown(&[("marie", 57), ("paul", 0)]), Ok(()));
        assert_eq!(shown(&[("marie", 58), ("new", 0)]), Ok(()), "what waited in the queue came");

        let shortfalls = shown(&[("marie", 3), ("paul", 9)]).unwrap_err().to_string();
        assert_eq!(shortfalls, "marie: IMAP shows 3 messages of 57", "others' do not make up for it");
        let shut = boxes(&[("Marie", 2)]).check_shown(&BTreeMap::new()).unwrap_err().to_string();
        assert_eq!(shut, "Marie: 2 messages in a mailbox that no account can open");
    }

    #[test]
    fn every_mailbox_has_a_login_that_is_good_for_the_trial_alone() {
        let account = |aliases: &[&str]| Account {
            password_hash: "$6$salt$known".into(),
            aliases: aliases.iter().map(|a| (*a).to_owned()).collect(),
        };
        let config = MailConfig {
            domain: "maison.example".into(),
            hostname: "mail.maison.example".into(),
            message_max_bytes: 1,
            accounts: [("marie".to_owned(), account(&["contact", "paul"]))].into(),
            probe_hash: Some("$6$salt$known".into()),
            certificate_pem: "chain".into(),
            key_pem: "key".into(),
            files: [].into(),
        };

        let (opened, password) =
            boxes(&[("paul", 1), ("Strange", 1)]).with_test_password(config.clone()).unwrap();
        assert_eq!(opened.accounts.keys().collect::<Vec<_>>(), ["marie", "paul"]);
        let hash = opened.probe_hash.clone().unwrap();
        assert!(hash != "$6$salt$known" && !hash.contains(&password), "{hash}");
        assert!(opened.accounts.values().all(|account| account.password_hash == hash));
        assert_eq!(opened.accounts["marie"].aliases, ["contact".to_owned()].into(), "paul has a mailbox");
        assert_eq!((&opened.hostname, &opened.key_pem), (&config.hostname, &config.key_pem));

        let (_, other) = boxes(&[]).with_test_password(config).unwrap();
        assert_ne!(password, other);
        let dir = tempfile::tempdir().unwrap();
        assert!(mail::write_config(dir.path(), &opened).unwrap(), "the service can be told so");
    }
}
