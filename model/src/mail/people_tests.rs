//! Addresses, quotas and app passwords in the home's state.

use crate::mail::MailChange;
use crate::mail::people::{APP_PASSWORDS_MAX, PeopleChange, PeopleRecord};
use crate::refusal::{MailRefusal, Refusal};
use crate::spec::{MailAccountSpec, MailSpec, RecipeSpec, SecretName};
use crate::state::{MailAccount, Sealed};
use crate::testing::{box_volume, declare, done, home_spec, joined, mail_on};
use crate::{Command, Outcome, Proposal, ServiceName, State};

fn mail() -> ServiceName {
    ServiceName::new("mail").unwrap()
}

/// Declares Marie, also known as contact, in two domains.
fn declare_mail(state: &mut State, edit: fn(&mut MailSpec)) {
    let mut service = mail_on(box_volume());
    if let Some(RecipeSpec::Mail(settings)) = &mut service.recipe {
        let password = SecretName("mail/marie".into());
        settings.domain = "example.org".into();
        settings.accounts =
            [("marie".into(), MailAccountSpec { password, aliases: ["contact".into()].into() })].into();
        settings.features.domains.insert("example.net".into());
        edit(settings);
    }

    let mut spec = home_spec(1);
    spec.services.insert(mail(), service);
    let command = declare(state, spec);
    done(state, command);
}

/// A home with Marie's declared account, and with Paul's, which is made by command.
fn home(edit: fn(&mut MailSpec)) -> State {
    let mut state = joined(1);
    declare_mail(&mut state, edit);
    let value = Some(MailAccount { password_hash: "$6$".into(), aliases: [].into() });
    done(
        &mut state,
        Command::SetMailAccount { service: mail(), account: "paul".into(), value, reopen: false },
    );
    state
}

fn change(state: &mut State, change: PeopleChange) -> Result<(), Refusal> {
    let command = Command::Mail { service: mail(), change: Box::new(MailChange::People(change)) };
    match state.apply(&Proposal { at_ms: 1_000_000, command }) {
        Outcome::Refused(refusal) => Err(refusal),
        _ => Ok(()),
    }
}

fn alias(alias: &str, accounts: &[&str]) -> PeopleChange {
    PeopleChange::AddAlias {
        alias: alias.into(),
        accounts: accounts.iter().map(|a| (*a).to_owned()).collect(),
    }
}

fn app_password(account: &str, label: &str) -> PeopleChange {
    PeopleChange::AddAppPassword { account: account.into(), label: label.into(), hash: "$6$".into() }
}

#[test]
fn names_hold_in_all_domains_and_a_whole_address_counts_before_them() {
    let mut state = home(|settings| {
        settings.features.catch_all.insert("example.net".into(), "marie".into());
        settings.features.aliases.insert("paul@example.org".into(), ["marie".into()].into());
        settings.features.aliases.insert("lost".into(), ["nobody".into()].into());
    });
    change(&mut state, alias("family", &["marie", "paul"])).unwrap();
    change(&mut state, alias("contact@example.net", &["paul"])).unwrap();

    let line = |(address, to): (String, _)| format!("{address} {}", Vec::<String>::from_iter(to).join(","));
    let lines: Vec<String> = state.mail_recipients(&mail()).into_iter().map(line).collect();
    let expected = [
        "@example.net marie",
        "abuse@example.net marie",
        "abuse@example.org marie",
        "contact@example.net paul",
        "contact@example.org marie",
        "family@example.net marie,paul",
        "family@example.org marie,paul",
        "marie@example.net marie",
        "marie@example.org marie",
        "paul@example.net paul",
        "paul@example.org paul",
        "postmaster@example.net marie",
        "postmaster@example.org marie",
    ];
    assert_eq!(lines, expected);
}

