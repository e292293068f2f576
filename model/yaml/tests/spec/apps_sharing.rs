//! Apps that share networks and folders.

use super::apps::{read, service};
use thermidor_model::spec::{HomeSpec, MountSource, PartNetwork};
use thermidor_model::testing::{declare, done, joined};
use thermidor_yaml::difference;

const MEDIA: &str = r#"media: { folder: "./media" }"#;

/// Reads the apps `one` and `two` with the entries `more`, and returns all notices or errors.
fn pair(one: &str, two: &str, more: &str) -> Result<(HomeSpec, String), String> {
    let files = [("one/compose.yaml", one), ("two/compose.yaml", two)];
    let (spec, notices) =
        read(&format!("apps: {{ one: ./one, two: ./two, {more} }}"), &files).map_err(|e| e.to_string())?;
    Ok((spec, notices.iter().map(|notice| notice.message.as_str()).collect()))
}

fn with_media(more: &str) -> Result<(HomeSpec, String), String> {
    pair(
        &service("volumes: [ '../media:/data' ]"),
        &service("volumes: [ '/srv/home/media/films:/films:ro' ]"),
        more,
    )
}

#[test]
fn a_network_is_shared_if_it_has_one_name_and_is_external_somewhere() {
    let on = |network: &str| format!("{}networks: {{ net: {{ {network} }} }}", service("networks: [ net ]"));
    for (one, two, shared) in [
        (on("external: true"), on("external: true"), Some("net")),
        (on("name: back"), on("external: true, name: back"), Some("back")),
        (on(""), on("external: { name: one_net }"), Some("one_net")),
        (service(""), on("external: true, name: one_default"), Some("one_default")),
        (on("name: back"), on("name: back"), None),
        (on(""), on("external: true"), None),
    ] {
        let (spec, _) = pair(&one, &two, "").unwrap();
        let shown = difference(None, &spec, &joined(1)).to_string();
        let line = shared.map(|name| format!("+ together: one, two  (they share the network {name}, so they run, move and fail over together)"));
        assert_eq!(shown.lines().find(|line| line.contains("together")), line.as_deref(), "{one}\n{two}");
        assert!(difference(Some(&spec), &spec, &joined(1)).is_empty());
    }
}

#[test]
fn an_app_gets_the_settings_of_the_network_and_traefik_is_told_of_it() {
    let one = "services: { a: { image: 'traefik:v3', networks: { net: { ipv4_address: 172.30.0.2 } } } }\n\
        networks: { net: { name: proxy, ipam: { config: [ { subnet: 172.30.0.0/24 } ] } } }";
    let two = service("networks: [ default, proxy ], labels: [ traefik.enable=true ]")
        + "networks: { proxy: { external: true } }";
    let (spec, _) = pair(one, &two, "").unwrap();

    let shared_app = |name: &str| spec.on_shared_networks(spec.services[name].app.as_ref().unwrap());
    let one = shared_app("one");
    let two = shared_app("two");
    assert_eq!(one.networks["net"], two.networks["proxy"]);
    assert_eq!(two.networks["proxy"].subnets[0].ip_range.as_deref(), Some("172.30.0.128/25"));
    assert_eq!(two.parts["a"].options.labels["traefik.docker.network"], "proxy");
    let PartNetwork::Joined(networks) = &two.parts["a"].network else { panic!("{two:?}") };
    assert_eq!(Vec::from_iter(&networks["proxy"].names), ["a", "two-a-1"]);
}

#[test]
fn mounts_in_a_declared_folder_are_shared() {
    let (spec, messages) = with_media(MEDIA).unwrap();
    assert_eq!((messages.as_str(), spec.groups()[0].len()), ("", 3));
    let two = spec.services["two"].app.as_ref().unwrap();
    assert_eq!(
        two.parts["a"].mounts[0].source,
        MountSource::Shared { folder: "media".parse().unwrap(), at: "folder/films".into() }
    );
    assert!(two.contents.is_empty());
}

#[test]
fn no_files_go_out_of_sight_without_consent() {
    let mut state = joined(1);
    let command = declare(&state, with_media(MEDIA).unwrap().0);
    done(&mut state, command);

    let changes = difference(state.spec(), &with_media("films: { folder: ./media }").unwrap().0, &state);
    let expected = "they stay in the shared folder's volume";
    assert!(changes.changes.iter().any(|it| it.loses && it.consequence.contains(expected)), "{changes}");
}

#[test]
fn a_wrong_folder_is_refused_with_the_reason() {
    for (entry, expected) in [
        ("media: { folder: ./media/films }", "would have its own copy of the shared folder media"),
        ("media: { folder: ./media }, tv: { folder: media/tv }", "overlaps the shared folder media"),
        ("media: { folder: ./media, compose: ./one }", "can't have `compose:`"),
        ("media: { folder: /dev }", "belongs to the radiator's system"),
        ("media: { folder: [ a ] }", "`apps.media.folder`"),
        ("media: { folder: }", "`apps.media.folder`"),
        (
            "media: { folder: ./media, backup: { every: 24h, to: [ alpes ], while: paused } }",
            "backed up while its apps run",
        ),
    ] {
        let messages = with_media(entry).unwrap_err();
        assert!(messages.contains(expected), "{entry}: {messages}");
    }
}

#[test]
fn networks_of_one_name_are_joined_by_the_line_that_is_proposed() {
    let compose = service("") + "networks: { default: { name: back } }";
    let (apart, messages) = pair(&compose, &compose, "").unwrap();
    assert!(apart.groups().is_empty() && messages.contains("`share_networks: [ back ]`"), "{messages}");

    let with = |name: &str| {
        pair(&compose, &compose, &format!("three: {{ compose: ./one, share_networks: [ {name} ] }}"))
    };
    assert_eq!(with("back").unwrap().0.groups().len(), 1);
    assert!(with("front").unwrap_err().contains("network named `front`"));
}

#[test]
fn an_external_network_that_no_app_defines_gets_a_warning_for_each_app() {
    let on = |keys: &str| service("") + &format!("networks: {{ default: {{ name: vpn, {keys} }} }}");
    let external = on("external: true");
    for (other, times) in [(service(""), 1), (external.clone(), 2), (on("driver: bridge"), 0)] {
        let (_, messages) = pair(&external, &other, "").unwrap();
        assert_eq!(messages.matches("bypass the VPN").count(), times, "{messages}");
    }
}
