//! The records of a domain that is new, that is with another provider, and that has moved.

use super::Unseen;
use super::*;
use crate::mail::dns_records::{RecordInputs, wanted_records};
use crate::spec::{MailSpec, RelaySpec, RelayUse};
use RecordKind::{A, Aaaa, Caa, Cname, Mx, Srv, Txt};
use RecordStanding::{ByHand, Differs, Missing, Right, Unknown, Waits};

const DOMAIN: &str = "example.org";
const HOST: &str = "mail.example.org";
const FORMER_HOST: &str = "post.example.org";

struct TestZone {
    settings: MailSpec,
    inputs: RecordInputs,
    records: Vec<(String, RecordKind, String)>,
    included: BTreeMap<String, String>,
    unreadable: Option<RecordKind>,
}

impl TestZone {
    fn with(records: &[(&str, RecordKind, &str)]) -> Self {
        let mut settings = MailSpec {
            domain: DOMAIN.into(),
            hostname: HOST.into(),
            accounts: BTreeMap::new(),
            message_max_bytes: 1,
            certificate: None,
            probe_interval_s: 1,
            features: Box::default(),
        };
        settings.features.dkim = true;
        settings.features.pages = true;
        settings.features.acme = true;

        let inputs = RecordInputs {
            addresses: vec![[192, 0, 2, 1].into()],
            dkim: vec![("new".into(), Some("v=DKIM1; p=AB".into())), ("old".into(), None)],
            backup_hosts: vec!["mail.friend.net".into()],
            policy_id: "1".into(),
            has_usual_authorities: true,
            ..RecordInputs::default()
        };
        let records =
            records.iter().map(|(name, kind, value)| (name.to_string(), *kind, value.to_string())).collect();
        Self { settings, inputs, records, included: BTreeMap::new(), unreadable: None }
    }

    fn at(&self, name: &str, kind: RecordKind) -> Vec<String> {
        let own = |kind| self.records.iter().filter(move |r| r.0 == name && r.1 == kind).map(|r| r.2.clone());
        if kind != Cname
            && let Some(target) = own(Cname).next()
        {
            return self.at(&target, kind);
        }
        own(kind).collect()
    }

    fn plan(&self, turn: bool) -> Vec<PlannedRecord> {
        let hostname = self.settings.hostname.clone();
        let wanted = wanted_records(&self.settings, &self.inputs);
        let read = |(name, kind): (String, RecordKind)| {
            let values = if self.unreadable == Some(kind) {
                Err(Unseen::failed("no answer"))
            } else {
                Ok(self.at(&name, kind))
            };
            ((name, kind), values)
        };

        let found = needed_queries(&hostname, &wanted).into_iter().map(read).collect();
        let own = ["192.0.2.1", "192.0.2.2", "mail.friend.net", "mail.former-friend.net", FORMER_HOST];
        let own = own.map(String::from).into();
        plan(&wanted, &ZoneSurvey { hostname, own, found, included: self.included.clone() }, turn)
    }

    fn standing(&self, name: &str, kind: RecordKind, turn: bool) -> RecordStanding {
        self.plan(turn).iter().find(|p| p.record.name == name && p.record.kind == kind).unwrap().standing
    }

    fn write(&mut self, turn: bool, is_selected: fn(&PlannedRecord) -> bool) {
        for planned in self.plan(turn).into_iter().filter(is_selected) {
            let name = planned.record.name;
            for RecordEdit { kind, add, remove } in planned.edits {
                self.records.retain(|r| r.0 != name || r.1 != kind || !remove.contains(&r.2));
                self.records.extend(add.into_iter().map(|value| (name.clone(), kind, value)));
            }
        }
    }

    fn is_right(&self) -> bool {
        self.plan(false).iter().all(|planned| planned.standing == Right)
    }

    fn text(&self) -> String {
        let line = |(name, kind, value): &(String, RecordKind, String)| {
            format!("{name} {} {}\n", kind.as_str(), kind.in_zone_file(value))
        };
        self.records.iter().map(line).collect::<Vec<_>>().concat()
    }
}

