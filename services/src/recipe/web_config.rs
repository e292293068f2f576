//! The files of the web server.
//!
//! - `front.json` configures the Caddy that serves clients. It names no site, so it stays the same when sites change.
//!   Only sites with a path have routes in it.
//! - Each site is an empty file `NAME@INNER_PORT`, which that Caddy looks up for every request. `NAME@lan@INNER_PORT`
//!   answers only private addresses, and those that begin as a file `lan-PREFIX` says. A name that has only sites with
//!   a path ends in `@paths`. A name of mail has `@mail` before its inner port, and no port unless it has calendars.
//!   Webmail is a site with a path.
//! - `keeper.json` configures the Caddy that obtains certificates. The entrypoint adds the names in `once-found` to it
//!   when they are in the DNS.
//! - `signer.json` is the same for only the names that the home signs. The entrypoint runs it before `front` listens,
//!   until the files in `home-signed` are in the storage.
//! - A public name that answers only the LAN has its certificate from the daemon, in `NAME.pem`. `front` fetches that
//!   from itself for each handshake, so a renewal cuts no connection, and the key is never on the volume.

use super::certificate::ChainAndKey;
use super::web_authority::{WebAuthority, WebRoot};
use super::{config_files, mail_pages};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use thermidor_model::ServiceName;
use thermidor_model::name::HomeName;
use thermidor_model::spec::{HomeSpec, LAN_DOMAINS, MailSiteRole, WEB_HTTPS, WebSite, WebSpec};
use thermidor_network::{LanPrefix, lan_prefixes};

/// Where the container sees the files.
const CURRENT: &str = "/etc/thermidor/current";

/// The directory that Caddy asks unless home.yaml names another.
pub const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";

/// A wildcard stands for one label. Names with more dots than this are listed one by one.
const DOTS_MAX: usize = 4;

/// Where `front` fetches the certificates that the daemon has obtained. Only the container itself reaches it.
const GIVEN_CERTIFICATE_URL: &str = "http://127.0.0.1:2020/certificate";

/// What the home's state says about its sites and mail services.
#[derive(Default)]
pub struct WebFacts {
    /// The certificates that the daemon has obtained, by site.
    pub certificates: BTreeMap<String, ChainAndKey>,
    /// The MTA-STS policy of each mail service.
    pub policies: BTreeMap<ServiceName, String>,
    /// The services whose first DNS records the home is about to write. An authority that is asked before then fails,
    /// remembers for a while that the name does not exist, and allows few failures.
    pub awaiting_records: BTreeSet<ServiceName>,
    /// Former host names, which have no site, but whose certificates are renewed.
    pub former_hosts: BTreeSet<String>,
    /// The gateway that passes on the web server's ports, and the generation of the home that it has last accepted.
    pub way_in: Option<(HomeName, u64)>,
}

/// Writes the files into the folder that the container sees as `/etc/thermidor`. Returns whether anything changed.
/// Until the home has an authority, the names that it signs have no certificate. With a new number of `thefts`, all
/// certificates get new keys.
pub fn write(
    folder: &Path,
    home: &HomeSpec,
    authority: Option<&WebAuthority>,
    facts: &WebFacts,
    account: Option<&AcmeAccount>,
    thefts: u64,
) -> io::Result<bool> {
    let mut files = render(home, authority, facts)?;
    files.insert("thefts".into(), format!("{thefts}\n"));
    if let Some(account) = account
        && account.thefts == thefts
    {
        files.extend(account.files());
    }
    files.extend(lan_prefixes()?.into_iter().flat_map(prefix_files).map(|name| (name, String::new())));
    config_files::write(folder, &files)
}

/// Returns a file name for each way to write a prefix. Caddy compares texts, and in an address `::` may stand for the
/// zeros at the end of its prefix.
fn prefix_files(prefix: LanPrefix) -> Vec<String> {
    let name = |groups: usize| {
        let texts: Vec<String> = prefix[..groups].iter().map(|group| format!("{group:x}")).collect();
        format!("lan-{}:", texts.join(":"))
    };
    (2..=prefix.len()).filter(|groups| prefix[*groups..].iter().all(|group| *group == 0)).map(name).collect()
}

