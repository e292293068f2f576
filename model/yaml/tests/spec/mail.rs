//! The settings of mail: what they mean, their errors, their differences, and what the home's state refuses.

use super::errors::errors;
use std::collections::BTreeMap;
use thermidor_model::mail::certificates::{AcmeChange, acme_secret};
use thermidor_model::mail::former_hosts::FormerHostsChange;
use thermidor_model::mail::{MailChange, sts};
use thermidor_model::spec::{HomeSpec, MailSpec, RecipeSpec, RelayUse};
use thermidor_model::state::{MailAccount, Sealed, State};
use thermidor_model::testing::{declare, done, joined};
use thermidor_model::{Command, ServiceName};
use thermidor_yaml::{difference, no_files, parse};

const ALL: &str = r#"domains: [ Example.NET ]
accounts:
  marie: { password: "secret:mail/marie", aliases: [ contact, info@example.net ], quota: 20g }
  paul: { password: "secret:mail/paul", aliases: [ info@example.org ] }
aliases: { family: [ marie, paul ] }
catch_all: marie
quota: 10g
sieve: true
dkim: true
spam_filter: true
relay:
  - { host: smtp.example.com, user: marie, password: "secret:mail/relay", for: refused, spf: "include:example.com" }
  - { host: "192.0.2.7:465", for: [ outlook.com ] }
dns: { provider: inwx, user: marie, password: "secret:mail/dns", addresses: [ 192.0.2.1 ], resolver: "[::1]:53" }
auto_update: true"#;

/// A file in which these settings begin at line 9.
fn file(settings: &str) -> String {
    let lines: String = settings.lines().map(|line| format!("      {line}\n")).collect();
    format!(
        "home: maison\nradiators: {{ salon: {{ heats: room, power: 250 }} }}\nvolumes: {{ mail: }}\nservices:\n  mail:\n    \
         recipe: mail\n    settings:\n      domain: example.org\n{lines}    volumes: [ mail ]\n"
    )
}

fn read(text: &str) -> (HomeSpec, Vec<String>) {
    let read = parse(text, "home.yaml", &BTreeMap::new(), &no_files);
    let (spec, notices) = read.unwrap_or_else(|e| panic!("{}", e.render(false)));
    (spec, notices.iter().map(ToString::to_string).collect())
}

fn home(settings: &str) -> HomeSpec {
    read(&file(settings)).0
}

fn name() -> ServiceName {
    "mail".parse().unwrap()
}

fn mail(settings: &str) -> MailSpec {
    match home(settings).services[&name()].recipe.clone() {
        Some(RecipeSpec::Mail(mail)) => mail,
        other => panic!("{other:?}"),
    }
}

#[test]
fn every_setting_is_read() {
    let MailSpec { accounts, features, .. } = mail(ALL);
    assert_eq!(Vec::from_iter(&accounts["marie"].aliases), ["contact", "info@example.net"]);
    assert_eq!(Vec::from_iter(&features.aliases["family"]), ["marie", "paul"]);
    assert_eq!(Vec::from_iter(features.catch_all.keys()), ["example.net", "example.org"]);
    assert_eq!((features.quota_bytes, features.quotas["marie"]), (Some(10 << 30), 20 << 30));

    let relays =
        features.relays.iter().map(|relay| (relay.host.as_str(), relay.port, relay.used_for.clone()));
    let outlook = RelayUse::Domains(["outlook.com".to_string()].into());
    assert_eq!(
        Vec::from_iter(relays),
        [("smtp.example.com", 587, RelayUse::Refused), ("192.0.2.7", 465, outlook)]
    );

    assert!(
        features.sieve
            && features.dkim
            && features.spam_filter
            && !features.auto_update_off
            && !features.pages
    );
    assert_eq!(features.dns.unwrap().provider.unwrap().values["user"], "marie");

    let secrets = ["mail/dns", "mail/marie", "mail/paul", "mail/relay"];
    assert_eq!(Vec::from_iter(home(ALL).secrets().into_keys()), secrets);

    assert!(mail("certificate: acme").features.acme);
    assert_eq!(mail("dns: manual").features.dns, Some(Default::default()));
    assert_eq!(mail("certificate: home\ndkim: false\nrelay: []"), mail(""));
}