#[test]
fn a_new_domain_gets_all_records_at_once() {
    let mut zone = TestZone::with(&[]);
    let spf = Some("include:relay.net".into());
    let relay = RelaySpec {
        host: "relay.net".into(),
        port: 587,
        login: None,
        used_for: RelayUse::All,
        spf,
        root_pem: None,
    };
    zone.settings.features.relays = vec![relay.clone(), relay];

    zone.write(false, PlannedRecord::needs_writing);
    let expected = r#"mail.example.org A 192.0.2.1
example.org MX 10 mail.example.org.
example.org MX 20 mail.friend.net.
example.org TXT "v=spf1 a:mail.example.org include:relay.net ~all"
new._domainkey.example.org TXT "v=DKIM1; p=AB"
_dmarc.example.org TXT "v=DMARC1; p=quarantine"
mta-sts.example.org CNAME mail.example.org.
_mta-sts.example.org TXT "v=STSv1; id=1"
_smtp._tls.example.org TXT "v=TLSRPTv1; rua=mailto:postmaster@example.org"
autoconfig.example.org CNAME mail.example.org.
autodiscover.example.org CNAME mail.example.org.
_imaps._tcp.example.org SRV 0 1 993 mail.example.org.
_submissions._tcp.example.org SRV 0 1 465 mail.example.org.
_submission._tcp.example.org SRV 0 1 587 mail.example.org.
_autodiscover._tcp.example.org SRV 0 1 443 mail.example.org.
mail.example.org TXT "v=spf1 a:mail.example.org include:relay.net ~all"
mail.example.org CAA 0 issue "letsencrypt.org"
"#;
    assert_eq!(zone.text(), expected);
    assert!(zone.is_right());
}

#[test]
fn each_domain_has_only_the_records_of_what_is_on() {
    let mut zone = TestZone::with(&[]);
    *zone.settings.features = Default::default();
    zone.settings.features.domains.insert("example.net".into());
    zone.write(false, PlannedRecord::needs_writing);
    let names: BTreeSet<&str> = zone.records.iter().filter_map(|r| r.0.strip_suffix("example.net")).collect();
    assert_eq!(names, ["", "_dmarc.", "_imaps._tcp.", "_submission._tcp.", "_submissions._tcp."].into());
    assert_eq!(zone.at("_dmarc.example.net", Txt), [DMARC_LENIENT]);
    assert!(zone.at(HOST, Caa).is_empty());
}

#[test]
fn the_old_provider_keeps_everything_until_the_mx_is_turned() {
    let old = [
        (DOMAIN, Mx, "1 mx.old.net"),
        (DOMAIN, Txt, "verification=1"),
        ("autodiscover.example.org", Cname, "auto.old.net"),
        ("autoconfig.example.org", A, "198.51.100.1"),
        ("_imaps._tcp.example.org", Srv, "0 0 993 imap.old.net"),
    ];
    let mut zone = TestZone::with(&old);
    zone.records.push((DOMAIN.into(), Txt, "v=spf1 include:old.net -all".into()));

    zone.write(false, PlannedRecord::needs_writing);
    assert!(old.iter().all(|(name, kind, value)| zone.at(name, *kind)[0] == *value));
    assert_eq!(zone.at(DOMAIN, Mx).len(), 1);
    assert_eq!(zone.at(DOMAIN, Txt)[1..], ["v=spf1 a:mail.example.org include:old.net -all"]);
    assert_eq!(zone.at("_dmarc.example.org", Txt), [DMARC_LENIENT]);
    assert!(!zone.text().contains("mta-sts"));

    zone.write(true, PlannedRecord::needs_writing);
    assert!(zone.is_right());
    assert_eq!(zone.at(DOMAIN, Mx), ["10 mail.example.org", "20 mail.friend.net"]);
    assert_eq!(zone.at(DOMAIN, Txt)[0], "verification=1");
    assert!(!zone.text().contains("198.51.100.1"));
}

#[test]
fn an_old_provider_without_spf_is_not_made_suspect() {
    let zone = TestZone::with(&[(DOMAIN, Mx, "1 mx.old.net")]);
    for name in [DOMAIN, "_dmarc.example.org"] {
        assert_eq!([false, true].map(|turn| zone.standing(name, Txt, turn)), [Waits, Missing]);
    }
}