fn render(
    home: &HomeSpec,
    authority: Option<&WebAuthority>,
    facts: &WebFacts,
) -> io::Result<BTreeMap<String, String>> {
    let (_, server, settings) =
        home.web_server().ok_or_else(|| io::Error::other("no web server is declared"))?;
    let mut files = BTreeMap::new();
    let names = add_site_files(home, settings, authority.is_some(), facts, &mut files)?;
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let home_names: Vec<&str> =
        names.iter().copied().filter(|name| settings.is_signed_at_home(name)).collect();

    // The three Caddies share one storage.
    let https =
        server.ports.iter().find(|port| port.target == WEB_HTTPS).map_or(WEB_HTTPS, |port| port.published);
    let front = front_config(home, https)?;
    let mut keeper = obtaining_config(&front, &names);
    let signer = obtaining_config(&front, &home_names);
    if let Some((gateway, generation)) = &facts.way_in {
        // Caddy ignores the label, but a change restarts it. Otherwise it would wait out its failures, for up to hours.
        keeper["@id"] = format!("through-{gateway}-{generation}").into();
    }

    // Each of them learns who issues which certificate.
    let acme = acme_issuer(settings, &mut files);
    for (role, mut config, on_demand) in
        [("front", front, true), ("keeper", keeper, false), ("signer", signer, false)]
    {
        let mut policies = vec![json!({ "issuers": [acme], "on_demand": on_demand })];
        if let Some(authority) = authority {
            let id = issuer_id(authority);
            let issuer = json!({ "module": "internal", "ca": id });
            let subjects = home_subjects(settings, &names);
            policies.insert(0, json!({ "subjects": subjects, "issuers": [issuer], "on_demand": on_demand }));
            config["apps"]["pki"]["certificate_authorities"][id.as_str()] = authority_config(role);
        }
        if role == "front" && !settings.closed_names.is_empty() {
            let source = json!({ "via": "http", "url": GIVEN_CERTIFICATE_URL });
            policies.insert(0, json!({ "subjects": settings.closed_names, "get_certificate": [source] }));
        }
        config["apps"]["tls"]["automation"]["policies"] = policies.into();
        files.insert(format!("{role}.json"), config.to_string());
    }

    add_authority_files(authority, &home_names, &mut files);
    Ok(files)
}

/// Adds the files of each name, and returns the names whose certificates Caddy obtains from the start.
fn add_site_files(
    home: &HomeSpec,
    settings: &WebSpec,
    has_authority: bool,
    facts: &WebFacts,
    files: &mut BTreeMap<String, String>,
) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    let all = home.web_names();
    let mail_sites = home.mail_sites();
    let mut once_found = String::new();
    for (service, name) in &all {
        let name = name.as_str();
        if !name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b".-".contains(&b)) {
            return Err(io::Error::other(format!("`{name}` is not a host name")));
        }

        let lan = if settings.is_for_lan_only(name) { "@lan" } else { "" };
        let mail_site = mail_sites.iter().find(|site| site.name == name && site.service == *service);
        let mail = if mail_site.is_some() { "@mail" } else { "" };
        let sites = home.sites().map(|(_, site)| site).filter(|site| site.name == name);
        let port = match sites.min_by_key(|site| site.path.len()) {
            Some(site) if site.path.is_empty() => destination(site),
            Some(_) if mail_site.is_none() => "@paths".to_owned(),
            _ => String::new(),
        };
        files.insert(format!("{name}{lan}{mail}{port}"), String::new());

        let policy = facts.policies.get(*service).map_or("", String::as_str);
        files.extend(mail_site.into_iter().flat_map(|site| mail_pages::files(home, site, policy)));

        // Decide where the name's certificate comes from.
        let is_public = !settings.is_signed_at_home(name);
        if settings.closed_names.contains(name) {
            if let Some(given) = facts.certificates.get(name) {
                files.insert(format!("{name}.pem"), format!("{}\n{}", given.chain_pem, given.key_pem));
            }
        } else if is_public && mail_site.is_some_and(|site| site.role != MailSiteRole::Host) {
            once_found.extend([name, "\n"]);
        } else if is_public && mail_site.is_some() && facts.awaiting_records.contains(*service) {
            continue;
        } else if is_public || has_authority {
            names.push(name.to_owned());
        }
    }

    let former_hosts = facts.former_hosts.iter().filter(|host| all.iter().all(|(_, name)| name != *host));
    names.extend(former_hosts.cloned());
    files.insert("once-found".into(), once_found);
    Ok(names)
}

