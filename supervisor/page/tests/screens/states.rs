//! Stored states of homes, and every page that can be drawn from one. Their readings are made up.

use jiff::tz::TimeZone;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use thermidor_api::CommandError;
use thermidor_api::history::HistoryPoint;
use thermidor_api::page::action::ActionReport;
use thermidor_api::page::logins::{LoginList, PageInvitation};
use thermidor_api::page::view::{AppKind, HomeView, MailboxView};
use thermidor_api::page::{Right, SiteCertificates, SiteFacts, Viewer, YamlDraft};
use thermidor_api::status::{HomeStatus, LeaderView};
use thermidor_api::store::{AppOrder, StoreApp, StoreListing, StoreOffer, StoreQuestion};
use thermidor_api::verdict::{Plugs, Verdict};
use thermidor_model::heat::{Activity, ByClass, HeatReport};
use thermidor_model::page::{PageLink, PageRole};
use thermidor_model::spec::Heats;
use thermidor_model::state::Role;
use thermidor_model::testing::{declare, done, join, joined};
use thermidor_model::{NodeId, Problem, ProblemCode, ReplicaId, State};
use thermidor_page::screens::{self, ChartSpan, Extras, Language, Locale, Screen, editor, entry, outcome};

/// A Wednesday in January, 18:24 UTC.
const NOW_MS: u64 = 1_799_864_640_000;
const HOUR_MS: u64 = 3_600_000;

/// What the state `hostile` has wherever a person or a program chooses the words.
pub const HOSTILE: &str = "\"'><script>alert(1)</script>";

const NEW: &str =
    "home: maison\nradiators:\n  salon: { heats: room, power: 60 }\n  bureau: { heats: room, power: 35 }\n";

const LIVED_IN: &str = r#"
home: maison
address: 10.0.0.50/24
mqtt: broker.lan
filler: [load]
notify: { ntfy: "https://example.org/home" }
silence: [backup]
page: { titles: { salon: Living room, bureau: Study, chambre: Bedroom, ballon: Hot water } }
radiators:
  salon:
    heats: room
    power: 250
    sensor: { mqtt: z/salon }
    comfort: { target: 20, schedule: { "22:00-07:00": 17 } }
  bureau: { heats: room, power: 250, sensor: { mqtt: z/bureau }, comfort: { target: 19 } }
  chambre:
    heats: room
    power: 250
    sensor: { mqtt: z/chambre }
    comfort: { target: 18, schedule: { "22:00-07:00": 16 } }
  ballon: { heats: water, tank: 100, power: 250, sensor: { mqtt: z/ballon }, comfort: { target: 55 } }
services:
  mail:
    recipe: mail
    settings: { domain: example.org }
    volumes: ["mail:/srv/mail"]
  nextcloud: { image: "nextcloud:31", volumes: ["nextcloud:/data"] }
  photos: { image: "photos:2", volumes: ["photos:/data"] }
  wiki: { image: "wiki:1" }
volumes:
  mail: { size: 20g, replicas: 3 }
  nextcloud: { size: 200g, replicas: 3 }
  photos: { size: 500g, replicas: 3 }
"#;

pub struct StoredHome {
    pub name: &'static str,
    /// The view as an admin gets it.
    pub view: HomeView,
    yaml: String,
    /// Whether it has a past: curves, events and energy.
    is_old: bool,
    /// The text that replaces every free text, unless it is empty.
    planted: &'static str,
}

fn from<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).expect("a value of its type")
}

