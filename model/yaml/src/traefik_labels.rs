//! Translates the labels of Traefik 2 and 3 into a line of `web:`, and finds the logins and filters that a site lacks.

use super::app::caveats::FoundCaveat;
use super::compose_syntax::named_values;
use super::diagnostics::Findings;
use super::service::SpecInputs;
use super::web_sites::{host_name, site_path, tcp_ports_of_part};
use super::yaml_tree::{Node, as_text, get};
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::ServiceName;
use thermidor_model::spec::{AppSpec, Caveat, HomeSpec, PartSpec, ServiceSpec, WebSite};

/// The most names, and the most paths, that are taken from one rule.
const MATCHES_MAX: usize = 16;

/// The kinds of middleware that keep nobody out.
const HARMLESS_MIDDLEWARES: [&str; 11] = [
    "addprefix",
    "buffering",
    "compress",
    "errors",
    "headers",
    "redirectregex",
    "redirectscheme",
    "replacepath",
    "replacepathregex",
    "retry",
    "stripprefix",
];

pub(super) fn runs_traefik(app: &AppSpec) -> bool {
    app.parts.values().any(is_traefik)
}

fn is_traefik(part: &PartSpec) -> bool {
    let image = part.image.as_deref().and_then(|image| image.rsplit('/').next());
    image.and_then(|image| image.split([':', '@']).next()) == Some("traefik")
}

/// Reports the sites that reach a part without what Traefik would put in front of it.
pub(super) fn report_dropped_guards(
    spec: &mut HomeSpec,
    root: &Node,
    inputs: &SpecInputs<'_>,
    findings: &mut Findings,
) {
    for (name, service) in &mut spec.services {
        let former = inputs.destination.state.and_then(|state| state.declared_service(name));
        if service.app.is_none() {
            report_for_service(name, service, former, root, inputs, findings);
            continue;
        }

        let mut caveats = Vec::new();
        for site in &service.web {
            let guards = dropped_guards(service, site);
            if guards.is_empty() {
                continue;
            }
            let is_known = former.is_some_and(|former| {
                let mut same = former.web.iter().filter(|was| was.address() == site.address());
                same.any(|was| !dropped_guards(former, was).is_empty())
            });
            caveats.push(FoundCaveat {
                caveat: Caveat::NoMiddlewares,
                place: root.key_at(&format!("apps.{name}.web")).unwrap_or(root.place),
                text: missing_guards_message(site, &guards),
                remedy: "run Traefik as an app in front of it, in place of `web:`".to_owned(),
                is_known,
            });
        }

        let Some(app) = service.app.as_deref_mut() else { continue };
        for caveat in caveats {
            caveat.report(name, app, inputs, findings);
        }
    }
}

/// The home stores no labels of an entry of `services:`, so only a site that is new to it is refused.
fn report_for_service(
    name: &ServiceName,
    service: &ServiceSpec,
    former: Option<&ServiceSpec>,
    root: &Node,
    inputs: &SpecInputs<'_>,
    findings: &mut Findings,
) {
    let entry = get(root, "services").and_then(|entries| get(entries, name.as_str()));
    let Some(node) = entry.and_then(|entry| get(entry, "labels")) else { return };
    // Such labels are ignored, so their form is no error.
    let given = named_values(node, "labels", &mut Findings::default());
    let labels = given.iter().filter_map(|(key, value)| Some((key.text.clone(), as_text(value)?.to_owned())));
    let guards = TraefikLabels::among(&labels.collect()).guards();
    if guards.is_empty() {
        return;
    }

    let help = "run it as an app behind Traefik; or, if it has a login of its own, remove these labels";
    for site in &service.web {
        let text = format!("{name}: {}", missing_guards_message(site, &guards));
        let is_known =
            former.is_some_and(|former| former.web.iter().any(|was| was.address() == site.address()));
        if is_known || inputs.destination.state.is_none() {
            findings.notice(node.place, format!("{text}; {help}"));
        } else {
            findings.error(node.place, text).help(help);
        }
    }
}

fn missing_guards_message(site: &WebSite, guards: &BTreeSet<String>) -> String {
    let guards = Vec::from_iter(guards.iter().map(String::as_str)).join(", ");
    format!(
        "the site {} lacks {guards} of its Traefik labels, which may be the app's only login",
        site.address()
    )
}