/// The configuration of the Caddy that serves clients. `https` is the published port.
fn front_config(home: &HomeSpec, https: u16) -> io::Result<Value> {
    let mut front: Value = serde_json::from_str(include_str!("../../web/front.json"))?;
    let private =
        thermidor_model::lan::PRIVATE_NETWORKS.map(|(network, length)| format!("{network}/{length}"));
    let lan_only =
        include_str!("../../web/lan_only.json").replace("\"@private@\"", &serde_json::to_string(&private)?);
    let lan_only: Value = serde_json::from_str(&lan_only)?;
    let mail: Value = serde_json::from_str(include_str!("../../web/mail/routes.json"))?;

    prepend(&mut front, "https", vec![mail, forward(false), forward(true)]);
    prepend(&mut front, "https", choose_path(home));
    prepend(&mut front, "https", vec![lan_only, announce_http3()]);
    prepend(&mut front, "https", find_site(https));
    prepend(&mut front, "http", find_site(https));
    Ok(front)
}

/// The configuration of a Caddy that only obtains the certificates of these names, in the storage of `front`.
fn obtaining_config(front: &Value, names: &[&str]) -> Value {
    json!({
        "admin": front["admin"],
        "storage": front["storage"],
        "apps": { "tls": { "certificates": { "automate": names } } },
    })
}

/// The settings with which the Caddy of this role signs as the home's authority.
fn authority_config(role: &str) -> Value {
    json!({
        "name": "Thermidor",
        "install_trust": false,
        "root": { "certificate": format!("{CURRENT}/home.crt"), "private_key": format!("{CURRENT}/home.key") },
        // Each Caddy has its own intermediate, because Caddy renews that without a lock.
        "storage": { "module": "file_system", "root": format!("/run/thermidor/{role}") },
    })
}

/// Adds the authority's root and key, the list of the certificates that it signs, and the page that offers the root.
fn add_authority_files(
    authority: Option<&WebAuthority>,
    home_names: &[&str],
    files: &mut BTreeMap<String, String>,
) {
    let mut home_signed = String::new();
    if let Some(authority) = authority {
        let id = issuer_id(authority);
        home_signed.extend(home_names.iter().map(|name| format!("{id}/{name}/{name}.json\n")));
        files.insert("home.crt".into(), authority.root.pem.clone());
        files.insert("home.key".into(), authority.key_pem.clone());
    }
    files.insert("home-signed".into(), home_signed);

    let wait = || "The home is creating its certificate. Try again in a minute.\n".to_owned();
    files.insert("page.html".into(), authority.map_or_else(wait, |authority| page(&authority.root)));
}

/// The authority's id in Caddy. Caddy stores certificates under it, so a new key leads to new certificates.
fn issuer_id(authority: &WebAuthority) -> String {
    format!("home-{}", authority.id())
}

fn short_hash(text: &str) -> String {
    blake3::hash(text.as_bytes()).to_hex()[..12].to_owned()
}

fn prepend(config: &mut Value, server: &str, mut routes: Vec<Value>) {
    let present = &mut config["apps"]["http"]["servers"][server]["routes"];
    routes.extend(present.as_array().into_iter().flatten().cloned());
    *present = routes.into();
}

/// Routes that set the variable `site` to the name of the request's site's file, if it has one.
fn find_site(https_port: u16) -> Vec<Value> {
    let lower = |letter: char| json!({ "search": letter, "replace": letter.to_ascii_lowercase() });
    let letters: Vec<Value> = ('A'..='Z').map(lower).collect();
    let published = if https_port == WEB_HTTPS { String::new() } else { format!(":{https_port}") };

    let to_lower_case = json!({
        "match": [{ "vars_regexp": { "{http.request.host}": { "pattern": "[A-Z]" } } }],
        "handle": [{ "handler": "headers", "request": { "replace": { "Host": letters } } }],
    });
    let file = json!({
        "match": [{ "file": { "root": CURRENT, "try_files": ["/{http.request.host}@*"] } }],
        "handle": [{ "handler": "vars", "site": "{http.matchers.file.relative}", "published": published }],
    });
    let look_up = json!({
        "match": [{ "vars_regexp": { "{http.request.host}": { "pattern": "^[a-z0-9.-]+$" } } }],
        "handle": [{ "handler": "subroute", "routes": [file] }],
    });
    vec![to_lower_case, look_up]
}

/// The end of the variable `site`, which [`forward`] reads.
fn destination(site: &WebSite) -> String {
    format!("@{}{}", site.inner_port, if site.tls { "@tls" } else { "" })
}

