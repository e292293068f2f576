//! `web:`, and the web server that it brings.

use std::collections::BTreeMap;
use thermidor_model::mail::certificates::{AcmeChange, acme_secret};
use thermidor_model::mail::sts;
use thermidor_model::site_dns::KeptSite;
use thermidor_model::spec::{HomeSpec, WebSite};
use thermidor_model::state::Sealed;
use thermidor_model::testing::{declare, done, joined};
use thermidor_yaml::{Notice, SpecErrors, difference, no_files, parse};

fn read(services: &[&str]) -> Result<(HomeSpec, Vec<Notice>), SpecErrors> {
    let entries: String = services.iter().flat_map(|entry| ["  ", entry, "\n"]).collect();
    let text =
        format!("home: maison\nradiators: {{ salon: {{ heats: room, power: 250 }} }}\nservices:\n{entries}");
    parse(&text, "home.yaml", &BTreeMap::new(), &no_files)
}

fn spec(services: &[&str]) -> HomeSpec {
    read(services).unwrap_or_else(|e| panic!("{e}")).0
}

fn notes(web: &str) -> String {
    format!("notes: {{ image: notes, ports: [ \"8080:3000\", \"2222:22\" ], web: {web} }}")
}

fn site<'s>(spec: &'s HomeSpec, name: &str) -> &'s WebSite {
    spec.sites().map(|(_, site)| site).find(|site| site.name == name).unwrap()
}

#[track_caller]
fn assert_refused(services: &[&str], expected: &str) {
    let errors = read(services).unwrap_err();
    assert!(errors.problems.len() == 1 && errors.to_string().contains(expected), "{errors}");
}

#[test]
fn the_first_site_brings_what_a_bare_recipe_gives() {
    let brought = spec(&[&notes("Notes.Example.org.")]);
    assert_eq!(brought, spec(&[&notes("notes.example.org"), "web: { recipe: web }"]));
    assert_eq!(site(&brought, "notes.example.org").port, 3000);

    let server = &brought.services["web"];
    assert_eq!(server.ports.iter().map(|port| port.published).collect::<Vec<_>>(), [80, 443]);
    assert!(brought.volumes.contains_key(&server.volumes[0].volume));
    assert_eq!(spec(&["notes: { image: notes }"]).web_server(), None);
}

#[test]
fn security_updates_are_on_unless_home_yaml_turns_them_off() {
    let with =
        |value: &str| spec(&[&format!("web: {{ recipe: web, settings: {{ auto_update: {value} }} }}")]);
    let plain = spec(&["web: { recipe: web }"]);
    assert_eq!(with("true"), plain);
    assert!(!serde_json::to_string(&plain).unwrap().contains("auto_update"), "an upgrade changes nothing");

    let off = difference(Some(&plain), &with("false"), &joined(1));
    assert!(off.changes.iter().any(|change| change.what.ends_with("auto_update")), "{off:?}");
    assert!(!off.refusals.concat().contains("auto_update"), "{off:?}");

    assert_refused(&["web: { recipe: web, settings: { auto_update: weekly } }"], "auto_update");
}

#[test]
fn the_certificates_outlast_the_last_site() {
    let mut state = joined(1);
    let mut apply = |new: HomeSpec| {
        let plan = difference(state.spec(), &new, &state);
        assert_eq!(plan.refusals, Vec::<String>::new());
        let command = declare(&state, new);
        done(&mut state, command);
        plan.to_string()
    };

    let first = apply(spec(&[&notes("notes.lan")]));
    assert!(first.contains("+ services.notes.web: notes.lan at port 3000, signed by the home"), "{first}");
    let without = apply(spec(&[&notes("[]")]));
    assert!(without.contains("- services.web: web server  (it stops; its volumes are kept)"), "{without}");
    let again = apply(spec(&[&notes("notes.lan")]));
    assert!(again.contains("the existing volume is used again"), "{again}");
}

