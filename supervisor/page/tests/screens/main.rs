//! Every screen of every stored state, for each role and in each language.

mod states;

use states::{HOSTILE, StoredHome};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::sync::LazyLock;
use thermidor_api::page::Right;
use thermidor_api::page::action::PageAction;
use thermidor_api::page::view::PendingRestore;
use thermidor_model::backup_check::Question;
use thermidor_model::page::PageRole::{self, Admin, Family, Read};
use thermidor_model::restore::{Obstacle, RestoreSource};
use thermidor_model::{Problem, ProblemCode};
use thermidor_page::screens::ASSETS;
use thermidor_page::screens::Language::{self, English, French, German};

struct Page {
    home: &'static str,
    role: Option<PageRole>,
    language: Language,
    path: String,
    html: String,
}

impl std::fmt::Display for Page {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} of {} for {:?} in {:?}", self.path, self.home, self.role, self.language)
    }
}

const ANYBODY: [Option<PageRole>; 4] = [None, Some(Read), Some(Family), Some(Admin)];

static HOMES: LazyLock<Vec<StoredHome>> = LazyLock::new(states::all);

/// The pages of the home with that name, or of all homes.
fn pages(name: Option<&str>, roles: &[Option<PageRole>], languages: &[Language]) -> Vec<Page> {
    let mut all = Vec::new();
    for home in HOMES.iter().filter(|home| name.is_none_or(|name| home.name == name)) {
        for &role in roles {
            for &language in languages {
                let page = |(path, html)| Page { home: home.name, role, language, path, html };
                all.extend(home.pages(role, language).into_iter().map(page));
            }
        }
    }
    assert!(!all.is_empty());
    all
}

fn home_screen(name: &str, role: PageRole) -> String {
    pages(Some(name), &[Some(role)], &[English]).into_iter().find(|page| page.path == "/").unwrap().html
}

/// Each stretch from a `begin` to the next `end`, without them.
fn between<'h>(html: &'h str, begin: &'h str, end: &'h str) -> impl Iterator<Item = &'h str> + Clone {
    html.split(begin).skip(1).map(move |rest| rest.split(end).next().unwrap())
}

fn unescaped(text: &str) -> String {
    text.replace("&quot;", "\"").replace("&lt;", "<").replace("&gt;", ">").replace("&amp;", "&")
}

/// The texts that a person reads or hears, except commands and what is marked as another language.
fn texts(html: &str, language: Language) -> Vec<String> {
    let mut found = Vec::new();
    let mut open = Vec::new();
    for (tag, text) in html.split('<').skip(2).map(|chunk| chunk.split_once('>').unwrap()) {
        let own = between(tag, " lang=\"", "\"").next().map(|code| code == language.code());
        let is_read = own.or(open.last().copied()).unwrap_or(true) && tag != "code";
        if tag.starts_with('/') {
            open.pop();
        } else if !tag.ends_with('/') && !["meta ", "link ", "input "].iter().any(|it| tag.starts_with(it)) {
            open.push(is_read);
        }

        if is_read {
            found.extend(between(tag, "aria-label=\"", "\"").map(unescaped));
        }
        if open.last() == Some(&true) && !text.trim().is_empty() {
            found.push(unescaped(text));
        }
    }
    assert!(open.is_empty(), "an element is not closed");
    found
}

/// Each form that does something to the home.
fn action_forms(html: &str) -> impl Iterator<Item = (PageAction, &str)> {
    between(html, "<form", "</form>").filter_map(|form| {
        let action = between(form, "name=\"deed\" value=\"", "\"").next()?;
        Some((serde_json::from_str(&unescaped(action)).unwrap(), form))
    })
}