/// A radiator's report in a home where all is well.
fn report(state: &State, node: NodeId) -> Value {
    let room = state.spec().and_then(|spec| spec.radiators.get(&state.members[&node].name));
    let target_c = room.and_then(|room| room.comfort.as_ref()).map(|it| it.target_at(18 * 60));
    let is_tank = room.is_some_and(|room| room.heats != Heats::Room);
    let (power_w, above_k) = match target_c {
        None => (31.0 - 7.0 * node as f64, 0.0),
        Some(_) if is_tank => (190.0, -3.0),
        Some(_) => [(64.0, 0.0), (238.0, 0.3), (120.0, -0.7)][node as usize % 3],
    };

    let heat = HeatReport {
        activity: Activity::Heating,
        limit_w: 250.0,
        given: ByClass { services: 12.0, useful_work: power_w - 12.0, ..ByClass::default() },
        outdoor_c: target_c.map(|_| 3.0),
        price: target_c.map(|_| 0.23),
        loss_w_per_k: target_c.map(|_| if is_tank { 1.5 } else { 8.0 }),
        capacity_kj_per_k: target_c.map(|_| 500.0),
        ..HeatReport::default()
    };

    let here = state.services.iter().filter(|(_, service)| service.active == Some(node));
    let running = json!({ "epoch": 1, "running": true, "healthy": true, "ended_count": 0, "detail": "" });
    let copies = state.volumes.iter().filter(|(_, volume)| volume.replicas.contains_key(&node));
    let copies = copies.map(|(name, volume)| {
        let role = if volume.active == Some(node) { "Active" } else { "Following" };
        (name, json!({ "epoch": 1, "state": role, "behind_bytes": 0, "used_bytes": volume.size_bytes / 3 }))
    });

    json!({
        "node": node, "temperature_c": target_c.map(|c| c + above_k), "target_c": target_c, "heat": heat,
        "demand_w": target_c.map(|_| 1.4 * power_w), "power_w": power_w, "service_w": {},
        "memory_free_bytes": 1_u64 << 32, "cores": 4, "disk_size_bytes": 2_u64 << 40, "disk_free_bytes": 1_u64 << 40,
        "images": {}, "replicas": BTreeMap::from_iter(copies),
        "instances": BTreeMap::from_iter(here.map(|(name, _)| (name, &running))),
    })
}

/// Builds a home whose first radiator, `salon`, serves the page. `change` edits the state before the status is taken.
fn home(
    name: &'static str,
    others: &[&str],
    yaml: &str,
    silent: &[NodeId],
    change: fn(&mut State),
) -> StoredHome {
    let mut state = joined(1);
    for other in others {
        join(&mut state, other, Role::Radiator);
    }
    if !yaml.is_empty() {
        let parsed = thermidor_yaml::parse(yaml, "home.yaml", &BTreeMap::new(), &thermidor_yaml::no_files);
        let command = declare(&state, parsed.unwrap_or_else(|error| panic!("{name}: {error}")).0);
        done(&mut state, command);
    }

    // The reachable radiators take turns to run the services.
    let nodes: Vec<_> = state.members.keys().copied().collect();
    let reachable: Vec<_> = nodes.iter().copied().filter(|node| !silent.contains(node)).collect();
    for (service, node) in state.services.values_mut().zip(reachable.iter().cycle()) {
        service.active = Some(*node);
        service.epoch = 1;
        service.since_ms = NOW_MS - 50 * HOUR_MS;
    }
    for volume in state.volumes.values_mut() {
        volume.active = state.services[&volume.service].active;
        volume.epoch = 1;
        let holders = volume.active.iter().chain(nodes.iter().filter(|it| Some(**it) != volume.active));
        volume.replicas = holders.take(3).map(|node| (*node, ReplicaId(*node))).collect();
        volume.in_sync = volume.replicas.keys().copied().filter(|node| reachable.contains(node)).collect();
    }
    state.address.holder = Some(1);
    change(&mut state);

    let reason = json!({ "sentence": "it runs where most heat is wanted", "ranks": [] });
    let leader = LeaderView {
        leader: 1,
        reports: reachable.iter().map(|node| (*node, from(report(&state, *node)))).collect(),
        silent_ms: nodes
            .iter()
            .map(|it| (*it, if reachable.contains(it) { 200 } else { 22 * 60_000 }))
            .collect(),
        leading_ms: 50 * HOUR_MS,
        voters: nodes.iter().copied().take(5).collect(),
        reasons: state.services.keys().map(|name| (name.clone(), from(reason.clone()))).collect(),
        ..LeaderView::default()
    };

    let mut status = HomeStatus::of(&state, (2 * reachable.len() > nodes.len()).then_some(&leader));
    if !status.quorum {
        status.add_unreachable(&state, nodes.len(), &silent.iter().copied().collect());
        status.add_own_report(&state, &leader.reports[&1]);
    }
    status.verdict = Some(Verdict::of(&status, Some(&state), NOW_MS));

    let viewer = Viewer { person: "paul".into(), role: PageRole::Admin, is_secure: true };
    let view = HomeView::of(&state, status, viewer, "salon".into(), NOW_MS);
    StoredHome {
        name,
        is_old: view.rooms.values().any(|it| it.has_sensor),
        view,
        yaml: yaml.into(),
        planted: "",
    }
}