#[test]
fn an_old_provider_behind_our_host_name_keeps_the_mail() {
    for host in [(HOST, A, "198.51.100.1"), (HOST, Cname, "old.net")] {
        let mut zone =
            TestZone::with(&[host, (DOMAIN, Mx, "10 mail.example.org"), ("old.net", A, "198.51.100.1")]);
        zone.write(false, PlannedRecord::needs_writing);
        assert_eq!(zone.at(HOST, A), ["198.51.100.1"]);
        assert!(!zone.text().contains("mta-sts") && !zone.text().contains("CAA"));

        // The records that the alias was in the way of follow in a second round.
        zone.write(true, PlannedRecord::needs_writing);
        zone.write(false, PlannedRecord::needs_writing);
        assert!(zone.is_right() && zone.at(HOST, Cname).is_empty());
    }
}

#[test]
fn a_web_site_keeps_its_address_and_its_authorities() {
    let mut zone = TestZone::with(&[(DOMAIN, A, "198.51.100.1"), (DOMAIN, Mx, "1 mx.old.net")]);
    zone.settings.hostname = DOMAIN.into();
    assert_eq!([A, Mx].map(|kind| zone.standing(DOMAIN, kind, true)), [ByHand, ByHand]);
    assert!(zone.plan(true).iter().all(|planned| planned.record.kind != Caa));
}

#[test]
fn an_alias_that_the_router_keeps_current_stays() {
    let mut zone = TestZone::with(&[
        (HOST, Cname, "box.dyn.net"),
        ("box.dyn.net", A, "192.0.2.1"),
        ("box.dyn.net", Aaaa, "2001:db8::1"),
    ]);
    zone.write(true, PlannedRecord::needs_writing);
    assert!(zone.is_right());
    assert_eq!(zone.records.iter().filter(|r| r.0 == HOST).count(), 1);
}

#[test]
fn by_itself_the_home_writes_its_address_its_keys_and_what_it_has_written_before() {
    let mut zone =
        TestZone::with(&[(HOST, A, "192.0.2.2"), ("old._domainkey.example.org", Txt, "v=DKIM1; p=X")]);
    zone.write(false, PlannedRecord::is_automatic);
    assert_eq!(
        zone.text(),
        "mail.example.org A 192.0.2.1\nnew._domainkey.example.org TXT \"v=DKIM1; p=AB\"\n"
    );

    zone.records
        .extend(["5 mail.example.org", "20 mail.former-friend.net"].map(|mx| (DOMAIN.into(), Mx, mx.into())));
    zone.write(false, PlannedRecord::is_automatic);
    assert_eq!(zone.at(DOMAIN, Mx), ["5 mail.example.org", "15 mail.friend.net"]);
}

#[test]
fn nothing_is_written_that_relies_on_what_is_not_known() {
    let mut zone = TestZone::with(&[]);
    zone.unreadable = Some(Mx);
    for (name, kind) in [(DOMAIN, Mx), (DOMAIN, Txt), ("_mta-sts.example.org", Txt)] {
        assert_eq!(zone.standing(name, kind, true), Unknown);
    }

    zone.unreadable = None;
    zone.inputs.addresses.clear();
    assert_eq!(zone.standing(DOMAIN, Mx, true), ByHand);
}

#[test]
fn spf_records_are_merged_into_one_that_is_valid() {
    let merges: [(&[&str], &str); 5] = [
        (&["v=spf1 mx +A:mail.example.org -all"], "v=spf1 mx +A:mail.example.org -all"),
        (&["v=spf1 -all a:mail.example.org"], "v=spf1 a:mail.example.org -all"),
        (&["v=spf1 redirect=old.net"], "v=spf1 a:mail.example.org redirect=old.net"),
        (
            &["v=spf1 mx ?all", "V=SPF1 mx ip4:198.51.100.1 -all"],
            "v=spf1 a:mail.example.org mx ip4:198.51.100.1 ?all",
        ),
        (&["v=spf1 mx"], "v=spf1 a:mail.example.org mx"),
    ];
    for (existing, merged) in merges {
        let mut zone = TestZone::with(&Vec::from_iter(existing.iter().map(|text| (DOMAIN, Txt, *text))));
        zone.write(false, PlannedRecord::needs_writing);
        assert_eq!(zone.at(DOMAIN, Txt), [merged]);
    }

    let mut zone = TestZone::with(&[(DOMAIN, Txt, "v=spf1 include:old.net ~all")]);
    for (inner, standing) in
        [("a ".repeat(8), Differs), ("a ".repeat(9), ByHand), ("include:old.net".into(), ByHand)]
    {
        zone.included.insert("old.net".into(), format!("v=spf1 {inner}"));
        assert_eq!(zone.standing(DOMAIN, Txt, false), standing);
    }
}