/// Returns the guards that a site lacks. They may come from the labels of any part that shares the site's network.
fn dropped_guards(service: &ServiceSpec, site: &WebSite) -> BTreeSet<String> {
    let Some((app, target)) = service.app.as_deref().zip(site.part.as_ref()) else { return BTreeSet::new() };
    let owner = app.network_owner(target);
    let parts = app.parts.iter().filter(|(name, part)| app.network_owner(name) == owner && !is_traefik(part));
    parts.flat_map(|(_, part)| TraefikLabels::of(part).guards()).collect()
}

/// Says what to write in home.yaml, and what that leaves out. Returns `None` if the app has no labels for HTTP.
pub(super) fn advice(name: &str, app: &AppSpec) -> Option<String> {
    let mut translation = Translation::default();
    // The last part with a site wins. A job or a further instance may only have inherited the server's labels.
    let inherits_labels = |part: &str, spec: &PartSpec| {
        let first = part.rsplit_once('-').and_then(|(first, _)| app.parts.get(first));
        app.is_job(part) || first.is_some_and(|first| first.options.labels == spec.options.labels)
    };
    let mut parts: Vec<_> = app.parts.iter().collect();
    parts.sort_by_key(|(part, spec)| !inherits_labels(part, spec));
    for (part, spec) in parts {
        translation.add_part(name, part, spec);
    }

    let sites: Vec<_> = translation.sites.into_values().collect();
    let line = match sites.as_slice() {
        [] => return None,
        [only] => only.clone(),
        several => format!("[ {} ]", several.join(", ")),
    };

    let mut advice = format!("write `web: {line}`");
    if !translation.left_out.is_empty() {
        let left_out = Vec::from_iter(translation.left_out).join(", ");
        advice.extend([". That leaves out ", &left_out, ", so make sure that the app has its own login"]);
    }
    Some(advice)
}

/// The sites that an app's labels describe, and what `web:` can't express of them.
#[derive(Default)]
struct Translation {
    /// The mapping of each site, by its name and path.
    sites: BTreeMap<String, String>,
    left_out: BTreeSet<String>,
}

/// A part's labels that begin with `traefik.`, by the rest in lower case.
struct TraefikLabels<'a>(BTreeMap<String, &'a str>);

impl<'a> TraefikLabels<'a> {
    fn of(part: &'a PartSpec) -> Self {
        Self::among(&part.options.labels)
    }

    fn among(labels: &'a BTreeMap<String, String>) -> Self {
        Self(
            labels
                .iter()
                .filter_map(|(key, value)| {
                    Some((key.to_lowercase().strip_prefix("traefik.")?.to_owned(), value.trim()))
                })
                .collect(),
        )
    }

    /// Returns the names of the objects of one `kind`: `routers`, `services` or `middlewares`.
    fn names(&self, kind: &str) -> BTreeSet<&str> {
        let start = format!("http.{kind}.");
        self.0.keys().filter_map(|key| key.strip_prefix(&start)?.split('.').next()).collect()
    }

    fn get(&self, kind: &str, name: &str, key: &str) -> Option<&'a str> {
        self.0.get(&format!("http.{kind}.{}.{key}", name.trim_end_matches("@docker").to_lowercase())).copied()
    }

    /// The middlewares and rules that may keep a client out. A middleware that is defined elsewhere counts as one.
    fn guards(&self) -> BTreeSet<String> {
        let mut guards = BTreeSet::new();
        if self.0.get("enable").copied() == Some("false") {
            return guards;
        }

        let is_harmless = |middleware: &str| {
            let start =
                format!("http.middlewares.{}.", middleware.trim_end_matches("@docker").to_lowercase());
            let mut kinds = self.0.keys().filter_map(|key| key.strip_prefix(&start)?.split('.').next());
            kinds.any(|kind| HARMLESS_MIDDLEWARES.contains(&kind))
        };

        for router in self.names("routers") {
            let middlewares = self.get("routers", router, "middlewares").into_iter().flat_map(list_items);
            guards.extend(middlewares.filter(|it| !is_harmless(it)).map(|it| format!("the middleware {it}")));

            let rule = self.get("routers", router, "rule").unwrap_or_default();
            if ["!", "ClientIP", "Header", "Method"].iter().any(|filter| rule.contains(*filter)) {
                guards.insert(format!("the filter of the router {router}"));
            }
        }
        guards
    }

    /// The keys of a site that say where a router leads. Without a label Traefik takes the lowest port.
    fn target(&self, router: &str, part: &PartSpec) -> String {
        let service = self.get("routers", router, "service").or(self.names("services").first().copied());
        let server = |key: &str| self.get("services", service?, &format!("loadbalancer.server.{key}"));
        let known = tcp_ports_of_part(part);
        let port = server("port").and_then(|port| port.parse::<u16>().ok()).or(known.min());
        let tls = if server("scheme") == Some("https") { ", tls: true" } else { "" };
        format!("port: {}{tls}", port.map_or_else(|| "PORT".to_owned(), |port| port.to_string()))
    }
}

