//! `page:`, the settings of the home's web page.

use super::diagnostics::Findings;
use super::fields::{Fields, boolean, bounded_integer, items, non_empty_text, temperature};
use super::web_sites::host_name;
use super::yaml_tree::{Key, Node, Value};
use std::collections::BTreeMap;
use thermidor_model::page::LABEL_MAX;
use thermidor_model::spec::web_types::published_ports;
use thermidor_model::spec::{HomeSpec, PageSpec, nearest};

/// Whether the home needs the port itself, for its members or, from 7500 on, for its volumes.
fn is_reserved(port: u16) -> bool {
    matches!(port, 7470 | 7471 | 7500..=7599)
}

/// Reads `page:`. All other sections must be in `home` already.
pub(super) fn read(key: &Key, node: &Node, home: &HomeSpec, findings: &mut Findings) -> Option<PageSpec> {
    let mut page = PageSpec::default();
    match node.value {
        Value::Text(_) => page.is_closed = !boolean(node, "page", findings)?,
        _ => read_settings(Fields::of(node, key.place, "page", findings)?, home, &mut page, findings),
    }

    let user = home.services.iter().find(|(_, service)| {
        published_ports(service).iter().any(|(_, port)| port.published == page.port && !port.udp)
    });
    let user = user.map(|(name, _)| name.as_str()).or(is_reserved(page.port).then_some("the home itself"));
    if !page.is_closed
        && let Some(user) = user
    {
        findings
            .error(key.place, format!("the page can't have port {}, which {user} uses", page.port))
            .help("give it another one, as in `page: { port: 8472 }`");
    }
    Some(page)
}

fn read_settings(mut fields: Fields<'_>, home: &HomeSpec, page: &mut PageSpec, findings: &mut Findings) {
    if let Some(port) =
        fields.take("port").and_then(|n| bounded_integer(n, "page.port", 1..=u16::MAX, findings))
    {
        page.port = port;
    }

    for node in fields.take_items("names", findings) {
        let Some(given) = non_empty_text(node, "page.names", findings) else { continue };
        match host_name(given) {
            Some(name) => {
                page.names.insert(name);
            }
            None => {
                findings
                    .error(node.place, format!("`page.names`: `{given}` is not a host name"))
                    .help("write only the name, as in `home.lan`; the radiators' addresses always work");
            }
        }
    }

    if let Some(range_c) = fields.take("family_range").and_then(|n| family_range(n, findings)) {
        page.family_range_c = range_c;
    }
    page.titles = titles(&mut fields, home, findings);
    fields.finish(&["port", "names", "family_range", "titles"], findings);
}

fn family_range(node: &Node, findings: &mut Findings) -> Option<(f64, f64)> {
    let path = "page.family_range";
    if let [lowest, highest] = items(node, path, findings) {
        let lowest = temperature(lowest, path, 5.0..=30.0, findings);
        let highest = temperature(highest, path, 5.0..=30.0, findings);
        let range = lowest.zip(highest)?;
        if range.0 <= range.1 {
            return Some(range);
        }
    }

    findings
        .error(node.place, format!("`{path}` must be the lowest and then the highest temperature"))
        .help("write it as in `[15, 24]`");
    None
}

fn titles(fields: &mut Fields<'_>, home: &HomeSpec, findings: &mut Findings) -> BTreeMap<String, String> {
    let names =
        || home.radiators.keys().map(|it| it.as_str()).chain(home.services.keys().map(|it| it.as_str()));

    let mut titles = BTreeMap::new();
    for (key, node) in fields.take_entries("titles", findings) {
        let path = format!("page.titles.{}", key.text);
        let Some(title) = non_empty_text(node, &path, findings) else { continue };
        if title.chars().count() > LABEL_MAX || title.contains(char::is_control) {
            findings
                .error(node.place, format!("`{path}` must be one line of at most {LABEL_MAX} characters"));
        } else if names().any(|name| name == key.text) {
            titles.insert(key.text.clone(), title.to_owned());
        } else {
            let near = nearest(&key.text, names()).map(|name| format!("; did you mean `{name}`?"));
            let message = format!("`{path}` is ignored: no radiator, service or app has that name");
            findings.notice(key.place, message + &near.unwrap_or_default());
        }
    }
    titles
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(page: &str) -> Result<(Option<PageSpec>, Vec<String>), String> {
        let text = format!(
            "home: maison\nradiators: {{ salon: {{ heats: room, power: 35 }} }}\n\
             services: {{ wiki: {{ image: wiki, ports: [ \"8080:80\" ] }} }}\n{page}\n"
        );
        match crate::parse(&text, "home.yaml", &BTreeMap::new(), &crate::no_files) {
            Ok((home, notices)) => Ok((home.page, notices.into_iter().map(|it| it.message).collect())),
            Err(errors) => Err(errors.problems[0].message.clone()),
        }
    }

    #[test]
    fn the_key_alone_opens_the_page_and_false_closes_it() {
        assert_eq!(read("").unwrap().0, None);
        for open in ["page:", "page: true", "page: {}"] {
            assert_eq!(read(open).unwrap().0, Some(PageSpec::default()), "{open}");
        }
        assert!(read("page: false").unwrap().0.unwrap().is_closed);
    }

    #[test]
    fn its_settings_are_read_and_a_title_of_nothing_is_named() {
        let all = "page: { port: 8472, names: Home.lan, family_range: [17, 22.5], titles: { salon: Séjour, wikki: x } }";
        let (Some(page), notices) = read(all).unwrap() else { panic!("no page") };
        assert_eq!((page.port, page.family_range_c), (8472, (17.0, 22.5)));
        assert_eq!(
            (page.names, page.titles),
            (["home.lan".into()].into(), [("salon".into(), "Séjour".into())].into())
        );
        assert!(notices.iter().any(|it| it.ends_with("did you mean `wiki`?")), "{notices:?}");
    }

    #[test]
    fn wrong_settings_are_refused() {
        for (page, message) in [
            ("{ port: 8080 }", "which wiki uses"),
            ("{ port: 7470 }", "which the home itself uses"),
            ("{ names: 'http://home.lan' }", "is not a host name"),
            ("{ family_range: [24, 15] }", "the lowest and then the highest"),
            ("{ family_range: 20 }", "the lowest and then the highest"),
            ("{ prot: 1 }", "prot"),
        ] {
            let refused = read(&format!("page: {page}")).unwrap_err();
            assert!(refused.contains(message), "{refused}");
        }
    }
}