#[test]
fn every_page_is_whole_and_has_no_inline_style_or_script() {
    for page in pages(None, &ANYBODY, &Language::ALL) {
        let html = &page.html;
        assert_eq!((html.matches("<h1").count(), html.matches("<script").count()), (1, 1), "{page}");
        for tag in between(html, "<", ">") {
            let names = tag.split('"').step_by(2).flat_map(str::split_whitespace);
            assert!(
                names.into_iter().all(|it| !it.starts_with("style") && !it.starts_with("on")),
                "{page}: {tag}"
            );
            assert!(!tag.contains("NaN"), "{page}: {tag}");
        }

        let ids = Vec::from_iter(between(html, " id=\"", "\""));
        assert_eq!(BTreeSet::from_iter(&ids).len(), ids.len(), "{page} has an id twice: {ids:?}");
        for target in between(html, "href=\"#", "\"") {
            assert!(ids.contains(&target), "{page} has no #{target}");
        }

        let text = texts(html, page.language).join(" ");
        assert!(!["{}", "`", "NaN"].iter().any(|it| text.contains(it)), "{page}: {text}");
    }
}

#[test]
fn a_failed_test_restore_says_so_and_one_that_was_not_possible_blames_no_backup() {
    let summary = home_screen("failed-tests", Admin);
    let failed = between(&summary, "<p class=\"proof bad\">", "</p>").next().unwrap();
    assert!(failed.contains("<b>failed</b>: a pack is damaged") && !failed.contains("read back"), "{failed}");

    let all = pages(Some("failed-tests"), &[Some(Admin)], &[English]);
    let screen = &all.iter().find(|page| page.path == "/backups").unwrap().html;
    let untested = between(screen, "<p class=\"proof\">", "</p>").next().unwrap();
    assert!(untested.contains("inconclusive: there is no room"), "{untested}");
}

#[test]
fn a_backup_that_lacks_a_folder_is_not_called_complete() {
    let summary = home_screen("failed-tests", Admin);
    let alpes = between(&summary, "<b>alpes</b>", "</span>").next().unwrap();
    assert!(alpes.contains("Partial") && !alpes.contains("complete"), "{alpes}");

    let all = pages(Some("failed-tests"), &[Some(Admin)], &[English]);
    let screen = &all.iter().find(|page| page.path == "/backups").unwrap().html;
    assert_eq!(screen.matches("<b>Partial</b>: it lacks /mnt/raw").count(), 1);
}

#[test]
fn names_and_messages_stay_text() {
    for page in pages(Some("hostile"), &ANYBODY, &Language::ALL) {
        assert!(!page.html.contains("<script>") && !page.html.contains("\"'"), "{page}");
        let main = between(&page.html, "<main", "</main>").next().unwrap();
        let has_only_our_words =
            page.role.is_none() && ["/", "/dead-link", "/trust"].contains(&page.path.as_str());
        assert!(has_only_our_words || unescaped(main).contains(HOSTILE), "{page} does not show it");
    }
}

#[test]
fn home_has_no_word_of_the_cluster() {
    for page in pages(None, &ANYBODY, &[English]).iter().filter(|page| page.path == "/") {
        let text = texts(&page.html, English).join(" ").to_lowercase();
        for jargon in ["quorum", "epoch", "replica", "lease", "generation"] {
            assert!(!text.split(' ').any(|word| word.starts_with(jargon)), "{page}: {text}");
        }
    }
}

#[test]
fn each_of_the_admins_problems_has_a_remedy_and_at_most_two_buttons() {
    let pages = pages(None, &[Some(Family), Some(Admin)], &[English]);
    let cards = pages
        .iter()
        .flat_map(|page| between(&page.html, " data-problem=", "</section>").map(move |it| (page, it)));
    assert!(cards.clone().count() > 8);
    for (page, card) in cards {
        assert_eq!(page.role, Some(Admin), "{page}");
        assert!(between(card, "class=\"remedy\">", "</p>").any(|remedy| remedy.len() > 15), "{page}: {card}");
        assert!(card.matches("<button").count() + card.matches("class=\"button").count() <= 2, "{page}");
    }
}

#[test]
fn only_the_admin_has_the_admins_buttons_and_each_shows_its_command() {
    for page in pages(None, &ANYBODY, &[English]) {
        for (action, form) in action_forms(&page.html).filter(|(action, _)| action.needs() != Right::Heat) {
            assert_eq!(page.role, Some(Admin), "{page}: {form}");
            if form.contains("<select") || form.contains("<label") {
                assert!(!form.contains("thermidor"), "its command would have placeholders: {form}");
                continue;
            }
            let shown = unescaped(between(form, "<code>", "</code>").next().unwrap_or_default());
            assert_eq!(shown, action.command(), "{page}");
        }

        for place in ["/apps", "/backups", "/system", "/edit", "/add"] {
            assert!(page.role == Some(Admin) || !page.html.contains(&format!("href=\"{place}")), "{page}");
        }
    }
}