fn lived_in(name: &'static str, silent: &[NodeId]) -> StoredHome {
    let mut home = home(name, &["bureau", "chambre", "ballon"], LIVED_IN, silent, |state| {
        let salon = state.members[&1].name.clone();
        state.overrides.targets_c.insert(salon.clone(), 21.0);
        state.overrides.target_ends_ms.insert(salon, NOW_MS + 216 * 60_000);
    });
    home.view.status.radiators[0].target_c = Some(21.0);
    home.view.backup_places = from(json!(["alpes", "bretagne"]));

    for (subject, friend, hours) in [("mail", "alpes", 1), ("mail", "bretagne", 15), ("photos", "alpes", 2)] {
        let made_ms = NOW_MS - hours * HOUR_MS;
        let test = json!({
            "at_ms": NOW_MS - 72 * HOUR_MS, "files": 18_412, "bytes": 1_u64 << 32, "failures": 0,
            "text": "18,412 files were read back"
        });
        let line = json!({
            "subject": subject, "friend": friend, "state": "proved", "made_ms": made_ms, "proved_ms": made_ms,
            "drill": test, "asked_ranges": 0, "kept_ranges": 0, "person": false, "failures": 0
        });
        let days = Vec::from_iter((0..14).map(|day| day + 10 != hours));
        home.view.backups.push(from(json!({ "line": line, "days": days })));
        home.view.apps.get_mut(subject).expect("a service").is_backed_up = true;
    }
    home
}

fn large() -> StoredHome {
    let names = Vec::from_iter((2..=12).map(|number| format!("room-{number}")));
    let mut yaml = "home: maison\nmqtt: broker.lan\nfiller: [load]\nradiators:\n".to_owned();
    for name in names.iter().map(String::as_str).chain(["salon"]) {
        yaml += &format!(
            "  {name}: {{ heats: room, power: 250, sensor: {{ mqtt: {name} }}, comfort: {{ target: 20 }} }}\n"
        );
    }
    yaml += "services:\n";
    yaml.extend((1..=100).map(|number| format!("  app-{number}: {{ image: \"app:1\" }}\n")));
    home("large", &Vec::from_iter(names.iter().map(String::as_str)), &yaml, &[], |_| {})
}

/// The test restore of mail has failed, and that of the photos was not possible. Their backup lacks a folder.
fn failed_tests() -> StoredHome {
    let mut home = lived_in("failed-tests", &[]);
    for row in &mut home.view.backups {
        let test = row.line.drill.as_mut().expect("a test restore");
        test.inconclusive = row.line.subject == "photos";
        if test.inconclusive {
            row.line.missing.push("/mnt/raw".to_owned());
        }
        test.failure = Some(if test.inconclusive { "there is no room" } else { "a pack is damaged" }.into());
    }
    home
}

fn restoring() -> StoredHome {
    let mut home = lived_in("restore", &[]);
    let restores = [("mail", "the restored files are in use", true), ("photos", "fetching: 40 %", false)];
    home.view.status.restores.extend(restores.map(|(service, state, waits)| {
        from(json!({
            "service": service, "from": "alpes", "begun_ms": NOW_MS - HOUR_MS, "state": state, "held": !waits,
            "waits_for_a_person": waits, "trouble": ""
        }))
    }));
    home
}