#[test]
fn bad_changes_are_refused_with_their_reason() {
    let mut state = home(|_| {});
    for number in 0..APP_PASSWORDS_MAX {
        change(&mut state, app_password("paul", &format!("phone {number}"))).unwrap();
    }

    let quota = |account: &str, bytes| PeopleChange::SetQuota { account: account.into(), bytes: Some(bytes) };
    let before = state.mail.clone();
    for (bad, expected) in [
        (alias("a b", &["paul"]), MailRefusal::InvalidAlias("a b".into())),
        (
            alias("x@elsewhere.example", &["paul"]),
            MailRefusal::ForeignDomain { service: mail(), domain: "elsewhere.example".into() },
        ),
        (alias("marie", &["paul"]), MailRefusal::NameIsAccount("marie".into())),
        (alias("contact", &["paul"]), MailRefusal::Declared("contact".into())),
        (alias("x", &["pol"]), MailRefusal::NoAccount { service: mail(), account: "pol".into() }),
        (
            PeopleChange::RemoveAlias { alias: "x".into(), accounts: [].into() },
            MailRefusal::NoAlias { service: mail(), alias: "x".into() },
        ),
        (quota("marie", 1 << 30), MailRefusal::Declared("marie".into())),
        (quota("paul", 10), MailRefusal::QuotaTooSmall),
        (app_password("marie", "a\nb"), MailRefusal::InvalidLabel),
        (
            app_password("paul", "phone 0"),
            MailRefusal::LabelTaken { account: "paul".into(), label: "phone 0".into() },
        ),
        (app_password("paul", "tablet"), MailRefusal::TooManyAppPasswords { account: "paul".into() }),
    ] {
        assert_eq!(change(&mut state, bad), Err(expected.into()));
    }
    assert_eq!(state.mail, before);

    let is_free = |name: &str| state.ensure_mail_name_is_free(&mail(), name, "paul").is_ok();
    assert_eq!(["marie", "contact", "paul", "office"].map(is_free), [false, false, true, true]);
}

#[test]
fn a_device_has_the_name_that_its_owner_types() {
    let mut state = home(|_| {});
    for label in ["Marie’s iPhone", "iPad (2)", "Zoe\u{301} & Paul 📱"] {
        change(&mut state, app_password("marie", label)).unwrap();
        assert!(state.mail[&mail()].people.app_passwords["marie"].contains_key(label));
    }
}

#[test]
fn a_removed_account_leaves_no_password_alias_or_quota() {
    let mut state = home(|settings| settings.features.quota_bytes = Some(1 << 30));
    change(&mut state, alias("family", &["marie", "paul"])).unwrap();
    change(&mut state, PeopleChange::SetQuota { account: "paul".into(), bytes: Some(1 << 31) }).unwrap();
    for account in ["marie", "paul"] {
        change(&mut state, app_password(account, "phone")).unwrap();
    }
    let quotas = ["marie", "paul"].map(|account| state.mail_quota_bytes(&mail(), account));
    assert_eq!(quotas, [Some(1 << 30), Some(1 << 31)]);

    done(
        &mut state,
        Command::SetMailAccount { service: mail(), account: "paul".into(), value: None, reopen: false },
    );
    let people = &state.mail[&mail()].people;
    assert_eq!((people.aliases["family"].len(), people.app_passwords.len(), people.quotas.len()), (1, 1, 0));

    declare_mail(&mut state, |settings| settings.accounts.clear());
    let removed = ["marie", "paul"].map(String::from).into();
    assert_eq!(state.mail[&mail()].people, PeopleRecord { removed, ..PeopleRecord::default() });
}

fn set_account(state: &mut State, account: &str, exists: bool, reopen: bool) -> Outcome {
    let value = exists.then(|| MailAccount { password_hash: "$6$".into(), aliases: [].into() });
    let command = Command::SetMailAccount { service: mail(), account: account.into(), value, reopen };
    state.apply(&Proposal { at_ms: 1_000_000, command })
}

#[test]
fn the_name_of_a_removed_account_is_given_again_only_to_reopen_its_mailbox() {
    let mut state = home(|_| {});
    assert_eq!(set_account(&mut state, "paul", false, false), Outcome::Done);
    declare_mail(&mut state, |settings| settings.accounts.clear());
    // An earlier release has removed Lea.
    let names = ["lea".to_owned()].into();
    change(&mut state, PeopleChange::FoundMailboxes { names }).unwrap();

    for account in ["paul", "marie", "lea"] {
        let Outcome::Refused(refusal) = set_account(&mut state, account, true, false) else {
            panic!("{account}")
        };
        assert!(refusal.to_string().contains(&format!("account add {account} --reopen")), "{refusal}");
        assert!(!state.mail_account_names(&mail()).contains(account));

        assert_eq!(set_account(&mut state, account, true, true), Outcome::Done);
        let names = [account.to_owned()].into();
        change(&mut state, PeopleChange::FoundMailboxes { names }).unwrap();
        assert_eq!(set_account(&mut state, account, true, false), Outcome::Done, "its password can change");
    }
}

