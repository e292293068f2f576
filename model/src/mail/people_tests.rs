//! Addresses, quotas and app passwords in the home's state.

use crate::mail::MailChange;
use crate::mail::people::{APP_PASSWORDS_MAX, PeopleChange};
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

/// The same with Paul, who is made by command.
fn home(edit: fn(&mut MailSpec)) -> State {
    let mut state = joined(1);
    declare_mail(&mut state, edit);
    let value = Some(MailAccount { password_hash: "$6$".into(), aliases: [].into() });
    done(&mut state, Command::SetMailAccount { service: mail(), account: "paul".into(), value });
    state
}

fn change(state: &mut State, change: PeopleChange) -> Result<(), String> {
    let command = Command::Mail { service: mail(), change: Box::new(MailChange::People(change)) };
    match state.apply(&Proposal { at_ms: 1_000_000, command }) {
        Outcome::Refused(why) => Err(why.to_string()),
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
    for (bad, words) in [
        (alias("a b", &["paul"]), "not a valid alias"),
        (alias("x@elsewhere.example", &["paul"]), "not a domain of mail"),
        (alias("marie", &["paul"]), "is an account"),
        (alias("contact", &["paul"]), "declared in home.yaml"),
        (alias("x", &["pol"]), "has no account pol"),
        (PeopleChange::RemoveAlias { alias: "x".into(), accounts: [].into() }, "has no alias x"),
        (quota("marie", 1 << 30), "declared in home.yaml"),
        (quota("paul", 10), "at least 1m"),
        (app_password("marie", "a\nb"), "a label has"),
        (app_password("paul", "phone 0"), "already"),
        (app_password("paul", "tablet"), "delete one first"),
    ] {
        let refused = change(&mut state, bad).unwrap_err();
        assert!(refused.contains(words), "{refused}");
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

    done(&mut state, Command::SetMailAccount { service: mail(), account: "paul".into(), value: None });
    let people = &state.mail[&mail()].people;
    assert_eq!((people.aliases["family"].len(), people.app_passwords.len(), people.quotas.len()), (1, 1, 0));
    declare_mail(&mut state, |settings| settings.accounts.clear());
    assert_eq!(state.mail[&mail()].people, Default::default());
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
        Command::SetMailAccount { service: mail(), account: "paul".into(), value }
    };
    let mut before = home(|_| {});
    done(&mut before, secret("mail/marie", 1));
    done(&mut before, secret("other", 2));
    for account in ["marie", "paul"] {
        change(&mut before, app_password(account, "phone")).unwrap();
    }
    let owners =
        |state: &State| Vec::from_iter(state.mail[&mail()].people.app_passwords.keys().cloned()).join(" ");
    for (command, left) in [
        (secret("mail/marie", 3), "paul"),
        (paul("$6$new"), "marie"),
        (secret("mail/marie", 1), "marie paul"),
        (secret("other", 3), "marie paul"),
        (paul("$6$"), "marie paul"),
    ] {
        let mut state = before.clone();
        done(&mut state, command);
        assert_eq!(owners(&state), left);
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
    let mut left_at = |at_ms| {
        let change = Box::new(MailChange::People(PeopleChange::DismissImporters));
        state.apply(&Proposal { at_ms, command: Command::Mail { service: mail(), change } });
        state.mail[&mail()].people.importers.len()
    };
    assert_eq!([left_at(1_119_999), left_at(1_120_000)], [1, 0]);
}