/// A lived-in home with `text` wherever a person or a program chooses the words.
fn planted(name: &'static str, text: &'static str) -> StoredHome {
    let mut home = StoredHome { planted: text, ..restoring() };
    let view = &mut home.view;
    home.name = name;
    home.yaml = text.into();
    view.viewer.person = text.into();
    view.status.home = text.into();
    view.settings.titles =
        view.rooms.keys().chain(view.apps.keys()).map(|it| (it.clone(), text.into())).collect();
    for line in &mut view.status.services {
        line.detail = text.into();
        line.reason = text.into();
    }
    for restore in &mut view.status.restores {
        restore.state = text.into();
    }
    for row in &mut view.backups {
        row.line.friend = text.into();
        row.line.failure = Some(text.into());
    }

    let problem = Problem::new(ProblemCode::ServiceSilent, format!("{text} `{text}`"));
    let problem = problem.about(&thermidor_model::testing::mail()).with_hint(text);
    let verdict = view.status.verdict.as_mut().expect("a verdict");
    verdict.problems.push(Problem { meaning: Some(text.into()), ..problem.clone() });
    verdict.to_do.push(problem);
    verdict.plugs = Some(Plugs {
        keep_on: vec!["cellar".into()],
        spare: vec![text.into()],
        depend_on_two: vec![],
        with_backup_disk: vec![],
        armed: false,
    });
    home
}

pub fn all() -> Vec<StoredHome> {
    let one = "home: maison\nmqtt: broker.lan\nradiators:\n  \
               salon: { heats: room, power: 60, sensor: { mqtt: salon }, comfort: { target: 20 } }\n";
    vec![
        home("undeclared", &["bureau"], "", &[], |_| {}),
        home("new", &["bureau"], NEW, &[], |_| {}),
        home("one-without-filler", &[], one, &[], |_| {}),
        lived_in("lived-in", &[2]),
        lived_in("no-majority", &[2, 3]),
        large(),
        restoring(),
        failed_tests(),
        planted("long-names", "Großelternschlafzimmerankleidezimmer unterm Dach"),
        planted("hostile", HOSTILE),
    ]
}

impl StoredHome {
    fn text(&self, usual: &str) -> String {
        if self.planted.is_empty() { usual } else { self.planted }.to_owned()
    }

    fn curve(&self, radiator: &str, span: ChartSpan, locale: &Locale) -> Vec<HistoryPoint> {
        let times = span.times(NOW_MS, locale);
        let comfort = self.view.rooms.get(radiator).and_then(|it| it.comfort.as_ref());
        let Some(comfort) = comfort else { return Vec::new() };
        let line = self.view.status.radiators.iter().find(|line| line.name == radiator);
        let end_ms = NOW_MS - line.and_then(|line| line.silent_ms).unwrap_or(0);

        let mut celsius = comfort.target_at(18 * 60);
        let point = |at_ms: u64| {
            let target_c = comfort.target_at((at_ms / 60_000 % 1440) as u16);
            let wave = (at_ms as f64 / 9e6 + radiator.len() as f64).sin();
            celsius += (target_c + 0.6 * wave - celsius) * (span.step_ms() as f64 / 5e6).min(1.0);
            let useful_work = (110.0 + 50.0 * (target_c - celsius)).clamp(0.0, 230.0);
            let given_w = ByClass {
                services: 12.0,
                useful_work,
                plain_load: (useful_work - 150.0).max(0.0),
                element: 0.0,
            };
            HistoryPoint {
                at_ms,
                temperature_c: Some(celsius),
                target_c: Some(target_c),
                given_w,
                ..HistoryPoint::default()
            }
        };
        (times.start..end_ms).step_by(span.step_ms() as usize).map(point).collect()
    }

    fn mailbox(&self, service: &str, is_admin: bool) -> MailboxView {
        let own = json!({
            "address": self.text("marie@example.org"), "aliases": [], "from": "home.yaml",
            "quota_bytes": 10_u64 << 30, "used_bytes": 3_u64 << 30
        });
        from(json!({
            "service": service, "host": "mail.example.org", "servers": [[993, "TLS"], [465, "TLS"]],
            "profile_url": "https://mail.example.org/", "own": own, "app_passwords": [self.text("iPhone")],
            "accounts": Vec::from_iter(is_admin.then_some(&own))
        }))
    }