/// Routes that replace the variable `site` for the longest path that matches. Caddy takes only one route of a group.
fn choose_path(home: &HomeSpec) -> Vec<Value> {
    let mut sites: Vec<&WebSite> =
        home.sites().map(|(_, site)| site).filter(|site| !site.path.is_empty()).collect();
    sites.sort_by_key(|site| std::cmp::Reverse(site.path.len()));
    let route = |site: &WebSite| {
        let mut handlers = vec![json!({ "handler": "vars", "site": destination(site) })];
        if site.strip_path {
            handlers.push(json!({ "handler": "rewrite", "strip_path_prefix": site.path }));
            handlers.push(
                json!({ "handler": "headers", "request": { "set": { "X-Forwarded-Prefix": [site.path] } } }),
            );
        }

        // `host` also matches spellings such as `[a.lan]`, which find no site's file and so skip the test for the LAN.
        let matcher = json!({
            "vars_regexp": { "site": { "pattern": "@" } },
            "host": [site.name],
            "path": [site.path, format!("{}/*", site.path)],
        });
        json!({ "group": "paths", "match": [matcher], "handle": handlers })
    };
    sites.into_iter().map(route).collect()
}

/// The route that announces HTTP/3. Caddy would announce its own port, which is not the client's if the web server is
/// published at another.
fn announce_http3() -> Value {
    let header = json!({ "Alt-Svc": ["h3=\":{http.request.port}\"; ma=2592000"] });
    json!({
        "match": [{ "vars_regexp": { "{http.request.port}": { "pattern": "^[0-9]+$" } } }],
        "handle": [{ "handler": "headers", "response": { "set": header } }],
    })
}

/// The route to the ingress, for the sites with TLS or for those without.
fn forward(tls: bool) -> Value {
    // A connection that was kept could lead to where the app was before a move.
    let mut transport = json!({ "protocol": "http", "keep_alive": { "enabled": false }, "compression": false, "versions": ["1.1"] });
    if tls {
        // Apps sign their own certificates, and the ingress leads to nobody else.
        transport["tls"] = json!({ "insecure_skip_verify": true, "server_name": "{http.request.host}" });
    }

    let retry = json!({
        "retries": 8,
        "try_duration": "8s",
        "try_interval": "250ms",
        "retry_match": [{ "method": ["GET", "HEAD"] }],
    });
    let client = json!({ "set": { "X-Real-Ip": ["{http.request.remote.host}"] }, "delete": ["Forwarded"] });
    let proxy = json!({
        "handler": "reverse_proxy",
        "upstreams": [{ "dial": "{env.THERMIDOR_GATEWAY}:{http.regexp.site.1}" }],
        "transport": transport,
        "load_balancing": retry,
        "headers": { "request": client },
        "flush_interval": "100ms",
    });
    let pattern = if tls { "@([0-9]+)@tls$" } else { "@([0-9]+)$" };
    json!({ "match": [{ "vars_regexp": { "site": { "name": "site", "pattern": pattern } } }], "handle": [proxy] })
}

/// Returns the settings of the ACME issuer, and adds the file of `acme_root`, if there is one.
fn acme_issuer(settings: &WebSpec, files: &mut BTreeMap<String, String>) -> Value {
    // `front` answers the challenges, which it finds in the storage. `keeper` must only stay away from its ports.
    let challenges = json!({
        "bind_host": "127.0.0.1",
        "http": { "alternate_port": 2080 },
        "tls-alpn": { "alternate_port": 2443 },
    });
    let mut issuer =
        json!({ "module": "acme", "ca": settings.acme, "email": settings.email, "challenges": challenges });

    if let Some(pem) = &settings.acme_root_pem {
        let name = format!("acme-{}.crt", short_hash(pem));
        issuer["trusted_roots_pem_files"] = json!([format!("{CURRENT}/{name}")]);
        files.insert(name, pem.clone());
    }
    issuer
}

/// What the home signs, as far as possible without naming a site.
fn home_subjects(settings: &WebSpec, names: &[&str]) -> Vec<String> {
    let mut subjects = vec!["*".to_owned()];
    for domain in LAN_DOMAINS {
        subjects.extend((1..=DOTS_MAX).map(|labels| format!("{}{domain}", "*.".repeat(labels))));
    }

    for name in names.iter().filter(|name| settings.is_signed_at_home(name)) {
        let dots = name.matches('.').count();
        if dots > DOTS_MAX || (dots > 0 && settings.home_names.contains(*name)) {
            subjects.push((*name).to_owned());
        }
    }
    subjects
}