impl Translation {
    fn add_part(&mut self, app: &str, name: &str, part: &PartSpec) {
        let labels = TraefikLabels::of(part);
        let mut routers = labels.names("routers");
        let enable = labels.0.get("enable").copied();
        if enable == Some("false") {
            return;
        }

        // Traefik creates a router for a part that has a service, or that has only the label `enable`.
        let has_only_enable = enable.is_some() && labels.0.len() == 1;
        if routers.is_empty() && (!labels.names("services").is_empty() || has_only_enable) {
            routers.insert(name);
        }

        for router in routers {
            // Of the middlewares, `web:` can express only stripped prefixes and the redirect to HTTPS.
            let mut stripped = Vec::new();
            let mut redirects = false;
            for middleware in labels.get("routers", router, "middlewares").into_iter().flat_map(list_items) {
                if let Some(prefixes) = labels.get("middlewares", middleware, "stripprefix.prefixes") {
                    stripped.extend(list_items(prefixes).filter_map(site_path));
                } else if labels.get("middlewares", middleware, "redirectscheme.scheme").is_some() {
                    redirects = true;
                } else {
                    self.left_out.insert(format!("the middleware {middleware}"));
                }
            }

            let mut rule = RouterRule::read(labels.get("routers", router, "rule").unwrap_or_default());
            if rule.has_other_conditions {
                self.left_out.insert(format!("some of the rule of the router {router}"));
            }
            if rule.hosts.is_empty() {
                rule.hosts.push(format!("{app}.lan"));
            }

            let target = labels.target(router, part);
            for (host, path) in
                rule.hosts.iter().flat_map(|host| rule.paths.iter().map(move |path| (host, *path)))
            {
                let keys = match path {
                    "" => String::new(),
                    _ if stripped.contains(&path) => format!("path: {path}, strip_path: true, "),
                    _ => format!("path: {path}, "),
                };
                let address = format!("{host}{path}");
                if !redirects || !self.sites.contains_key(&address) {
                    self.sites.insert(address, format!("{{ name: {host}, {keys}part: {name}, {target} }}"));
                }
            }
        }
    }
}

fn list_items(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(|item| item.trim().trim_matches(['`', '"'])).filter(|item| !item.is_empty())
}

/// A rule, taken to mean any of its hosts with any of its paths.
#[derive(Default)]
struct RouterRule<'a> {
    hosts: Vec<String>,
    /// The paths, of which there is at least one. An empty path stands for the whole host.
    paths: Vec<&'a str>,
    /// Whether the rule has conditions that `hosts` and `paths` don't express.
    has_other_conditions: bool,
}

impl<'a> RouterRule<'a> {
    fn read(text: &'a str) -> Self {
        let mut rule = Self::default();
        for (before, arguments) in text.split(')').filter_map(|call| call.rsplit_once('(')) {
            let matcher = before.trim_matches(['(', ' ', '\n', '&', '|']);
            for argument in list_items(arguments) {
                match (matcher, host_name(argument), site_path(argument)) {
                    ("Host", Some(host), _) if rule.hosts.len() < MATCHES_MAX => rule.hosts.push(host),
                    ("Path" | "PathPrefix", _, Some(path)) if rule.paths.len() < MATCHES_MAX => {
                        rule.paths.push(path)
                    }
                    _ => rule.has_other_conditions = true,
                }
            }
        }

        // Which path goes with which host is not worked out.
        rule.has_other_conditions |= rule.hosts.len() > 1 && !rule.paths.is_empty();
        if rule.paths.is_empty() {
            rule.paths.push("");
        }
        rule
    }
}