#[test]
fn the_mx_has_turned_when_no_other_server_is_tried_as_early() {
    let is_first =
        |values: &[&str]| is_first_mx(&Vec::from_iter(values.iter().map(|v| v.to_string())), "home");
    assert!(is_first(&["20 old", "5 home"]));
    assert!(!is_first(&["10 home", "10 old"]) && !is_first(&["10 home", "9 old"]) && !is_first(&[]));
}

#[test]
fn a_text_is_cut_and_escaped_for_a_zone_file() {
    assert_eq!(Txt.in_zone_file(&"k".repeat(256)), format!("\"{}\" \"k\"", "k".repeat(255)));
    assert_eq!(Txt.in_zone_file("a\"\x1b"), r#""a\"\027""#);
    assert_eq!(Mx.in_zone_file("0 ."), "0 .");
}

#[test]
fn records_that_have_a_former_host_name_do_not_wait_for_the_turn() {
    let mut zone = TestZone::with(&[]);
    zone.settings.hostname = FORMER_HOST.into();
    zone.write(false, PlannedRecord::needs_writing);

    zone.settings.hostname = HOST.into();
    zone.write(false, PlannedRecord::is_automatic);
    assert_eq!(zone.at(HOST, A), ["192.0.2.1"]);
    assert!(is_first_mx(&zone.at(DOMAIN, Mx), HOST), "{}", zone.text());

    zone.write(false, PlannedRecord::needs_writing);
    assert_eq!(zone.at("mta-sts.example.org", Cname), [HOST]);
    assert!(zone.is_right(), "{}", zone.text());
}

#[test]
fn with_a_gateway_each_name_that_leads_here_is_bound_to_the_homes_account() {
    const OURS: &str = "0 issue \"letsencrypt.org;accounturi=https://ca/1\"";
    let report = "0 iodef \"mailto:a@b\"";
    let other = "0 issue \"letsencrypt.org; accounturi=https://ca/2\"";
    let photos = format!("photos.{DOMAIN}");
    let wiki = format!("wiki.{DOMAIN}");
    let shop = format!("shop.{DOMAIN}");
    let nowhere = format!("nowhere.{DOMAIN}");
    let mut zone = TestZone::with(&[
        (HOST, Caa, report),
        (HOST, Caa, "0 issue \"sectigo.com\""),
        (DOMAIN, A, "192.0.2.1"),
        (&photos, A, "192.0.2.1"),
        (&wiki, Cname, HOST),
        (&shop, A, "192.0.2.1"),
        (&shop, Caa, other),
    ]);

    zone.write(false, PlannedRecord::needs_writing);
    assert_eq!(zone.at(HOST, Caa).len(), 3);

    let names = [HOST, DOMAIN, &photos, &wiki, &shop, &nowhere, "mta-sts.example.org", "example.net"];
    zone.inputs.binding = Some(crate::mail::caa::CaaBinding {
        account: "https://ca/1".into(),
        authority: Some("letsencrypt.org"),
        names: names.map(String::from).into(),
    });
    zone.write(false, PlannedRecord::is_automatic);
    for name in [HOST, &wiki, "mta-sts.example.org"] {
        assert_eq!(zone.at(name, Caa), [report, OURS], "{name}");
    }
    assert_eq!((zone.at(&photos, Caa), zone.at(&shop, Caa)), (vec![OURS.to_owned()], vec![other.to_owned()]));

    zone.write(false, PlannedRecord::needs_writing);
    assert_eq!(zone.at(&shop, Caa), [OURS]);
    let standings = [HOST, &wiki, DOMAIN, &nowhere].map(|name| zone.standing(name, Caa, false));
    assert_eq!(standings, [Right, Right, ByHand, ByHand]);
    assert!(zone.plan(false).iter().all(|planned| planned.record.name != "example.net"));
}

#[test]
fn a_gateway_that_only_sends_is_named_in_spf() {
    let mut zone = TestZone::with(&[]);
    zone.inputs.sending_addresses = vec![[198, 51, 100, 7].into()];
    zone.write(false, PlannedRecord::needs_writing);
    assert_eq!(zone.at(DOMAIN, Txt), ["v=spf1 a:mail.example.org ip4:198.51.100.7 ~all"]);
}