    fn extras(&self, screen: &Screen, is_admin: bool, locale: &Locale) -> Extras {
        let mut extras = Extras::default();
        let last_day =
            self.view.rooms.keys().map(|name| (name.clone(), self.curve(name, ChartSpan::Day, locale)));
        match screen {
            Screen::Home => extras.last_day = Arc::new(last_day.collect()),
            Screen::Room(name, span) => {
                extras.last_day = Arc::new(last_day.filter(|(it, _)| it == name.as_str()).collect());
                extras.curve = Some(Ok(self.curve(name.as_str(), *span, locale)));
            }
            Screen::Mail => {
                for (name, _) in self.view.apps.iter().filter(|(_, app)| app.kind == AppKind::Mail) {
                    let to =
                        json!({ "address": "jean@example.net", "delay_reason": self.text("451 try later") });
                    let message = json!({ "id": "1", "arrived_ms": NOW_MS, "bytes": 9, "sender": self.text("marie"), "recipients": [to] });
                    let aliases = json!([{ "alias": self.text("postmaster"), "accounts": ["marie"], "from": "home.yaml" }]);
                    let queue = json!({ "messages": [message], "held": [] });
                    extras.mailboxes.push(self.mailbox(name, is_admin));
                    if is_admin {
                        extras.aliases_and_queues.push((Ok(from(aliases)), Ok(from(queue))));
                    }
                }
            }
            Screen::Apps | Screen::App(_) if self.view.status.quorum => {
                let usage = from(json!({ "cpu_percent": 3.2, "memory_bytes": 120 << 20 }));
                extras.usage.services = self.view.apps.keys().map(|name| (name.clone(), usage)).collect();
            }
            Screen::System => self.add_system(&mut extras),
            _ => {}
        }
        extras
    }

    fn add_system(&self, extras: &mut Extras) {
        let login = json!({
            "number": 1, "person": self.view.viewer.person, "role": PageRole::Admin,
            "device": self.text("Firefox on Linux"), "over_tls": true, "made_ms": NOW_MS, "seen_ms": NOW_MS
        });
        extras.logins = LoginList { logins: vec![from(login)], links: vec![self.link()] };

        let events = ["bureau has joined", "mail moved from bureau to salon", "home.yaml was applied"];
        for (hours, text) in [50, 3, 1].into_iter().zip(events).take(if self.is_old { 3 } else { 1 }) {
            let at_ms = NOW_MS - hours * HOUR_MS;
            extras.events.push(from(json!({ "version": 1, "number": 1, "at_ms": at_ms, "mailed": false, "text": "", "summary": self.text(text) })));
        }

        let month = |name| json!({ "name": name, "given_kwh": 281.4, "wanted_kwh": 279.0, "wasted_kwh": 2.4, "unpriced_kwh": 0, "cost": 64.72 });
        extras.energy = self.is_old.then(|| {
            Ok(from(json!({
                "version": 1, "total": month("all"), "radiators": [], "classes": [], "services": [],
                "months": [month("2026-11"), month("2026-12")], "not_answering": {}
            })))
        });
    }

    fn link(&self) -> PageLink {
        PageLink { person: self.text("marie"), role: PageRole::Family, expires_ms: NOW_MS + 100 * HOUR_MS }
    }

    fn site(&self) -> SiteFacts {
        let tls = SiteCertificates {
            leaf: from(json!("")),
            root_pem: String::new(),
            root_name: "maison".into(),
            root_fingerprint: ["5F"; 32].join(":"),
        };
        SiteFacts {
            home: self.view.status.home.clone(),
            port: 7472,
            names: vec!["maison.local".into()],
            addresses: vec![[10, 0, 0, 50].into()],
            lan_prefixes: Vec::new(),
            tls: Some(tls),
        }
    }

