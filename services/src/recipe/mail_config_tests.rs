//! Tests of the files that configure the mail container.

use super::*;
use std::fs;

fn config() -> MailConfig {
    let account = |aliases: &[&str]| Account {
        password_hash: "$6$salt$hash".into(),
        aliases: aliases.iter().map(|a| (*a).to_owned()).collect(),
    };
    MailConfig {
        domain: "example.org".into(),
        hostname: "mail.example.org".into(),
        message_max_bytes: 1000,
        accounts: BTreeMap::from([
            ("marie".to_owned(), account(&["contact"])),
            ("paul".to_owned(), account(&["postmaster"])),
        ]),
        probe_hash: None,
        certificate_pem: "CERT".into(),
        key_pem: "KEY".into(),
        files: BTreeMap::new(),
    }
}

#[test]
fn a_hash_is_sha512_crypt_under_a_fresh_salt() {
    let one = hash_password("sesame").unwrap();
    assert!(one.starts_with("$6$") && one != hash_password("sesame").unwrap());
    assert_eq!(one.split('$').nth(2).unwrap().len(), SALT_LEN);
    assert!(is_password_of(&one, "sesame"));
}

/// The hashes are from `openssl passwd -6 -salt SALT PASSWORD`.
#[test]
fn a_stored_hash_matches_its_password_and_no_other() {
    let long = "Grüße, ".repeat(12);
    for (password, hash) in [
        (
            "sesame",
            "$6$abcdefgh./012XYZ$ncZpYMtMNjZ3mSUZEXOhxldbdUvNTnsMM0c3LgGuvyxtVtDRhrZuA2HrgTRhEu5x586sqh7Habg1IfnHoKTrD0",
        ),
        (
            "Hello world!",
            "$6$saltstring$svn8UoSVapNtMuq1ukKS4tPQd8iKwSMHWjl/O817G3uBnIFNjnQJuesI68u4OTLiBFdcbYEdFCoEOfaS35inz1",
        ),
        (
            long.as_str(),
            "$6$s$L//toxKST1Rciq3w4O6jIEm98ZFwi/ryTS/Wp7zGcWcXrXzG6GvtemmEBYZtSyM3Xpop3xqKp6dHy984wNtoM0",
        ),
    ] {
        assert!(is_password_of(hash, password), "{password}");
        assert!(!is_password_of(hash, "another"), "{password}");
    }
}

#[test]
fn files_list_all_accounts_and_always_have_postmaster_and_abuse() {
    let files = render(&config()).unwrap();
    assert_eq!(files["accounts"], "marie@example.org marie\npaul@example.org paul\n");
    assert_eq!(
        files["aliases"],
        "abuse@example.org marie@example.org\ncontact@example.org marie@example.org\n\
         postmaster@example.org paul@example.org\n"
    );
    assert!(files["passwd"].starts_with("marie:{SHA512-CRYPT}$6$salt$hash::::::\n"));
}

#[test]
fn the_probe_has_its_own_login_and_gets_no_aliases() {
    let with = MailConfig { accounts: BTreeMap::new(), probe_hash: Some("$6$a$b".into()), ..config() };
    let files = render(&with).unwrap();
    assert_eq!(files["accounts"], format!("{PROBE_ACCOUNT}@example.org {PROBE_ACCOUNT}\n"));
    let settings = "userdb_mail_index_path=MEMORY";
    assert_eq!(files["passwd"], format!("{PROBE_ACCOUNT}:{{SHA512-CRYPT}}$6$a$b::::::{settings}\n"));
    assert_eq!(files["aliases"], "");

    let account = config().accounts["marie"].clone();
    let taken = MailConfig { accounts: [(PROBE_ACCOUNT.to_owned(), account)].into(), ..config() };
    assert!(render(&taken).unwrap_err().to_string().contains("invalid mail account"));
}

#[test]
fn the_same_salt_gives_the_same_password_hash() {
    let seed = *b"0123456789abcdef";
    assert_eq!(hash_password_with("x", &seed).unwrap(), hash_password_with("x", &seed).unwrap());
    assert_ne!(hash_password_with("x", &seed).unwrap(), hash_password_with("y", &seed).unwrap());
}

#[test]
fn invalid_and_ambiguous_mail_settings_are_refused() {
    type Spoil = fn(&mut MailConfig);
    let cases: [(Spoil, &str); 6] = [
        (|c| c.domain = "example.org\nmynetworks = 0.0.0.0/0".into(), "invalid domain"),
        (|c| c.hostname = "a b".into(), "invalid host name"),
        (
            |c| {
                let account = c.accounts["marie"].clone();
                c.accounts.insert("x:y".into(), account);
            },
            "invalid mail account",
        ),
        (
            |c| {
                c.accounts.get_mut("marie").unwrap().password_hash = "$6$a:b".into();
            },
            "the one of marie",
        ),
        (
            |c| {
                c.accounts.get_mut("marie").unwrap().aliases.insert("Upper".into());
            },
            "invalid alias",
        ),
        (
            |c| {
                c.accounts.get_mut("marie").unwrap().aliases.insert("paul".into());
            },
            "belongs to both paul and marie",
        ),
    ];

    for (spoil, expected) in cases {
        let mut bad = config();
        spoil(&mut bad);
        let dir = tempfile::tempdir().unwrap();
        let error = write_config(dir.path(), &bad).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
        assert!(!dir.path().join("current").exists(), "refused input changes nothing");
    }
}

#[test]
fn mail_settings_change_atomically_and_only_the_previous_ones_are_kept() {
    let dir = tempfile::tempdir().unwrap();
    assert!(write_config(dir.path(), &config()).unwrap());
    assert!(!write_config(dir.path(), &config()).unwrap(), "equal: left alone");

    let version = || fs::read_to_string(dir.path().join("current/version")).unwrap();
    let first = version();
    for size in 2..5 {
        let next = MailConfig { message_max_bytes: size, ..config() };
        assert!(write_config(dir.path(), &next).unwrap());
    }
    assert_ne!(version(), first);

    let kept = fs::read_dir(dir.path())
        .unwrap()
        .filter(|e| e.as_ref().unwrap().file_name().to_string_lossy().starts_with("v-"));
    assert_eq!(kept.count(), 2);

    use std::os::unix::fs::PermissionsExt;
    let mode = fs::metadata(dir.path().join("current/tls.key")).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
}

#[test]
fn a_failed_write_leaves_the_current_mail_settings() {
    let dir = tempfile::tempdir().unwrap();
    write_config(dir.path(), &config()).unwrap();
    let before = fs::read_link(dir.path().join("current")).unwrap();

    let next = MailConfig { message_max_bytes: 7, ..config() };
    // A folder at the path of the new link cannot be removed as a file.
    fs::create_dir(dir.path().join(".current.new")).unwrap();
    let error = write_config(dir.path(), &next).unwrap_err();
    assert!(error.to_string().contains("can't write"), "{error}");
    assert_eq!(fs::read_link(dir.path().join("current")).unwrap(), before);

    fs::remove_dir(dir.path().join(".current.new")).unwrap();
    assert!(write_config(dir.path(), &next).unwrap());
}

#[test]
fn neither_hash_nor_key_is_printed() {
    let printed = format!("{:?}", config());
    assert!(!printed.contains("$6$") && !printed.contains("KEY"), "{printed}");
}
