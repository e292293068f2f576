//! What `apply` says about the backups that home.yaml asks for.

use thermidor_model::ServiceName;
use thermidor_model::backup::{BackupMode, BackupRecord, Subject};
use thermidor_model::friends::{Friend, FriendIdentity, PublicKey};
use thermidor_model::name::HomeName;
use thermidor_model::spec::HomeSpec;
use thermidor_model::spread::SpreadRecord;
use thermidor_model::state::State;

fn spec(service: &str, volumes: &str) -> HomeSpec {
    let text = format!(
        "home: maison\nradiators: {{ salon: {{ heats: room, power: 250 }} }}\nservices: {{ {service} }}\n\
             volumes: {{ {volumes} }}\n"
    );
    thermidor_yaml::parse(&text, "home.yaml", &Default::default(), &thermidor_yaml::no_files).unwrap().0
}

fn wiki(volumes: &str, keys: &str) -> HomeSpec {
    let service =
        format!("wiki: {{ image: x, volumes: [{volumes}], backup: {{ every: 1h, to: [alpes]{keys} }} }}");
    spec(&service, "a: {}, b: {}, plain: { replication: none }")
}

#[test]
fn a_service_is_paused_unasked_only_for_snapshots_of_several_volumes() {
    let mode = |volumes, keys| wiki(volumes, keys).backup_mode(&ServiceName::new("wiki").unwrap());
    assert_eq!(mode("'a:/a'", ""), BackupMode::Running);
    assert_eq!(mode("'a:/a', 'b:/b'", ""), BackupMode::Paused);
    assert_eq!(mode("'a:/a', 'b:/b'", ", while: running"), BackupMode::Running);
    assert_eq!(mode("'a:/a', 'plain:/b'", ""), BackupMode::Running);
    assert_eq!(mode("'plain:/b'", ", while: stopped"), BackupMode::Stopped);
}

#[test]
fn a_name_that_restic_needs_is_a_warning() {
    assert_eq!(wiki("'a:/a'", "").backup_warnings(), [""; 0]);
    let index = spec("index: { image: x, volumes: ['a:/a'], backup: { every: 1h, to: [alpes] } }", "a: {}");
    assert!(index.backup_warnings()[0].contains("rename the service"));
}

#[test]
fn a_vault_needs_twice_what_it_lends_to_all_friends() {
    let vault = |terms: &str, volume: &str| {
        let service =
            format!("vault: {{ recipe: vault, settings: {{ {terms} }}, volumes: ['vault:/srv/vault'] }}");
        spec(&service, &format!("vault: {{ {volume} }}"))
    };

    let mut state = State::default();
    assert_eq!(vault("lend: 50g", "size: 99g").lending_warnings(&state).len(), 1, "for the first friend");
    assert_eq!(vault("lend: 50g", "size: 100g").lending_warnings(&state), [""; 0]);

    let key = PublicKey([1; 32]);
    let identity = FriendIdentity { key, transport: key, generation: 1, addresses: vec![], calls_us: None };
    let words = ["a", "b", "c", "d"].map(String::from);
    let friend =
        Friend { identity, words, confirmed_ms: Some(1), claimed_generation: None, kit_claims: vec![] };
    state.friends.insert(HomeName::new("alpes").unwrap(), friend);

    let two = "lend: 50g, friends: { plaine: { lend: 20g } }";
    let warnings = vault(two, "size: 120g").lending_warnings(&state);
    assert!(
        warnings[0].contains("lends 70 GiB in all") && warnings[0].contains("needs 140 GiB"),
        "{warnings:?}"
    );
    assert_eq!(vault(two, "replication: none").lending_warnings(&state), [""; 0]);
}

#[test]
fn a_spread_backup_needs_more_friends_than_it_was_cut_for() {
    let spread = |friends: &str| {
        spec(&format!("wiki: {{ image: x, backup: {{ every: 1h, spread: [{friends}] }} }}"), "")
    };
    let six = spread("a, b, c, d, e, f");
    let four = spread("a, b, c, d");

    let mut state = State::default();
    assert_eq!(four.backup_refusals(&state), [""; 0]);
    let wiki = ServiceName::new("wiki").unwrap();
    assert!(spread("a, b, c").backup_refusals(&state)[0].contains("needs 4 friends to begin with"));

    // The backup has begun with four friends, of which two give it back.
    let of_four = Some(Box::new(SpreadRecord { needed: 2, ..SpreadRecord::default() }));
    let of_four = [(HomeName::spread(), BackupRecord { spread: of_four, ..BackupRecord::default() })];
    state.backups.insert(Subject::Service(wiki.clone()), of_four.into());
    assert_eq!(spread("a, b, c").backup_refusals(&state), [""; 0]);

    // It was cut for six friends.
    let record = SpreadRecord::for_friends(None, &six.services[&wiki].backup.as_ref().unwrap().spread);
    let record = BackupRecord { spread: Some(Box::new(record)), ..BackupRecord::default() };
    state.backups.insert(Subject::Service(wiki), [(HomeName::spread(), record)].into());
    assert_eq!(spread("a, b, c, d, g").backup_refusals(&state), [""; 0]);
    assert!(
        four.backup_refusals(&state)[0]
            .contains("names 4 friends, but this backup was cut so that 4 give it back")
    );

    let shown = format!("{:?}", thermidor_yaml::difference(Some(&six), &four, &state));
    assert!(shown.contains("every 1h spread over a and b and c and d, a test restore every"), "{shown}");
}

#[test]
fn a_gateway_knows_that_only_it_leads_to_its_friend() {
    let vault = "vault: { recipe: vault, settings: { lend: 1g, addresses: [porte.example.org], passes: { alpes: [80] } }, volumes: ['vault:/srv/vault'] }";
    let declared = thermidor_model::state::Declared {
        revision: 1,
        text: String::new(),
        spec: spec(vault, "vault: { size: 3g }"),
    };

    let is_only_way = |second: &str| {
        let key = PublicKey([1; 32]);
        let alpes = HomeName::new("alpes").unwrap();
        let addresses = vec!["porte.example.org/alpes".into(), second.into()];
        let identity = FriendIdentity { key, transport: key, generation: 1, addresses, calls_us: None };
        let friend = Friend {
            identity,
            words: Default::default(),
            confirmed_ms: Some(1),
            claimed_generation: None,
            kit_claims: vec![],
        };
        State {
            declared: Some(declared.clone()),
            friends: [(alpes.clone(), friend)].into(),
            ..State::default()
        }
        .is_only_way_to(&alpes)
    };

    assert!(is_only_way("192.168.1.5:7746") && !is_only_way("alpes.example.org"));
}