#[test]
fn a_room_has_minus_and_plus_only_if_they_would_change_its_heat() {
    let rooms = |home, role| {
        let radiator = |(action, _)| {
            if let PageAction::Target { radiator, .. } = action { Some(radiator.to_string()) } else { None }
        };
        Vec::from_iter(action_forms(&home_screen(home, role)).filter_map(radiator))
    };

    assert_eq!(rooms("lived-in", Admin), ["salon", "chambre", "ballon"], "the study is silent");
    assert_eq!(rooms("lived-in", Family), ["salon", "chambre"], "the tank is the admin's");
    assert_eq!(rooms("lived-in", Read), [""; 0]);
    for home in ["undeclared", "new", "one-without-filler"] {
        assert_eq!(rooms(home, Admin), [""; 0], "{home}");
    }
}

#[test]
fn without_a_majority_nothing_can_be_changed_and_the_page_says_why() {
    for page in pages(Some("no-majority"), &ANYBODY, &[English]) {
        for (_, form) in action_forms(&page.html).filter(|(action, _)| action.is_change()) {
            assert!(between(form, "<button", ">").all(|it| it.contains(" disabled")), "{page}: {form}");
            assert!(page.html.contains("id=\"frozen\""), "{page}");
        }
    }

    let text = texts(&home_screen("no-majority", Family), English).concat();
    for expected in ["Mail and apps are stopped. 2 of 4 computers don’t answer.", "Study, Bedroom", "20.3°"]
    {
        assert!(text.contains(expected), "{text}");
    }
}

fn admins_screen(name: &str, path: &str) -> String {
    pages(Some(name), &[Some(Admin)], &[English]).into_iter().find(|page| page.path == path).unwrap().html
}

#[test]
fn advice_names_the_button_that_does_the_same() {
    let html = home_screen("lived-in", Admin);
    let remedy = between(&html, "class=\"remedy\">", "</p>").next().unwrap();
    assert!(remedy.contains("say so here") && !remedy.contains("thermidor"), "{remedy}");
}

#[test]
fn move_offers_no_silent_radiator() {
    let html = admins_screen("lived-in", "/apps/mail");
    assert!(html.contains("id=\"to-") && !html.contains("id=\"to-bureau"), "{html}");
}

#[test]
fn the_first_sensor_comes_with_its_broker_which_the_editor_would_refuse() {
    let html = admins_screen("new", "/rooms/salon");
    let card = between(&html, "id=\"sensor\"", "</section>").next().unwrap();
    assert!(card.contains("mqtt: broker.lan") && !card.contains("/edit"), "{card}");
}

#[test]
fn a_new_home_shows_the_next_steps_and_nothing_about_heat() {
    for home in ["undeclared", "new"] {
        let text = texts(&home_screen(home, Admin), English).concat();
        for expected in ["The home is ready.", "Mail for the family"] {
            assert!(text.contains(expected), "{home}: {text}");
        }
        for unexpected in ["°", "\u{a0}W", "heat", "sensor", "thermometer"] {
            assert!(!text.contains(unexpected), "{home}: {unexpected}: {text}");
        }
    }
}

#[test]
fn the_familys_screens_have_no_english_left_in_french_or_german() {
    // Names, units, and words that these languages share with English.
    let shared = "maison local salon bureau living room study bedroom hot water mail nextcloud photos wiki app apps marie paul \
                  example org https english kwh sha server port tls start jan feb apr jun jul aug sep nov";
    let is_shared = |word: &str| word.len() < 3 || shared.split(' ').any(|it| it == word);

    let in_language = |language| pages(None, &[None, Some(Family)], &[language]);
    let originals = in_language(English);
    for translated in [French, German].map(in_language) {
        for (page, original) in
            translated.iter().zip(&originals).filter(|(it, _)| !["hostile", "long-names"].contains(&it.home))
        {
            let english = texts(&original.html, English);
            for text in texts(&page.html, page.language).iter().filter(|text| english.contains(text)) {
                assert!(
                    text.to_lowercase().split(|c: char| !c.is_alphabetic()).all(is_shared),
                    "{page}: {text}"
                );
            }
        }
    }
}