    /// The HTML of each page that this role may see, by a name that is its path where it has one. `None` is a visitor.
    pub fn pages(&self, role: Option<PageRole>, language: Language) -> BTreeMap<String, String> {
        let site = self.site();
        let locale = Locale { language, zone: TimeZone::UTC };
        let error = CommandError::new(self.text("there is no such page")).into();
        let Some(role) = role else {
            let pages = [
                ("/", entry::visitor(&self.view.summary(), &site, &locale)),
                ("/link", entry::link(&self.link(), true, &site, &locale)),
                ("/dead-link", entry::dead_link(&site, &locale)),
                ("/failure", entry::failure(&error, true, &site, &locale)),
                ("/shell", entry::shell(&site, &locale)),
                ("/trust", entry::trust(&site, &locale)),
            ];
            return pages.map(|(name, page)| (name.to_owned(), page.into_string())).into();
        };

        let mut view = self.view.clone();
        view.viewer.role = role;
        let is_admin = view.viewer.has(Right::Manage);
        let mut paths = Vec::from(["/", "/mail", "/apps", "/backups", "/system", "/me"].map(str::to_owned));
        paths.extend(view.status.radiators.iter().take(4).map(|line| format!("/rooms/{}", line.name)));
        paths.extend(["week", "year"].map(|span| format!("/rooms/salon?span={span}")));
        paths.extend(view.apps.keys().take(4).map(|name| format!("/apps/{name}")));

        let mut pages = Vec::new();
        for name in paths {
            let (path, query) = name.split_once('?').unwrap_or((&name, ""));
            let screen = Screen::at(path, query).expect("a screen");
            if view.viewer.has(screen.needs()) {
                let extras = self.extras(&screen, is_admin, &locale);
                pages.push((name, screens::page(&screen, &view, &extras, &site, &locale)));
            }
        }

        let comfort = view.rooms.get("salon").and_then(|plan| plan.comfort.as_ref());
        if let Some(comfort) = comfort
            && view.viewer.has(Right::Heat)
        {
            let form = screens::schedule::page(&view, "salon", comfort, &locale);
            pages.push(("/rooms/salon/schedule".into(), form));
        }

        if is_admin {
            self.add_admin_pages(&mut pages, &view, &site, &locale);
        }
        pages.into_iter().map(|(name, page)| (name, page.into_string())).collect()
    }

    /// Adds the editor, the store and the invitation, which only an admin may see.
    fn add_admin_pages(
        &self,
        pages: &mut Vec<(String, maud::Html)>,
        view: &HomeView,
        site: &SiteFacts,
        locale: &Locale,
    ) {
        let draft = YamlDraft { revision: u64::from(!self.yaml.is_empty()), text: self.yaml.clone() };
        let output = self.text("salon: target 20 → 21");
        let plan = ActionReport { command: "thermidor edit".into(), output, has_ended: true, error: None };
        let invitation = PageInvitation {
            secret: "a".repeat(43),
            role: PageRole::Family,
            expires_ms: Some(NOW_MS),
            is_local: false,
            site: site.clone(),
        };
        let invited = outcome::of_invitation(&self.link().person, &invitation, locale);
        pages.push(("/edit".into(), editor::page(view, &draft, Some((&plan, false)), locale)));
        pages.push(("/apps/wiki/remove".into(), screens::store::removal(view, "wiki", &plan, false, locale)));

        let app =
            StoreApp { id: "notes".into(), title: self.text("Notes"), summary: self.text("Keeps notes") };
        let question = StoreQuestion {
            label: self.text("Title"),
            hint: self.text("Shown on top"),
            ..StoreQuestion::default()
        };
        let chosen = StoreQuestion { choices: vec![(self.text("a"), self.text("A"))], ..question.clone() };
        let listing = StoreListing { apps: vec![app.clone()], total: 2 };
        let offer =
            StoreOffer { app, has_site: true, questions: vec![question, chosen], ..StoreOffer::default() };
        pages.push(("/add".into(), screens::store::listing(view, &self.text("no"), &listing, locale)));
        pages.push((
            "/add/notes".into(),
            screens::store::form(view, &offer, &AppOrder::default(), Some(&plan), locale),
        ));

        pages.push(("/invite".into(), outcome::page(invited, "/system", site, locale)));
    }
}