#[test]
fn lists_and_expiry_are_read_and_shown() {
    let lists =
        "allow_senders: Ann@A.example\ntrusted_forwarders: [ 192.0.2.7, \"2001:db8::/32\", b.example ]";
    let junk = mail(lists).features.junk;
    assert_eq!(Vec::from_iter(&junk.allow), ["ann@a.example"]);
    assert_eq!(Vec::from_iter(&junk.forwarders), ["192.0.2.7/32", "2001:db8::/32", "b.example"]);
    assert!(read(&file(lists)).1.concat().contains("no effect without `spam_filter: true`"));

    let both = errors(&file(&format!("{lists}\nblock_senders: ann@a.example")));
    assert!(both.problems[0].message.contains("both allowed and blocked"));
    assert!(!serde_json::to_string(&mail(ALL)).unwrap().contains("junk"));

    let month = "expire: { junk: 30d }";
    let week = "expire: { junk: 7d }";
    assert_eq!(mail("expire: { junk: never }"), mail(""));
    let changes = |was: &str, now: &str| difference(Some(&home(was)), &home(now), &State::default());
    assert!(changes("", lists).to_string().contains("allow_senders: ann@a.example"));
    assert!(changes("", month).removes_or_loses() && changes(month, week).removes_or_loses());
    assert!(!changes(week, month).removes_or_loses() && !changes(week, "").removes_or_loses());
}

#[test]
fn sieve_brings_its_port_unless_the_ports_are_declared() {
    let ports =
        |settings| Vec::from_iter(home(settings).services[&name()].ports.iter().map(|port| port.published));
    assert_eq!(ports("sieve: true"), [25, 465, 587, 993, 4190]);
    assert_eq!(ports(""), [25, 465, 587, 993]);

    let (_, notices) = read(&format!("{}    ports: [ \"25:25\" ]\n", file("sieve: true")));
    assert!(notices.len() == 1 && notices[0].contains("\"4190:4190\""), "{notices:?}");
}

#[test]
fn each_mistake_is_one_error_with_its_line_and_a_way_out() {
    let marie = "accounts: { marie: { password: \"secret:m\", aliases: [ info ] } }\n";
    let cases = [
        ("domains: [ example.org ]", "is the `domain` already", "only the other domains"),
        ("domains: [ a.example, A.example ]", "a.example twice", "keep one"),
        ("aliases: { info: marie }", "`info` is taken by an alias of marie", "only one account"),
        ("aliases: { marie@example.org: marie }", "taken by the account marie", "counts in every domain"),
        ("aliases: { a@exampel.org: marie }", "not a domain of this service", "`example.org`?"),
        ("aliases: { \"@example.org\": marie }", "nothing before the @", "`catch_all:`"),
        ("aliases: { family: [] }", "names no account", "`family: [ marie, paul ]`"),
        ("aliases: { family: [ info ] }", "`info` is an alias of marie", "the accounts themselves"),
        ("aliases: { family: [ a@b.example ] }", "not the address", "Sieve"),
        ("catch_all: { example.net: marie }", "not a domain of this service", "`domains:`"),
        ("quota: 10", "it must be from", "`10g`"),
        ("send_limit: 0", "from 1 to 1000000", "`send_limit: none`"),
        ("send_limit: 100/h", "not `100/h`", "`send_limit: 500`"),
        ("allow_senders: \"*@a.example\"", "invalid entry `*@a.example`", "its subdomains"),
        ("block_senders: 192.0.2.7", "invalid entry", "`ann@example.com`"),
        ("trusted_forwarders: 0.0.0.0/0", "invalid entry", "at most /8"),
        ("expire: { junk: 30m }", "from 1d to 3650d", "`30d`"),
        ("expire: { trash: 0d }", "from 1d to 3650d", "`never`"),
        ("spamfilter: true", "unknown key `spamfilter`", "`spam_filter`"),
        ("certificate: letsencrypt", "`acme` or `home`", "chain: fullchain.pem"),
        (
            "relay: { host: a.example, user: m, password: hunter2 }",
            "must not be in the file",
            "secret set mail/relay",
        ),
        ("relay: { host: \"smtp://m:hunter2@a.example\" }", "must be a host name", "smtp.example.net:587"),
        ("relay: { host: a.example, user: m }", "a user without a password", "secret:mail/relay"),
        ("relay: { host: a.example, for: refuse }", "all, refused or a list", "`refused`?"),
        ("relay: { host: a.example, for: example.org }", "stays in this home", "recipients"),
        ("relay: { host: a.example, spf: \"v=spf1 +all\" }", "not one term", "include:"),
        ("relay: [ { host: a.example }, { host: b.example } ]", "two relays are for all mail", "keep one"),
        ("dns: cloudflare", "`manual` or a mapping", "provider: cloudflare"),
        ("dns: { provider: cloudflair, token: hunter2 }", "unknown provider", "`cloudflare`?"),
        ("dns: { provider: cloudflare }", "needs `token:`", "secret:mail/dns"),
        ("dns: { provider: cloudflare, token: hunter2 }", "must not be in the file", "secret set mail/dns"),
        ("dns: { zzzzzzzz: hunter2 }", "unknown key", "provider, addresses, resolver"),
        ("dns: { addresses: [ home.example ] }", "not the IP address", "router"),
        ("held_by: [ maison ]", "this home itself", "friend ls"),
        ("holds_for: [ alpes ]", "needs a vault", "`recipe: vault`"),
        ("held_by: [ alpes, alpes ]", "alpes twice", "keep one"),
    ];

    for (line, message, help) in cases {
        let errors = errors(&file(&format!("{marie}{line}")));
        let [problem] = errors.problems.as_slice() else { panic!("{line}: {errors}") };
        let is_helped = problem.help.as_deref().is_some_and(|text| text.contains(help));
        assert!(
            problem.place.line == 10 && problem.message.contains(message) && is_helped,
            "{line}: {errors}"
        );
        assert!(!errors.render(false).contains("hunter2"), "{line}");
    }
}