#[test]
fn the_home_signs_the_names_of_the_lan() {
    let home =
        spec(&[&notes("[ a.lan, a.home.arpa, nas, a.milan, { name: a.example.org, authority: home } ]")]);
    let (_, _, settings) = home.web_server().unwrap();
    let public: Vec<_> =
        home.sites().map(|(_, site)| &site.name).filter(|n| !settings.is_signed_at_home(n)).collect();
    assert_eq!(public, ["a.milan"]);
    assert_eq!(settings.home_names.iter().collect::<Vec<_>>(), ["a.example.org", "nas"]);

    let (_, notices) = read(&[&notes("nas.fritz.box")]).unwrap();
    assert!(notices[0].message.contains("authority: home"), "{notices:?}");
}

#[test]
fn opening_a_name_of_the_lan_is_a_change_and_a_public_name_is_not_closed_without_a_provider() {
    let closed = spec(&[&notes("a.lan")]);
    let open = spec(&[&notes("{ name: a.lan, internet: true }")]);
    let plan = difference(Some(&closed), &open, &joined(1)).to_string();
    assert!(plan.contains("signed by the home, open to the internet"), "{plan}");
    assert_refused(&[&notes("{ name: a.example.org, internet: false }")], "authority: home");
}

#[test]
fn a_site_keeps_its_inner_port_and_avoids_published_ones() {
    let alone = spec(&[&notes("notes.lan")]);
    let port = site(&alone, "notes.lan").inner_port;
    assert!(port > 60_999);
    assert_eq!(site(&spec(&[&notes("[ a.lan, notes.lan ]")]), "notes.lan").inner_port, port);

    let crowded = spec(&[&notes("notes.lan"), &format!("game: {{ image: game, ports: [ \"{port}:1\" ] }}")]);
    let other = site(&crowded, "notes.lan").inner_port;
    assert_ne!(other, port);

    let mut later = alone;
    later.keep_inner_ports(Some(&crowded));
    assert_eq!(site(&later, "notes.lan").inner_port, other);
}

#[test]
fn the_port_of_a_site_is_left_to_the_web_server() {
    let on_80 = |name: &str| format!("{name}: {{ image: x, ports: [ \"80:80\" ], web: {name}.lan }}");
    let (home, notices) = read(&[&on_80("a"), &on_80("b")]).unwrap();
    assert!(home.services["a"].ports.is_empty() && home.services["b"].ports.is_empty());
    assert_eq!(notices[0].message, "a does not publish port 80: it is reached as a.lan");
    assert_refused(&[&on_80("a"), "b: { image: x, ports: [ \"443:443\" ] }"], "as in `\"8443:443\"`");

    let elsewhere = "web: { recipe: web, ports: [ \"8443:443\" ] }";
    assert_eq!(spec(&[&on_80("a"), elsewhere]).services["a"].ports.len(), 1);
    assert_refused(&[&on_80("a"), &on_80("b"), elsewhere], "port 80 is published by a and by b");
}

#[test]
fn a_wrong_site_is_refused_with_what_to_write() {
    for (web, expected) in [
        ("\"https://cloud.example.org/login\"", "write only `cloud.example.org`"),
        ("\"*.example.org\"", "no certificates for wildcards"),
        ("bücher.example", "Punycode"),
        ("192.168.1.50", "certificates are for names"),
        ("\"{env.HOME}\"", "is not a host name"),
        ("localhost", "is not a host name"),
        ("[ a.lan, A.lan ]", "the site a.lan is given twice"),
        ("{ name: a.lan, part: db }", "only an app has parts"),
        ("{ name: a.lan, authority: hom }", "did you mean `home`?"),
        ("{ port: 80 }", "needs `name:`"),
    ] {
        assert_refused(&[&notes(web)], expected);
    }

    assert_refused(&["a: { image: x, web: a.lan }"], "`web: { name: a.lan, port: PORT }`");
    let two = "a: { image: x, ports: [ \"1:3000\", \"2:9000\" ], web: a.lan }";
    assert_refused(&[two], "`web: { name: a.lan, port: 3000 }` or `web: { name: a.lan, port: 9000 }`");
}

