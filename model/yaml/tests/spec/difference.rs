//! The changes that `apply` shows before it makes them.

use std::collections::BTreeMap;
use thermidor_model::ServiceName;
use thermidor_model::spec::HomeSpec;
use thermidor_model::state::{MailAccount, Overrides, State};
use thermidor_model::testing::{declare, done, joined};
use thermidor_yaml::{Difference, Kind, difference, no_files, parse};

fn spec(text: &str) -> HomeSpec {
    let read = parse(text, "home.yaml", &BTreeMap::new(), &no_files);
    read.unwrap_or_else(|e| panic!("{}", e.render(false))).0
}

const OLD: &str = "
home: maison
address: 192.168.1.50/24
radiators:
  salon: { heats: room, power: 250, comfort: { target: 20 } }
  bureau: { heats: room, power: 120 }
services:
  notes: { image: notes:1, ports: [\"80:80\"], volumes: [\"notes:/data\"], environment: { A: 1, TOKEN: secret:t } }
  old: { image: old, volumes: [\"old:/data\"] }
volumes: { notes: { size: 5g }, old: { size: 1g } }
";

const NEW: &str = "
home: maison
radiators:
  salon: { heats: room, power: 300, comfort: { target: 20 } }
  cave: { heats: water, tank: 100, power: 400 }
  bureau: { heats: room, power: 120 }
placement: { minimum_stay: 1h }
services:
  notes: { image: notes:2, ports: [\"81:80\"], volumes: [\"notes:/data\"], environment: { A: 2, B: x },
    backup: { every: 1h, to: [alice], windows: [\"22:00-06:00\"], retry: 10m } }
  search: { recipe: yacy, volumes: [index] }
volumes: { notes: { size: 8g, durability: 1 }, index: }
notify: { to: a@b.c, smtp: { host: s.c } }
";

#[test]
fn the_same_home_changes_nothing() {
    let difference = difference(Some(&spec(OLD)), &spec(OLD), &State::default());
    assert!(difference.is_empty() && !difference.removes_or_loses());
    assert_eq!(difference.to_string(), "nothing changes\n");
}

#[test]
fn each_change_is_one_line_with_its_consequence() {
    let overrides =
        Overrides { targets_c: [("salon".parse().unwrap(), 21.0)].into(), ..Overrides::default() };
    let state = State { overrides, ..State::default() };

    let shown = difference(Some(&spec(OLD)), &spec(NEW), &state).to_string();
    let expected = "\
- address: 192.168.1.50/24  (clients must use the new address)
~ radiators.salon.power: 250 W -> 300 W
+ radiators.cave: water of 100 l, 400 W  (expected: it has not joined yet, see `thermidor invite`)
~ placement.minimum_stay: 30m -> 1h
~ services.notes.image: notes:1 -> notes:2  (the service restarts)
~ services.notes.environment.A  (the service restarts)
+ services.notes.environment.B  (the service restarts)
- services.notes.environment.TOKEN  (the service restarts)
- services.notes.ports: 80:80
+ services.notes.ports: 81:80
+ services.notes.backup: every 1h to alice, 22:00-06:00, a test restore every 7 days, again after 10m
+ services.search: yacy in webportal, unless its volume has another network
- services.old: old  (it stops; its volumes are kept)
~ volumes.notes.size: 5 GiB -> 8 GiB  (it grows)
~ volumes.notes.replicas: 2 -> 3  (its data is copied)
~ volumes.notes.durability: 2 -> 1
+ volumes.index: 10 GiB, 3 replicas
- volumes.old: 1 GiB, 2 replicas  (kept until `thermidor volume rm old`)
+ notify: a@b.c through s.c:465
- target of salon: 21 by command, 20 in YAML  (cleared; --keep-overrides keeps it)
";

    let sorted = |text: &str| {
        let mut lines: Vec<String> = text.lines().map(str::to_string).collect();
        lines.sort();
        lines
    };
    assert_eq!(sorted(&shown), sorted(expected), "{shown}");
}

#[test]
fn values_of_the_environment_are_not_shown() {
    let old = spec(OLD);
    let mut new = old.clone();
    let notes = new.services.get_mut("notes").unwrap();
    notes.environment.insert("A".into(), thermidor_model::spec::EnvValue::Plain("topsecret".into()));
    let shown = difference(Some(&old), &new, &State::default()).to_string();
    assert_eq!(shown, "~ services.notes.environment.A  (the service restarts)\n");
}

#[test]
fn the_first_declaration_is_all_new_and_removals_need_consent() {
    let first = difference(None, &spec(OLD), &State::default());
    assert!(first.changes.iter().all(|c| c.kind == Kind::Added), "{first}");
    assert!(!first.removes_or_loses());

    let last = difference(Some(&spec(OLD)), &spec("home: maison\n"), &State::default());
    assert!(last.removes_or_loses() && last.changes.iter().all(|c| c.kind == Kind::Removed), "{last}");
}

#[test]
fn fewer_replicas_need_consent_and_more_do_not() {
    let spec = |replicas: u32| {
        let rooms = "salon: { heats: room, power: 1 }, bureau: { heats: room, power: 1 }, cave: { heats: room, power: 1 }";
        spec(&format!(
            "home: maison\nradiators: {{ {rooms} }}\nvolumes: {{ notes: {{ replicas: {replicas}, durability: 1 }} }}"
        ))
    };

    let from_to = |from, to| difference(Some(&spec(from)), &spec(to), &State::default());
    let fewer = from_to(3, 1);
    assert_eq!(fewer.to_string(), "~ volumes.notes.replicas: 3 -> 1  (2 copies of its data are deleted)\n");
    assert!(
        fewer.removes_or_loses() && from_to(3, 2).removes_or_loses() && !from_to(1, 3).removes_or_loses()
    );
}

#[test]
fn a_shrinking_volume_and_a_foreign_home_are_refused_before_they_are_proposed() {
    let mut state = State { home: Some("chalet".parse().unwrap()), ..State::default() };
    state.volumes.insert(
        "notes".parse().unwrap(),
        thermidor_model::state::Volume {
            service: "notes".parse().unwrap(),
            size_bytes: 6 << 30,
            driver: Default::default(),
            replicas_wanted: 2,
            durability: 2,
            on_degraded: thermidor_model::spec::OnDegraded::Continue,
            port: 7500,
            epoch: 0,
            active: None,
            replicas: BTreeMap::new(),
            in_sync: Default::default(),
            set_version: 0,
            passed_over: Default::default(),
            settled: Default::default(),
        },
    );

    let difference = difference(None, &spec(OLD), &state);
    assert_eq!(
        difference.refusals,
        [
            "this home is chalet, but the file declares maison",
            "volume notes has 6 GiB and can't shrink to 5 GiB: create one with another name, copy the data, and remove the old one",
        ]
    );
    assert!(difference.to_string().contains("the existing volume is used again, with its data"));
}

#[test]
fn the_address_of_a_radiator_is_refused_as_floating_address() {
    let refused = |address| {
        let new = spec(&format!("home: maison\naddress: {address}/24\n"));
        difference(None, &new, &joined(2)).refusals
    };
    assert_eq!(
        refused("10.0.0.2"),
        ["`address`: 10.0.0.2 is bureau's own address: choose one that no machine has"]
    );
    assert_eq!(refused("10.0.0.50"), Vec::<String>::new());
}

#[test]
fn a_floating_address_outside_of_the_radiators_network_is_pointed_out() {
    let shown = |address| {
        difference(None, &spec(&format!("home: maison\naddress: {address}\n")), &joined(2)).to_string()
    };
    assert!(shown("10.99.0.50/24").contains("no radiator is known in that network"));
    assert!(shown("10.99.0.50/24").contains("salon has 10.0.0.1"));
    for plausible in ["10.0.0.50/24", "10.99.0.50/8", "fd00::50/64"] {
        assert!(shown(plausible).contains("clients must use the new address"), "{plausible}");
    }
}

const MAIL: &str = "
home: maison
radiators: { salon: { heats: room, power: 250 } }
services:
  mail: { recipe: mail, settings: { domain: maison.example }, volumes: [ \"mail:/srv/mail\" ], backup: { every: 1h, to: [alice] } }
volumes: { mail: { size: 1g } }
";

/// A home with mail, and an account made with `thermidor mail account`.
fn with_mail() -> State {
    let mut state = joined(1);
    let first = declare(&state, spec(MAIL));
    done(&mut state, first);

    let account = MailAccount { password_hash: "$6$".into(), aliases: [].into() };
    let service = "mail".parse().unwrap();
    let account_name = "paul".to_owned();
    let command = thermidor_model::Command::SetMailAccount {
        service,
        account: account_name,
        value: Some(account),
        reopen: false,
    };
    done(&mut state, command);
    state
}

#[test]
fn a_renamed_mail_service_keeps_its_accounts_and_shows_what_stays_behind() {
    let mut state = with_mail();
    let renamed = spec(&MAIL.replace("  mail: {", "  post: {"));
    let shown = difference(Some(&spec(MAIL)), &renamed, &state).to_string();
    let expected = "\
+ services.post: mail for maison.example  (it continues with the volumes of mail)
- services.mail: mail for maison.example  (it stops; post continues with its volumes and the accounts made by command \
(paul); its backups continue under the new name)
";
    assert_eq!(shown, expected);

    let accounts = state.mail_accounts[&ServiceName::new("mail").unwrap()].clone();
    let command = declare(&state, renamed);
    done(&mut state, command);
    assert_eq!(state.mail_accounts, [("post".parse().unwrap(), accounts.clone())].into());

    // The accounts also follow when it gets its old name back.
    let command = declare(&state, spec(MAIL));
    done(&mut state, command);
    assert_eq!(state.mail_accounts, [("mail".parse().unwrap(), accounts)].into());
}

#[test]
fn the_difference_shows_what_is_kept_for_a_commented_out_service() {
    let mut state = with_mail();
    let without = spec(
        "home: maison\nradiators: { salon: { heats: room, power: 250 } }\nvolumes: { mail: { size: 1g } }",
    );
    let shown = difference(Some(&spec(MAIL)), &without, &state).to_string();
    let line = "- services.mail: mail for maison.example  (it stops; its volumes and the accounts made by command (paul) are \
                kept in case it returns)\n";
    assert_eq!(shown, line);

    let command = declare(&state, without.clone());
    done(&mut state, command);
    let shown = difference(Some(&without), &spec(MAIL), &state).to_string();
    assert_eq!(shown, "+ services.mail: mail for maison.example  (it gets its accounts back: paul)\n");
}

#[test]
fn the_difference_warns_that_a_replaced_volume_starts_empty() {
    let state = with_mail();
    let other = MAIL.replace("mail:/srv/mail", "post:/srv/mail").replace("{ mail: { size", "{ post: { size");
    let shown = difference(Some(&spec(MAIL)), &spec(&other), &state).to_string();
    let expected = "\
- services.mail.volumes: mail:/srv/mail  (the service restarts; its data is kept until `thermidor volume rm mail`)
+ services.mail.volumes: post:/srv/mail  (the service restarts; it starts empty: the data in volume mail stays there)
+ volumes.post: 1 GiB, 1 replica
- volumes.mail: 1 GiB, 1 replica  (kept until `thermidor volume rm mail`)
";
    assert_eq!(shown, expected);
}

/// The difference when the settings of a mail service change from `was` to `now`.
fn mail_settings(was: &str, now: &str) -> Difference {
    let with = |settings: &str| spec(&MAIL.replace("domain: maison.example", settings));
    difference(Some(&with(was)), &with(now), &State::default())
}

#[test]
fn renaming_an_account_or_domain_shows_the_loss_and_needs_consent() {
    let account = |name: &str, more: &str| {
        format!("domain: a.example, accounts: {{ {name}: {{ password: \"secret:mail/{name}\"{more} }} }}")
    };
    let renamed = mail_settings(&account("marie", ""), &account("anne", ""));
    let expected = "\
- services.mail.settings.accounts.marie  (mail to it is refused; its mailbox stays, but nobody can open it)
+ services.mail.settings.accounts.anne  (it does not get the mailbox of a removed account)
";
    assert_eq!(renamed.to_string(), expected);
    assert!(renamed.removes_or_loses());
    let kept = mail_settings(&account("marie", ""), &account("anne", ", aliases: [marie]")).to_string();
    assert!(kept.contains("accounts.marie  (mail to it goes to anne; its mailbox stays"), "{kept}");

    let moved = mail_settings("domain: a.example", "domain: b.example");
    let expected = "\
~ services.mail.settings.domain: a.example -> b.example  (mail to addresses at a.example is refused; the mailboxes stay)
~ services.mail.settings.hostname: mail.a.example -> mail.b.example  (mail programs must connect to the new name; `thermidor mail dns` shows the records to change)
";
    assert_eq!(moved.to_string(), expected);
    assert!(moved.removes_or_loses());

    let more = account("marie", ", aliases: [info]") + ", message_max: 10m, probe_every: 1m";
    let fewer = mail_settings(&more, &account("marie", ", aliases: [post]").replace("mail/marie", "m"));
    let expected = "\
~ services.mail.settings.accounts.marie.password: secret:mail/marie -> secret:m
- services.mail.settings.accounts.marie.aliases: info  (mail to it is refused)
+ services.mail.settings.accounts.marie.aliases: post
~ services.mail.settings.message_max: 10 MiB -> 50 MiB
~ services.mail.settings.probe_every: 1m -> 1h
";
    assert_eq!(fewer.to_string(), expected);
}

#[test]
fn every_value_is_shown_as_in_home_yaml() {
    let old = "
home: maison
radiators:
  salon: { heats: room, power: 250, sensor: { file: /run/salon }, comfort: { target: 20 } }
services:
  web: { image: web, command: [run, it], healthcheck: { test: [CMD, look] }, place: { only: [salon] } }
  vault: { recipe: vault, settings: { lend: 1060g, friends: { alice: { lend: 1g } } }, volumes: [vault] }
  search: { recipe: yacy, settings: { heap: 512m, sites: [{ url: \"http://a.org/\", every: 12h }] }, volumes: [index] }
volumes: { vault: { size: 1024g }, index: }
";
    let new = "
home: maison
radiators:
  salon: { heats: room, power: 250, sensor: { http: { url: \"http://s\", path: a.b } },
    comfort: { target: 20, schedule: { \"22:00-06:00\": 17 } } }
services:
  web: { image: web, command: [run, \"it now\"], healthcheck: { test: [CMD, look], retries: 5 }, heat: elastic }
  vault: { recipe: vault, settings: { lend: 1024g, friends: { alice: { lend: 2g, hours: [\"22:00-06:00\"] } } }, volumes: [vault] }
  search: { recipe: yacy, settings: { heap: 1g, network: intranet }, volumes: [index] }
volumes: { vault: { size: 1060g, on_degraded: stop }, index: }
";

    let expected = "\
~ radiators.salon.sensor: file /run/salon, valid for 10m -> a.b of http://s, valid for 5m
~ radiators.salon.comfort: 20 °C -> 20 °C, 17 °C at 22:00-06:00
+ services.search.settings.network: intranet  (the service restarts; the index of another network is kept, but no longer searched)
- services.search.settings.sites: http://a.org/ (depth 3, every 12 h)  (its pages are deleted from the index, unless another site covers them)
~ services.search.settings.heap: 512 MiB -> 1 GiB  (the service restarts)
~ services.vault.settings.lend: 1060 GiB -> 1 TiB
~ services.vault.settings.friends.alice: lend 1 GiB -> lend 2 GiB, 22:00-06:00
~ services.web.command: run it -> run \"it now\"  (the service restarts)
~ services.web.healthcheck: CMD look, every 30s for at most 30s, 3 tries, from 0s on -> CMD look, every 30s for at most 30s, 5 tries, from 0s on  (the service restarts)
~ services.web.heat: steady -> elastic
~ services.web.place: only salon -> anywhere  (it may move)
~ volumes.vault.size: 1 TiB -> 1060 GiB  (it grows)
~ volumes.vault.on_degraded: continue -> stop
";
    assert_eq!(difference(Some(&spec(old)), &spec(new), &State::default()).to_string(), expected);
}

#[test]
fn a_health_check_that_an_earlier_version_stored_with_its_defaults_is_the_same() {
    let home = "home: maison\nradiators: { salon: { heats: room, power: 250 } }\nservices: { web: { image: web, healthcheck: { test: look, interval: 30s } } }\n";
    let mut stored = spec(home);
    let web = stored.services.get_mut("web").unwrap();
    web.healthcheck = web.healthcheck.as_ref().map(|health| health.with_defaults());
    assert_ne!(stored, spec(home));
    assert!(difference(Some(&stored), &spec(home), &State::default()).is_empty());
}

#[test]
fn a_subpath_is_shown() {
    let home = |options: &str| {
        spec(&format!(
            "home: maison\nradiators: {{ salon: {{ heats: room, power: 250 }} }}\nservices: {{ web: {{ image: web, volumes: [{{ source: data, target: /data{options} }}] }} }}\nvolumes: {{ data: }}\n"
        ))
    };

    let root = home("");
    let folder = home(", volume: { subpath: one }");
    let expected = "\
- services.web.volumes: data:/data  (the service restarts)
+ services.web.volumes: data/one:/data  (the service restarts; the files that it has there now stay in data)
";
    assert_eq!(difference(Some(&root), &folder, &State::default()).to_string(), expected);
}

#[test]
fn an_empty_command_is_not_the_same_as_none() {
    let home = |more: &str| {
        spec(&format!(
            "home: maison\nradiators: {{ salon: {{ heats: room, power: 250 }} }}\nservices: {{ web: {{ image: web{more} }} }}\n"
        ))
    };
    let shown = difference(Some(&home("")), &home(", entrypoint: []"), &State::default()).to_string();
    assert!(shown.contains("services.web.entrypoint") && shown.contains("[]"), "{shown}");
}

#[test]
fn the_login_of_a_sensor_is_shown() {
    let home = |keys: &str| {
        let sensor = format!("{{ http: {{ url: \"http://ha/x\"{keys} }} }}");
        spec(&format!(
            "home: maison\nradiators: {{ salon: {{ heats: room, power: 250, sensor: {sensor} }} }}\n"
        ))
    };
    let old = home("");
    let new = home(", token: secret:ha, headers: { Key: secret:key, Unit: C }");

    let shown = difference(Some(&old), &new, &joined(1));
    assert!(
        shown.to_string().contains("-> http://ha/x, token secret:ha, Key: secret:key, Unit: C, valid"),
        "{shown}"
    );
    assert!(shown.refusals.is_empty());
    assert_eq!(new.secrets().into_keys().collect::<Vec<_>>(), ["ha", "key"]);
}

const BACKUP: &str = ", backup: { every: 1h, to: [alice] }";

/// A home with these services and the volumes `photos` and `texts`.
fn home_with(services: &[String]) -> HomeSpec {
    let radiators = "radiators: { salon: { heats: room, power: 250 } }";
    let volumes = "volumes: { photos: { size: 1g }, texts: { size: 1g } }";
    spec(&format!("home: maison\n{radiators}\nservices: {{ {} }}\n{volumes}\n", services.join(", ")))
}

fn service_with(name: &str, volumes: &[&str], more: &str) -> String {
    let mounts: Vec<String> = volumes.iter().map(|volume| format!("\"{volume}:/{volume}\"")).collect();
    format!("{name}: {{ image: web, volumes: [{}]{more} }}", mounts.join(", "))
}

/// The difference in a home to which `old` was applied.
fn shown_after(old: &HomeSpec, new: &HomeSpec) -> String {
    let mut state = joined(1);
    let command = declare(&state, old.clone());
    done(&mut state, command);
    difference(Some(old), new, &state).to_string()
}

#[test]
fn a_volume_that_is_handed_on_shows_what_happens_to_its_backups() {
    let shown = |of_wiki: &str, of_album: &str| {
        let old = home_with(&[service_with("wiki", &["photos", "texts"], of_wiki)]);
        let new = [service_with("wiki", &["texts"], of_wiki), service_with("album", &["photos"], of_album)];
        shown_after(&old, &home_with(&new))
    };
    let line = |more: &str| {
        format!(
            "- services.wiki.volumes: photos:/photos  (the service restarts; album gets it with its data{more})\n"
        )
    };
    let ends = "; it is no longer backed up, because album has no `backup:`";
    let stay = "; its earlier backups stay under wiki: `thermidor restore wiki --to DIR --as-of TIME`";

    for (of_wiki, of_album, more) in
        [(BACKUP, "", format!("{ends}{stay}")), (BACKUP, BACKUP, stay.to_owned()), ("", "", String::new())]
    {
        let shown = shown(of_wiki, of_album);
        assert!(shown.contains(&line(&more)), "{shown}");
    }
}

#[test]
fn a_volume_of_a_removed_service_shows_what_happens_to_its_backups() {
    let wiki = service_with("wiki", &["photos"], BACKUP);
    let old = home_with(&[wiki, service_with("album", &["texts"], "")]);
    let shown = shown_after(&old, &home_with(&[service_with("album", &["photos", "texts"], "")]));
    let expected = "album gets volume photos with its data; it is no longer backed up, because album has no `backup:`; \
                 its earlier backups stay under wiki: `thermidor restore wiki --to DIR`)";
    assert!(shown.contains(expected), "{shown}");

    // A new service takes the place of both.
    let shown = shown_after(&old, &home_with(&[service_with("site", &["photos", "texts"], "")]));
    let expected = "its backups end, because site has no `backup:`: `thermidor restore wiki --to DIR`";
    assert!(shown.contains(expected), "{shown}");
}