#[test]
fn the_difference_names_each_setting_and_where_mail_goes_then() {
    let shown = |was: &str, now: &str| {
        let changes = difference(Some(&home(was)), &home(now), &State::default()).to_string();
        changes.replace("services.mail.settings.", "")
    };

    let accounts =
        "accounts: { marie: { password: \"secret:mail/marie\" }, paul: { password: \"secret:mail/paul\" } }";
    let expected = "\
- domains: example.net  (mail to addresses at example.net is refused; the mailboxes stay)
- accounts.marie.aliases: contact  (mail to it goes to paul)
- accounts.marie.aliases: info@example.net  (mail to it is refused)
- accounts.marie.quota: 20 GiB
- accounts.paul.aliases: info@example.org  (mail to it goes to paul)
- aliases.family: marie, paul  (mail to it goes to paul)
- catch_all.example.net: marie  (mail to unknown names is refused)
~ catch_all.example.org: marie -> paul
~ quota: 10 GiB -> 1 GiB  (a mailbox that is larger keeps its mail, but gets no more)
- sieve: true  (filters go on working, but can't be changed)
- dkim: true  (mail is sent without a signature, and more of it lands in junk)
- spam_filter: true  (spam goes to the inbox; what was learned stays)
- relay: smtp.example.com:587 for refused, as marie with secret:mail/relay, spf include:example.com; 192.0.2.7:465 for \
outlook.com  (all mail is sent from the home's own address)
~ dns: inwx, user marie, password secret:mail/dns, address 192.0.2.1, resolver [::1]:53 -> manual  (`thermidor mail dns` \
shows the records to write)
- services.mail.ports: 4190:4190 with a PROXY header
";
    assert_eq!(shown(ALL, &format!("{accounts}\ncatch_all: paul\nquota: 1g\ndns: manual")), expected);
    assert_eq!(shown("held_by: alpes", "held_by: jura"), "- held_by: alpes\n+ held_by: jura\n");
}

#[test]
fn the_search_index_can_be_switched_off() {
    assert!(mail("search_index: false").features.no_search_index);
    assert_eq!(mail("search_index: true"), mail(""));
}

#[test]
fn security_updates_are_on_unless_they_are_switched_off() {
    let is_updated = |settings: &str| {
        let mut state = joined(1);
        let command = declare(&state, home(settings));
        done(&mut state, command);
        state.auto_updated_services().contains_key(&name())
    };

    assert_eq!(["", "auto_update: true", "auto_update: false"].map(is_updated), [true, true, false]);
    let changes = difference(Some(&home("")), &home("auto_update: false"), &State::default()).to_string();
    assert!(changes.contains("auto_update: false  (security updates need"), "{changes}");
}

#[test]
fn the_plan_refuses_the_name_of_a_removed_account_unless_it_is_reopened() {
    let mut state = State::default();
    state.mail.entry(name()).or_default().people.removed.insert("lea".into());
    let plan = |more: &str| {
        let new = home(&format!("accounts: {{ lea: {{ password: \"secret:lea\"{more} }} }}"));
        difference(Some(&home("")), &new, &state)
    };

    assert!(plan("").refusals.concat().contains("add `reopen: true`"));
    let reopened = plan(", reopen: true");
    assert!(reopened.refusals.is_empty() && reopened.to_string().contains("it gets the mail that a removed"));
}

#[test]
fn dots_in_folders_say_what_changes() {
    let off = home("dots_in_folders: false");
    let on = home("dots_in_folders: true");
    assert!(difference(Some(&off), &on, &State::default()).to_string().contains("`A.B` becomes `A/B`"));
    assert!(difference(Some(&on), &off, &State::default()).to_string().contains("`^2e`"));
}

#[test]
fn aliases_may_name_accounts_that_were_made_by_command_but_no_others() {
    let anne = MailAccount { password_hash: "$6$".into(), aliases: ["office".to_string()].into() };
    let state =
        State { mail_accounts: [(name(), [("anne".to_string(), anne)].into())].into(), ..State::default() };
    let refused = |settings: &str| difference(None, &home(settings), &state).refusals.join("\n");
    assert_eq!(refused("aliases: { family: anne }\ncatch_all: anne"), "");
    assert!(refused("catch_all: ann").contains("there is no account ann (did you mean `anne`?)"));
    assert!(refused("aliases: { office: anne }").contains("is taken by the account anne"));
    assert!(refused("held_by: alpes").contains("alpes is no friend"));
}

#[test]
fn a_withdrawn_dns_provider_is_refused_unless_the_home_has_that_entry() {
    let at_infomaniak =
        |secret: &str| home(&format!("dns: {{ provider: infomaniak, token: \"secret:{secret}\" }}"));
    let refused = |new: &HomeSpec, state: &State| difference(state.spec(), new, state).refusals.join("\n");
    let refusal = refused(&at_infomaniak("a"), &State::default());
    assert!(
        refusal.contains("settings.dns.provider`: the home can't") && refusal.contains("dns: manual"),
        "{refusal}"
    );

    let declared =
        thermidor_model::state::Declared { revision: 1, text: String::new(), spec: at_infomaniak("a") };
    let upgraded = State { declared: Some(declared), ..State::default() };
    assert_eq!(refused(&at_infomaniak("a"), &upgraded), "");
    assert_eq!(refused(&at_infomaniak("b"), &upgraded), refusal);
    assert_eq!(refused(&home("dns: manual"), &upgraded), "");
}

#[test]
fn send_limits_are_read_and_shown() {
    let marie = |more: &str| format!("accounts: {{ marie: {{ password: \"secret:m\", {more} }} }}");
    let both = marie("send_limit: none") + "\nsend_limit: 50";
    let features = mail(&both).features;
    assert_eq!((features.send_limit, features.send_limits["marie"]), (Some(50), 0));
    assert!(!serde_json::to_string(&mail(ALL)).unwrap().contains("send_limit"));
    let changes = difference(Some(&home(&marie("quota: 1g"))), &home(&both), &State::default()).to_string();
    assert!(
        changes.contains("marie.send_limit: none  (whoever") && changes.contains("s.send_limit: 50"),
        "{changes}"
    );
}

#[test]
fn a_former_host_name_stays_in_the_policy_until_no_mx_record_has_it() {
    let pages = "certificate: acme\npages: true";
    let moved = read(
        &file(&format!("{pages}\ndomains: [ example.org ]"))
            .replace("domain: example.org", "domain: example.net"),
    )
    .0;
    let declared = |homes: &[&HomeSpec]| {
        let mut state = joined(1);
        for home in homes {
            let command = declare(&state, (*home).clone());
            done(&mut state, command);
        }
        state
    };
    let certify = |state: &mut State, host: &str| {
        let change = AcmeChange { hostname: host.into(), chain_pem: "chain".into() };
        state.mail.entry(name()).or_default().acme.change(&change);
        state.secrets.insert(acme_secret(host), Sealed { nonce: [0; 12], bytes: vec![1], key: 0 });
    };
    let policy = |state: &State| Vec::from_iter(sts::policy(state, &name()).lines().skip(1)).join(", ");

    let first = home(pages);
    let other = read(&file(pages).replace("example.org", "example.com")).0;
    assert!(declared(&[&first, &first, &other]).mail.is_empty(), "no domain stays");
    let back = declared(&[&first, &moved, &first]);
    assert_eq!(back.former_mail_hosts(&name()), ["mail.example.net"]);

    let mut state = declared(&[&first, &moved]);
    certify(&mut state, "mail.example.net");
    assert!(policy(&state).starts_with("mode: testing"), "the former name has no public certificate");
    certify(&mut state, "mail.example.org");
    certify(&mut state, "mail.example.net");
    assert_eq!(policy(&state), "mode: enforce, mx: mail.example.net, mx: mail.example.org, max_age: 86400");
    assert_eq!(state.former_acme_hosts(&name()), ["mail.example.org"]);

    state
        .mail
        .entry(name())
        .or_default()
        .former_hosts
        .unused_since_ms
        .insert("mail.example.org".into(), Some(u64::MAX));
    let lookup = FormerHostsChange { sought: ["mail.example.org".to_owned()].into(), found: [].into() };
    done(&mut state, Command::Mail { service: name(), change: Box::new(MailChange::FormerHosts(lookup)) });
    assert_eq!(policy(&state), "mode: enforce, mx: mail.example.net, max_age: 86400");
}
