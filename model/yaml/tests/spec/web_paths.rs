//! Sites with paths, and the line of `web:` that Traefik's labels lead to.

use super::apps::{app, read};
use thermidor_model::spec::HomeSpec;
use thermidor_yaml::SpecErrors;

const LABELLED: &str = "\
services:
  pages:
    image: pages
    expose: [ 3000, 9000 ]
    labels:
      - traefik.http.routers.plain.rule=Host(`wiki.lan`)
      - traefik.http.routers.plain.middlewares=to-https
      - traefik.http.middlewares.to-https.redirectscheme.scheme=https
      - traefik.http.routers.secure.rule=Host(`wiki.lan`) && !PathPrefix(`/admin`)
      - traefik.http.routers.secure.middlewares=login@file
  stream:
    image: stream
    labels:
      traefik.http.routers.Stream.rule: (Host(`wiki.lan`) && PathPrefix(`/api/`))
      traefik.http.routers.Stream.middlewares: cut@docker
      traefik.http.middlewares.cut.stripPrefix.prefixes: /api
      traefik.http.services.stream.loadBalancer.server.port: 4000
  hidden: { image: hidden, labels: [ traefik.enable=false, 'traefik.http.routers.a.rule=Host(`a.lan`)' ] }
";

const PROPOSED: &str = "[ { name: wiki.lan, part: pages, port: 3000 }, { name: wiki.lan, path: /api, strip_path: true, part: stream, port: 4000 } ]";

fn with_web(web: &str) -> Result<HomeSpec, SpecErrors> {
    read(&format!("apps: {{ wiki: {{ compose: ./wiki, web: {web} }} }}"), &[("wiki/compose.yaml", LABELLED)])
        .map(|(spec, _)| spec)
}

#[test]
fn labels_lead_to_a_line_that_is_accepted_and_to_what_it_leaves_out() {
    let (_, messages) = app(LABELLED);
    let left_out = "That leaves out some of the rule of the router secure, the middleware login@file,";
    assert!(messages.contains(&format!("`web: {PROPOSED}`. {left_out}")), "{messages}");
    assert!(with_web("wiki.lan").unwrap_err().to_string().contains(PROPOSED));

    let sites = &with_web(PROPOSED).unwrap().services["wiki"].web;
    assert_eq!((sites[1].address().as_str(), sites[1].strip_path), ("wiki.lan/api", true));
    assert_ne!(sites[0].inner_port, sites[1].inner_port);

    assert_eq!(app(&format!("{LABELLED}  proxy: {{ image: 'traefik:v3' }}\n")).1, "");
}

#[test]
fn a_path_is_plain_and_unique_and_does_not_open_the_rest_of_its_name() {
    for (keys, expected) in [
        ("path: b", "is not a path"),
        ("path: '/b/*'", "is not a path"),
        ("path: '/{env.HOME}'", "is not a path"),
        ("path: /b/../c", "is not a path"),
        ("path: /A/", "a.lan/A is given twice"),
        ("strip_path: true", "needs a `path`"),
        ("path: /b, internet: true", "differ in `authority` or `internet`"),
    ] {
        let errors = with_web(&format!(
            "[ {{ name: a.lan, port: 3000, path: /a }}, {{ name: a.lan, port: 9000, {keys} }} ]"
        ))
        .unwrap_err();
        assert!(errors.to_string().contains(expected), "{errors}");
    }
}