/// The page from which devices install the root.
fn page(root: &WebRoot) -> String {
    let names: Vec<&str> = root.permitted.iter().map(String::as_str).collect();
    include_str!("../../web/page.html")
        .replace("@FINGERPRINT@", &root.fingerprint)
        .replace("@NAMES@", &mail_pages::escaped_html(&names.join(", ")))
        .replace("@NAME@", &mail_pages::escaped_html(&root.name))
}

/// The web server's ACME account, as Caddy stores it. The home keeps a copy, which the container puts back into a
/// volume that lacks it: CAA records may allow no other account.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct AcmeAccount {
    /// The path of the account's two files below `caddy/acme`, without their endings.
    pub path: String,
    pub json: String,
    pub key_pem: String,
    /// How many thefts the home had had. After another one the key is no longer secret.
    pub thefts: u64,
}

impl AcmeAccount {
    /// The files that the container's entrypoint reads.
    fn files(&self) -> BTreeMap<String, String> {
        let files = [
            ("account", format!("{}\n", self.path)),
            ("account.json", self.json.clone()),
            ("account.key", self.key_pem.clone()),
        ];
        files.map(|(name, text)| (name.to_owned(), text)).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(sites: &str, settings: &str, authority: Option<&WebAuthority>) -> BTreeMap<String, String> {
        let text = format!(
            "home: maison\nradiators: {{ salon: {{ heats: room, power: 100 }} }}\nservices:\n  \
             web: {{ recipe: web, settings: {{ {settings} }} }}\n  \
             notes: {{ image: notes, ports: [ \"8080:80\" ], web: {sites} }}\n"
        );
        let (home, _) =
            thermidor_yaml::parse(&text, "home.yaml", &BTreeMap::new(), &thermidor_yaml::no_files).unwrap();
        render(&home, authority, &WebFacts::default()).unwrap()
    }

    fn keeper_tls(files: &BTreeMap<String, String>) -> Value {
        serde_json::from_str::<Value>(&files["keeper.json"]).unwrap()["apps"]["tls"].clone()
    }

    #[test]
    fn sites_come_and_go_without_a_change_for_the_caddy_that_serves() {
        let authority = WebAuthority::create("maison", &BTreeSet::new()).unwrap();
        let one = files("a.lan", "", Some(&authority));
        let more = files(
            "[ b.lan, nas, cloud.example.org, { name: c.home.arpa, port: 443 } ]",
            "",
            Some(&authority),
        );

        assert_eq!(one["front.json"], more["front.json"]);
        assert_ne!(one["keeper.json"], more["keeper.json"]);
        let sites: Vec<&String> = more.keys().filter(|name| name.contains('@')).collect();
        assert_eq!(sites.len(), 4);
        assert!(sites[1].starts_with("c.home.arpa@") && sites[1].ends_with("@tls"), "{sites:?}");
        assert!(more["page.html"].contains(&authority.root.fingerprint));
    }

    #[test]
    fn a_name_of_the_home_never_goes_to_a_public_authority() {
        let sites = "[ a.lan, a.b.c.d.e.lan, { name: nas.example.org, authority: home }, cloud.example.org ]";
        assert_eq!(
            keeper_tls(&files(sites, "", None))["certificates"]["automate"],
            json!(["cloud.example.org"])
        );

        let authority = WebAuthority::create("maison", &BTreeSet::new()).unwrap();
        let tls = keeper_tls(&files(sites, "", Some(&authority)));
        let subjects = tls["automation"]["policies"][0]["subjects"].as_array().unwrap();
        for subject in ["*.lan", "a.b.c.d.e.lan", "nas.example.org"] {
            assert!(subjects.contains(&json!(subject)), "{subject}");
        }
        assert!(!subjects.contains(&json!("cloud.example.org")));
    }

    #[test]
    fn the_start_waits_only_for_names_that_the_home_can_sign() {
        let sites = "[ a.lan, cloud.example.org ]";
        assert_eq!(files(sites, "", None)["home-signed"], "");
        let authority = WebAuthority::create("maison", &BTreeSet::new()).unwrap();
        let files = files(sites, "", Some(&authority));
        assert_eq!(files["home-signed"], format!("{}/a.lan/a.lan.json\n", issuer_id(&authority)));
        let signer: Value = serde_json::from_str(&files["signer.json"]).unwrap();
        assert_eq!(signer["apps"]["tls"]["certificates"]["automate"], json!(["a.lan"]));
    }

    #[test]
    fn what_the_home_signs_is_for_the_lan_unless_it_is_opened() {
        let files = files("[ a.lan, nas, { name: b.lan, internet: true }, cloud.example.org ]", "", None);
        let closed: Vec<&str> = files.keys().filter_map(|file| Some(file.split_once("@lan@")?.0)).collect();
        assert_eq!(closed, ["a.lan", "nas"]);
        let front = &files["front.json"];
        assert!(front.find("@lan@").unwrap() < front.find("reverse_proxy").unwrap(), "{front}");
    }

    #[test]
    fn a_public_name_for_the_lan_is_closed_and_left_to_the_daemon() {
        let dns = "dns: { provider: desec, token: secret:dns }";
        let files = files("[ { name: a.example.org, internet: false }, b.example.org ]", dns, None);
        assert!(files.keys().any(|file| file.starts_with("a.example.org@lan@")));
        assert_eq!(keeper_tls(&files)["certificates"]["automate"], json!(["b.example.org"]));

        let front: Value = serde_json::from_str(&files["front.json"]).unwrap();
        let policy = &front["apps"]["tls"]["automation"]["policies"][0];
        assert_eq!(policy["subjects"], json!(["a.example.org"]));
        assert_eq!(policy["get_certificate"][0]["url"], GIVEN_CERTIFICATE_URL);
    }

    #[test]
    fn only_the_host_name_of_mail_goes_to_the_authority_before_it_is_in_the_dns() {
        let text = "home: maison\nradiators: { salon: { heats: room, power: 100 } }\nvolumes: { mail: { size: 1g } }\n\
                    services: { mail: { recipe: mail, volumes: [ \"mail:/srv/mail\" ], \
                    settings: { domain: example.org, pages: true } } }\n";
        let (home, _) =
            thermidor_yaml::parse(text, "home.yaml", &BTreeMap::new(), &thermidor_yaml::no_files).unwrap();
        let files = render(&home, None, &WebFacts::default()).unwrap();
        assert_eq!(keeper_tls(&files)["certificates"]["automate"], json!(["mail.example.org"]));
        assert_eq!(
            files["once-found"],
            "autoconfig.example.org\nautodiscover.example.org\nmta-sts.example.org\n"
        );
        assert!(
            files.contains_key("mail.example.org@mail")
                && !files["apple_mail.example.org"].contains("CalDAV")
        );

        let facts = WebFacts { awaiting_records: ["mail".parse().unwrap()].into(), ..WebFacts::default() };
        let early = render(&home, None, &facts).unwrap();
        assert_eq!(
            keeper_tls(&early)["certificates"]["automate"],
            json!([]),
            "unless the home is writing it"
        );
        assert!(early["once-found"] == files["once-found"] && early.contains_key("mail.example.org@mail"));
    }

    #[test]
    fn a_name_that_has_only_paths_is_for_the_lan_too() {
        let files = files("{ name: a.lan, path: /api }", "", None);
        assert!(files.contains_key("a.lan@lan@paths"));
        let front = &files["front.json"];
        assert!(front.find("@lan@").unwrap() < front.find("/api/*").unwrap(), "{front}");

        let front: Value = serde_json::from_str(front).unwrap();
        let routes = front["apps"]["http"]["servers"]["https"]["routes"].as_array().unwrap();
        let route = routes.iter().find(|route| route["group"] == "paths").unwrap();
        assert_eq!(route["match"][0]["vars_regexp"]["site"]["pattern"], "@");
    }

    #[test]
    fn a_prefix_has_a_file_for_each_way_to_write_it() {
        assert_eq!(prefix_files([0x2001, 0xdb8, 0, 2]), ["lan-2001:db8:0:2:"]);
        assert_eq!(prefix_files([0x2001, 0xdb8, 5, 0]), ["lan-2001:db8:5:", "lan-2001:db8:5:0:"]);
    }

    #[test]
    fn a_setting_stays_text() {
        let tls = keeper_tls(&files("a.example.org", r#"email: 'a","ca":"x@example.org'"#, None));
        let issuer = &tls["automation"]["policies"][0]["issuers"][0];
        assert_eq!(issuer["email"], r#"a","ca":"x@example.org"#);
        assert!(issuer["ca"].is_null());
    }
}