#[test]
fn without_https_the_family_reads_the_mail_settings_and_is_asked_for_no_password() {
    let mut home = states::all().into_iter().find(|home| home.name == "lived-in").unwrap();
    home.view.viewer.is_secure = false;
    let html = &home.pages(Some(Family), English)["/mail"];
    assert!(html.contains("mail.example.org") && !html.contains("type=\"password\""), "{html}");
}

#[test]
fn a_visitor_learns_no_temperature_room_or_mode() {
    for page in pages(None, &[None], &Language::ALL) {
        for secret in ["°", "salon", "Salon", "Living room", "Study", "At home", "Away", "name=\"deed\""] {
            assert!(!page.html.contains(secret), "{page}: {secret}");
        }
    }
}

#[test]
fn home_loads_in_25_kb() {
    let packed_bytes = |text: &str| {
        let mut packer = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
        packer.write_all(text.as_bytes()).unwrap();
        packer.finish().unwrap().len()
    };

    let assets: usize = ASSETS.iter().map(|(.., text)| packed_bytes(text)).sum();
    for page in pages(None, &[Some(Family), Some(Admin)], &[English]).iter().filter(|page| page.path == "/") {
        let bytes = assets + packed_bytes(&page.html);
        assert!(bytes <= 25_000, "{page} has {bytes} bytes");
    }
}

#[test]
fn the_family_reads_what_only_they_can_do_also_without_a_majority() {
    let mut home = states::all().into_iter().find(|home| home.name == "no-majority").unwrap();
    let about = |code, room| Problem::new(code, "").about(&thermidor_model::RadiatorName::new(room).unwrap());
    home.view.status.verdict.as_mut().unwrap().problems.extend([
        about(ProblemCode::HeaterUnwatched, "bureau").with_aspect("may-be-on"),
        about(ProblemCode::HeaterUnwatched, "chambre"),
        about(ProblemCode::StaleAir, "salon"),
    ]);

    let html = &home.pages(Some(Family), French)["/"];
    assert!(
        html.contains("Study : débranchez le chauffage") && !html.contains("Bedroom : débranchez"),
        "{html}"
    );
    assert!(html.contains("Il faut aérer : Living room") && html.contains("Ouvrez une fenêtre"), "{html}");
}

#[test]
fn the_family_is_told_which_plug_may_be_pulled() {
    let html = home_screen("long-names", Family).to_lowercase();
    assert!(html.contains("keep cellar on.") && html.contains("you can switch großeltern"), "{html}");
}

#[test]
fn the_family_is_told_whether_the_tie_breaker_protects_the_home() {
    use thermidor_api::status::{AddressLine, TieBreakerStatus};
    use thermidor_api::verdict::Plugs;
    let card = |armed: bool, language| {
        let mut home = states::all().into_iter().find(|home| home.name == "restore").unwrap();
        let status = &mut home.view.status;
        status.tie_breaker =
            Some(TieBreakerStatus { place: "nas".into(), armed, reason: None, arming: false });
        status.address = Some(AddressLine { address: "192.0.2.9/24".into(), holder: None, trouble: None });
        status.problems.clear();
        for line in &mut status.services {
            line.state = thermidor_api::states::ServiceState::Runs;
            line.can_fail_over = true;
        }

        let mut spare = vec!["salon".to_owned(), "bureau".to_owned()];
        let keep_on = if armed { Vec::new() } else { spare.split_off(1) };
        status.verdict.as_mut().unwrap().plugs = Some(Plugs { keep_on, spare, armed, ..Plugs::default() });

        let (_, html) = home.pages(Some(Family), language).into_iter().find(|(path, _)| path == "/").unwrap();
        String::from_iter(between(&html, "id=\"plugs\"", "</section>"))
    };

    for (armed, language, expected) in [
        (true, English, "Living room or Study off, but not both"),
        (true, French, "continue de fonctionner"),
        (false, German, "ein einziger Ausfall"),
    ] {
        let card = card(armed, language);
        assert!(card.contains(expected), "{card}");
    }
}