#[test]
fn home_yaml_reopens_a_mailbox_only_if_it_says_so_also_under_a_new_name_of_the_service() {
    let mut state = home(|_| {});
    let with_marie = state.spec().unwrap().clone();
    declare_mail(&mut state, |_| {});
    declare_mail(&mut state, |settings| settings.accounts.clear());

    let mut renamed = with_marie.clone();
    let service = renamed.services.remove(&mail()).unwrap();
    renamed.services.insert(ServiceName::new("post").unwrap(), service);
    for spec in [with_marie, renamed] {
        let command = declare(&state, spec);
        let outcome = state.apply(&Proposal { at_ms: 1_000_000, command });
        assert!(
            matches!(&outcome, Outcome::Refused(refusal) if refusal.to_string().contains("`reopen: true`")),
            "{outcome:?}"
        );
    }

    declare_mail(&mut state, |settings| settings.features.reopened = ["marie".to_owned()].into());
    declare_mail(&mut state, |_| {});
    assert!(!state.is_removed_mail_account(&mail(), "marie"));
}

fn add_paul(settings: &mut MailSpec) {
    let password = SecretName("mail/paul".into());
    settings.accounts.insert("paul".into(), MailAccountSpec { password, aliases: [].into() });
}

fn spec_with_paul() -> crate::spec::HomeSpec {
    let mut state = joined(1);
    declare_mail(&mut state, add_paul);
    state.spec().unwrap().clone()
}

#[test]
fn an_account_made_by_command_is_declared_only_with_reopen_and_then_loses_its_passwords() {
    let mut state = home(|_| {});
    state.mail_accounts.get_mut(&mail()).unwrap().get_mut("paul").unwrap().aliases.insert("shop".into());
    change(&mut state, app_password("paul", "phone")).unwrap();

    let command = declare(&state, spec_with_paul());
    let outcome = state.apply(&Proposal { at_ms: 1_000_000, command });
    assert!(
        matches!(&outcome, Outcome::Refused(refusal) if refusal.to_string().contains("made by command")),
        "{outcome:?}"
    );

    declare_mail(&mut state, |settings| {
        add_paul(settings);
        settings.features.reopened.insert("paul".into());
    });
    assert!(!state.is_made_mail_account(&mail(), "paul"));
    assert!(state.mail[&mail()].people.app_passwords.is_empty());
    assert_eq!(Vec::from_iter(&state.mail_recipients(&mail())["shop@example.org"]), ["paul"]);
}

#[test]
fn an_account_that_is_both_declared_and_made_keeps_its_password_until_it_gets_another() {
    let mut state = home(|_| {});
    state.declared.as_mut().unwrap().spec = spec_with_paul();
    declare_mail(&mut state, add_paul);
    assert!(state.is_made_mail_account(&mail(), "paul"));
    assert_eq!(set_account(&mut state, "paul", true, false), Outcome::Done);

    for (name, stays) in [("mail/marie", true), ("mail/paul", false)] {
        done(
            &mut state,
            Command::SetSecret {
                name: name.into(),
                sealed: Some(Sealed { nonce: [1; 12], bytes: vec![1], key: 0 }),
            },
        );
        assert_eq!(state.is_made_mail_account(&mail(), "paul"), stays, "{name}");
    }
}

fn set_secret(state: &mut State, name: &str, is_set: bool) {
    let sealed = is_set.then(|| Sealed { nonce: [1; 12], bytes: vec![1], key: 0 });
    done(state, Command::SetSecret { name: name.into(), sealed });
}

#[test]
fn an_account_that_is_both_declared_and_made_loses_its_password_with_its_secret_or_its_entry() {
    let mut both = home(|_| {});
    set_secret(&mut both, "mail/paul", true);
    both.declared.as_mut().unwrap().spec = spec_with_paul();
    assert!(both.is_made_mail_account(&mail(), "paul"));

    let mut without_secret = both.clone();
    set_secret(&mut without_secret, "mail/paul", false);
    let mut with_another_secret = both.clone();
    declare_mail(&mut with_another_secret, |settings| {
        add_paul(settings);
        settings.accounts.get_mut("paul").unwrap().password = SecretName("other".into());
    });
    let mut without_entry = both;
    declare_mail(&mut without_entry, |_| {});

    let states = [without_secret, with_another_secret, without_entry];
    assert_eq!(states.each_ref().map(|it| it.is_made_mail_account(&mail(), "paul")), [false; 3]);
    assert_eq!(states.each_ref().map(|it| it.is_removed_mail_account(&mail(), "paul")), [false, false, true]);
}