#[test]
fn a_wrong_web_server_is_refused() {
    assert_refused(&["web: { image: nginx }", &notes("a.lan")], "`https: { recipe: web }`");
    assert_refused(&["a: { recipe: web }", "b: { recipe: web }"], "both have `recipe: web`");
    for (more, expected) in [
        ("ports: [ \"80:80\" ]", "must lead to 443"),
        ("image: caddy", "the recipe has its own"),
        ("web: a.lan", "no pages to show"),
        ("settings: { email: marie }", "is not a mail address"),
        ("settings: { acme: \"http://ca.lan/\" }", "is not the URL of an ACME directory"),
        ("settings: { acme: \"https://{env.HOME}/\" }", "is not the URL of an ACME directory"),
    ] {
        assert_refused(&[&format!("web: {{ recipe: web, {more} }}")], expected);
    }
}

/// A home whose app `cloud` has these further keys.
fn with_app(keys: &str) -> Result<HomeSpec, SpecErrors> {
    let project = "
services:
  front: { image: nginx, ports: [ \"80:80\", \"443:443\" ] }
  db: { image: postgres, expose: [ 5432 ] }
";
    let text = format!(
        "home: maison\nradiators: {{ salon: {{ heats: room, power: 250 }} }}\n\
         apps:\n  cloud: {{ compose: ./cloud/compose.yaml, {keys} }}\n"
    );
    let files = |path: &str| {
        if path.ends_with("cloud/compose.yaml") { Ok(project.to_string()) } else { no_files(path) }
    };
    parse(&text, "home.yaml", &BTreeMap::new(), &files).map(|(spec, _)| spec)
}

#[test]
fn the_part_and_port_of_an_app_are_found() {
    let home = with_app("web: cloud.lan, ports: { 443: none }").unwrap();
    let found = site(&home, "cloud.lan");
    assert_eq!((found.part.as_deref(), found.port, found.tls), (Some("front"), 80, false));
    let cloud = &home.services["cloud"];
    assert!(cloud.ports.is_empty() && cloud.app.as_ref().unwrap().ports().count() == 0);

    for (keys, expected) in [
        ("web: cloud.lan", "`ports: { 443: none }`"),
        ("web: { name: cloud.lan, part: frnt }", "write one of these: db, front"),
        ("web: { name: cloud.lan, port: 9000 }", "`web: { name: cloud.lan, part: front, port: 9000 }`"),
    ] {
        let errors = with_app(keys).unwrap_err().to_string();
        assert!(errors.contains(expected), "{errors}");
    }
}

fn mail(settings: &str) -> String {
    format!(
        "mail: {{ recipe: mail, settings: {{ {settings} }}, volumes: [ \"mail:/srv/mail\" ] }}\nvolumes: {{ mail: {{ size: 1g }} }}"
    )
}

#[test]
fn a_site_is_kept_at_the_provider_of_mails_domain_or_else_of_the_web_server() {
    let sites = notes("[ { name: a.example.org, internet: false }, b.example.net, c.lan, mail.example.org ]");
    let mail = mail("domain: example.org, dns: { provider: desec, token: secret:mail/dns }");
    let kept = |services: &[&str]| {
        let text = |site: KeptSite| format!("{} {} {}", site.name, site.dns.provider.name, site.is_for_lan);
        Vec::from_iter(spec(services).kept_sites().into_iter().map(text))
    };

    let web = "web: { recipe: web, settings: { dns: { provider: gandi, token: secret:web/dns } } }";
    assert_eq!(kept(&[&sites, &mail]), ["a.example.org desec true"]);
    assert_eq!(kept(&[&sites, web, &mail]), ["a.example.org desec true", "b.example.net gandi false"]);
    let manual = "web: { recipe: web, settings: { dns: manual } }";
    assert!(kept(&[&notes("a.example.org"), manual, &mail]).is_empty());

    let closed = spec(&[&notes("{ name: a.example.org, internet: false }"), web]);
    assert!(!closed.has_public_site() && closed.secrets().contains_key("web/dns"));
    let plan = difference(Some(&spec(&[&notes("a.example.org")])), &closed, &joined(1)).to_string();
    assert!(plan.contains("for the LAN only") && plan.contains("gandi"), "{plan}");

    assert_refused(&[&notes("{ name: mail.example.org, internet: false }"), &mail], "mail needs that name");
    let paths = notes("[ { name: a.example.org, internet: false }, { name: a.example.org, path: /api } ]");
    assert_refused(&[&paths, web], "differ in `authority` or `internet`");
}

#[test]
fn mail_brings_the_web_server_for_what_it_needs() {
    let names = |settings: &str| -> Vec<String> {
        let home = spec(&[&mail(&format!("domain: example.org, {settings}"))]);
        assert_eq!(home.web_server().is_some(), !home.web_names().is_empty());
        assert_eq!(home.sites().count(), usize::from(settings.contains("calendars")));
        home.web_names().into_iter().map(|(_, name)| name).collect()
    };

    assert!(names("pages: false").is_empty());
    assert_eq!(names("certificate: acme"), ["mail.example.org"]);
    assert_eq!(names("calendars: true"), ["mail.example.org"]);
    let with_pages = names("pages: true, domains: [ example.net ]");
    assert_eq!(with_pages.len(), 7);
    assert_eq!(
        with_pages[4..],
        ["autoconfig.example.net", "autodiscover.example.net", "mta-sts.example.net"]
    );

    let webmail = notes("mail.example.org");
    assert_eq!(spec(&[&webmail, &mail("domain: example.org, certificate: acme")]).web_names().len(), 1);
    assert_refused(
        &[&webmail, &mail("domain: example.org, pages: true")],
        "mail needs the name mail.example.org",
    );
    assert_refused(
        &[&mail("domain: maison.lan, certificate: acme")],
        "no ACME authority signs mail.maison.lan",
    );
}

#[test]
fn webmail_is_a_path_of_the_host_name() {
    let service = mail("domain: example.org, webmail: true");
    let home = spec(&[&service]);
    assert_eq!(site(&home, "mail.example.org").address(), "mail.example.org/webmail");
    let published = service.replace("recipe: mail,", "recipe: mail, ports: [ \"25:25\", \"8080:5280\" ],");
    assert!(read(&[&published]).unwrap_err().to_string().contains("can't lead to 5280"));
}

#[test]
fn the_policy_is_enforced_and_the_warning_ends_once_mail_has_its_certificate() {
    let mut state = joined(1);
    let service = thermidor_model::testing::mail();
    let command = declare(&state, spec(&[&mail("domain: example.org, certificate: acme, pages: true")]));
    done(&mut state, command);

    let testing = "version: STSv1\r\nmode: testing\r\nmx: mail.example.org\r\nmax_age: 86400\r\n";
    assert_eq!(sts::policy(&state, &service), testing);
    let id = sts::policy_id(&state, &service);

    for chain in ["first", "second", "third"] {
        let change = AcmeChange { hostname: "mail.example.org".into(), chain_pem: chain.into() };
        state.mail.entry(service.clone()).or_default().acme.change(&change);
    }
    assert_eq!(state.acme_chains(state.mail_settings(&service).unwrap()), "\nthird\nsecond");
    assert!(
        state.own_certificate_warnings()[0]
            .text
            .contains("until the web server has one for mail.example.org")
    );

    state.secrets.insert(acme_secret("mail.example.org"), Sealed { nonce: [0; 12], bytes: vec![1], key: 0 });
    assert_eq!(state.acme_chain(&service), Some("third"));
    assert!(state.own_certificate_warnings().is_empty());
    assert_eq!(sts::policy(&state, &service), testing.replace("testing", "enforce"));
    assert_ne!(sts::policy_id(&state, &service), id);
}