#[test]
fn estimates_are_marked_and_an_idle_machine_does_nothing_useful() {
    let mut home = states::all().into_iter().find(|home| home.name == "restore").unwrap();
    for is_metered in [false, true] {
        for heat in home.view.status.radiators.iter_mut().filter_map(|line| line.heat.as_mut()) {
            heat.given.useful_work = 0.0;
            heat.is_metered = is_metered;
        }

        let (_, html) = home.pages(Some(Family), English).into_iter().find(|(path, _)| path == "/").unwrap();
        assert!(html.contains("~0\u{202f}%"), "{html}");
        let house = between(&html, "id=\"house\"", "</section>").next().unwrap();
        assert_eq!(house.matches('~').count(), if is_metered { 0 } else { 5 }, "the roof and four rooms");
    }
}

#[test]
fn the_to_do_about_notifications_leads_to_their_form() {
    let mut home = states::all().into_iter().find(|home| home.name == "restore").unwrap();
    home.view.status.verdict.as_mut().unwrap().to_do =
        vec![Problem::new(ProblemCode::NobodyToNotify, "nobody")];
    let (_, html) = home.pages(Some(Admin), English).into_iter().find(|(path, _)| path == "/").unwrap();
    assert!(html.contains("href=\"/system#notifications\""), "{html}");
}

#[test]
fn a_waiting_restore_names_its_mailbox_and_its_disk_and_can_be_cancelled() {
    let mut home = states::all().into_iter().find(|home| home.name == "restore").unwrap();
    let mail = thermidor_model::testing::mail();
    let trouble = "it is away: run `thermidor restore mail --from far`";
    let line = &mut home.view.status.restores[0];
    line.waits_for_a_person = false;
    line.state = "copying files".into();
    line.trouble = trouble.into();
    let obstacle = Some(Obstacle::Places(vec!["usb".parse().unwrap()]));
    let pending = PendingRestore { part: "marie".into(), obstacle, replaces_replica: false };
    home.view.pending_restores.insert(mail.clone(), pending);
    home.view.status.verdict.as_mut().unwrap().problems =
        vec![Problem::new(ProblemCode::RestoreStuck, trouble).about(&mail)];

    let pages = BTreeMap::from_iter(home.pages(Some(Admin), English));
    for path in ["/", "/mail", "/backups"] {
        let html = &pages[path];
        assert!(html.contains("It waits for usb.") && !html.contains("--from"), "{path}: {html}");
    }

    for path in ["/mail", "/backups"] {
        let card = between(&pages[path], "id=\"restore-mail\"", "</section>").next().unwrap();
        assert!(card.contains(": marie</h2>") && !card.contains("Copying"), "{card}");
        assert_eq!(action_forms(card).next().unwrap().0, PageAction::CancelRestore { service: mail.clone() });
    }
}

#[test]
fn the_admin_chooses_the_data_of_a_held_service() {
    let mut home = states::all().into_iter().find(|home| home.name == "lived-in").unwrap();
    let service = thermidor_model::testing::mail();
    let snapshot = "0123abcd".to_owned();
    let backup = RestoreSource {
        friend: "usb".parse().unwrap(),
        snapshot: snapshot.clone(),
        made_ms: 1,
        remarks: vec![],
    };
    home.view.backup_questions.insert(service.clone(), Question::BothHaveWrites(backup));

    let pages = BTreeMap::from_iter(home.pages(Some(Admin), English));
    let card = between(&pages["/backups"], "id=\"held-mail\"", "</section>").next().unwrap();
    let choices = [
        PageAction::RestoreSnapshot { service: service.clone(), snapshot },
        PageAction::CancelRestore { service },
    ];
    assert_eq!(Vec::from_iter(action_forms(card).map(|(action, _)| action)), choices);
}