#[test]
fn the_only_account_of_a_service_that_has_run_is_locked_without_its_secret() {
    let mut state = joined(1);
    declare_mail(&mut state, |_| {});
    set_secret(&mut state, "mail/marie", true);
    change(&mut state, app_password("marie", "phone")).unwrap();
    state.services.get_mut(&mail()).unwrap().epoch = 1;

    set_secret(&mut state, "mail/marie", false);
    assert_eq!(state.awaited_mail_secret(&mail(), state.mail_settings(&mail()).unwrap()), None);
    assert!(state.mail[&mail()].people.app_passwords.is_empty());
}

#[test]
fn only_a_new_service_waits_for_a_secret() {
    let waits =
        |state: &State| state.awaited_mail_secret(&mail(), state.mail_settings(&mail()).unwrap()).is_some();
    let mut new = joined(1);
    declare_mail(&mut new, add_paul);
    assert!(waits(&new));

    let mut with_one_secret = new.clone();
    done(
        &mut with_one_secret,
        Command::SetSecret {
            name: "mail/paul".into(),
            sealed: Some(Sealed { nonce: [1; 12], bytes: vec![1], key: 0 }),
        },
    );
    assert!(!waits(&with_one_secret));
    assert!(!waits(&home(|_| {})), "Paul was made by command");

    declare_mail(&mut new, |_| {});
    assert!(!waits(&new), "Paul must be closed");
}

#[test]
fn a_new_account_does_not_take_the_mail_of_postmaster() {
    let mut state = home(|_| {});
    assert_eq!(set_account(&mut state, "anna", true, false), Outcome::Done);
    assert_eq!(Vec::from_iter(&state.mail_recipients(&mail())["postmaster@example.org"]), ["marie"]);
}

#[test]
fn an_alias_loses_one_account_and_goes_with_its_last() {
    let mut state = home(|_| {});
    change(&mut state, alias("family", &["marie", "paul"])).unwrap();
    let mut without = |account: &str| {
        let accounts = [account.to_owned()].into();
        change(&mut state, PeopleChange::RemoveAlias { alias: "family".into(), accounts }).unwrap();
        state.mail_recipients(&mail()).remove("family@example.org")
    };
    assert_eq!(without("marie"), Some(["paul".to_owned()].into()));
    assert_eq!(without("paul"), None);
}

#[test]
fn a_new_password_deletes_the_app_passwords_of_its_account_only() {
    let secret = |name: &str, byte: u8| {
        let sealed = Some(Sealed { nonce: [byte; 12], bytes: vec![byte], key: 0 });
        Command::SetSecret { name: name.into(), sealed }
    };
    let paul = |hash: &str| {
        let value = Some(MailAccount { password_hash: hash.into(), aliases: ["office".to_owned()].into() });
        Command::SetMailAccount { service: mail(), account: "paul".into(), value, reopen: false }
    };

    let mut before = home(|_| {});
    done(&mut before, secret("mail/marie", 1));
    done(&mut before, secret("other", 2));
    for account in ["marie", "paul"] {
        change(&mut before, app_password(account, "phone")).unwrap();
    }

    let owners =
        |state: &State| Vec::from_iter(state.mail[&mail()].people.app_passwords.keys().cloned()).join(" ");
    for (command, expected) in [
        (secret("mail/marie", 3), "paul"),
        (paul("$6$new"), "marie"),
        (secret("mail/marie", 1), "marie paul"),
        (secret("other", 3), "marie paul"),
        (paul("$6$"), "marie paul"),
    ] {
        let mut state = before.clone();
        done(&mut state, command);
        assert_eq!(owners(&state), expected);
    }

    declare_mail(&mut before, |settings| settings.features.sieve = true);
    assert_eq!(owners(&before), "marie paul");
    declare_mail(&mut before, |settings| {
        settings.accounts.get_mut("marie").unwrap().password = SecretName("other".into());
    });
    assert_eq!(owners(&before), "paul");
}

#[test]
fn an_importer_is_dismissed_only_when_its_time_has_run_out() {
    let mut state = home(|_| {});
    change(&mut state, PeopleChange::AdmitImporter { address: [192, 0, 2, 1].into() }).unwrap();
    let mut remaining_at = |at_ms| {
        let change = Box::new(MailChange::People(PeopleChange::DismissImporters));
        state.apply(&Proposal { at_ms, command: Command::Mail { service: mail(), change } });
        state.mail[&mail()].people.importers.len()
    };
    assert_eq!([remaining_at(1_119_999), remaining_at(1_120_000)], [1, 0]);
}
