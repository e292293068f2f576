//! Translates the labels of Traefik 2 and 3 into a line of `web:`. It is only proposed, because a middleware that it
//! lacks may be the app's only login.

use super::web_sites::{host_name, site_path, tcp_ports_of_part};
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::spec::{AppSpec, PartSpec};

/// Most names, and most paths, that are taken from one rule.
const MATCHES_MAX: usize = 16;

pub(super) fn runs_traefik(app: &AppSpec) -> bool {
    let images = app.parts.values().filter_map(|part| part.image.as_deref()?.rsplit('/').next());
    images.filter_map(|image| image.split([':', '@']).next()).any(|name| name == "traefik")
}

/// What to write in home.yaml, and what that leaves out. `None`: the app has no labels for HTTP.
pub(super) fn advice(name: &str, app: &AppSpec) -> Option<String> {
    let mut translation = Translation::default();
    // The last part with a site wins. A job or a further instance may only have inherited the server's labels.
    let is_heir = |part: &str, spec: &PartSpec| {
        let first = part.rsplit_once('-').and_then(|(first, _)| app.parts.get(first));
        app.is_job(part) || first.is_some_and(|first| first.options.labels == spec.options.labels)
    };
    let mut parts = Vec::from_iter(&app.parts);
    parts.sort_by_key(|(part, spec)| !is_heir(part, spec));
    for (part, spec) in parts {
        translation.add_part(name, part, spec);
    }
    let line = match &Vec::from_iter(translation.sites.into_values())[..] {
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
        let labels = part.options.labels.iter();
        Self(
            labels
                .filter_map(|(key, value)| {
                    Some((key.to_lowercase().strip_prefix("traefik.")?.to_owned(), value.trim()))
                })
                .collect(),
        )
    }

    /// `kind` is `routers`, `services` or `middlewares`.
    fn names(&self, kind: &str) -> BTreeSet<&str> {
        let start = format!("http.{kind}.");
        self.0.keys().filter_map(|key| key.strip_prefix(&start)?.split('.').next()).collect()
    }

    fn get(&self, kind: &str, name: &str, key: &str) -> Option<&'a str> {
        self.0.get(&format!("http.{kind}.{}.{key}", name.trim_end_matches("@docker").to_lowercase())).copied()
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
        match labels.0.get("enable").copied() {
            Some("false") => return,
            // Traefik creates a router then.
            enable
                if routers.is_empty()
                    && (!labels.names("services").is_empty()
                        || (enable.is_some() && labels.0.len() == 1)) =>
            {
                routers.insert(name);
            }
            _ => {}
        }
        for router in routers {
            let (mut stripped, mut redirects) = (Vec::new(), false);
            for middleware in labels.get("routers", router, "middlewares").into_iter().flat_map(listed) {
                if let Some(prefixes) = labels.get("middlewares", middleware, "stripprefix.prefixes") {
                    stripped.extend(listed(prefixes).filter_map(site_path));
                } else if labels.get("middlewares", middleware, "redirectscheme.scheme").is_some() {
                    redirects = true;
                } else {
                    self.left_out.insert(format!("the middleware {middleware}"));
                }
            }
            let mut rule = RouterRule::read(labels.get("routers", router, "rule").unwrap_or_default());
            if rule.has_more {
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

fn listed(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(|item| item.trim().trim_matches(['`', '"'])).filter(|item| !item.is_empty())
}

/// A rule, taken to mean any of its hosts with any of its paths.
#[derive(Default)]
struct RouterRule<'a> {
    hosts: Vec<String>,
    /// Never empty.
    paths: Vec<&'a str>,
    /// Whether it says something else too.
    has_more: bool,
}

impl<'a> RouterRule<'a> {
    fn read(text: &'a str) -> Self {
        let mut rule = Self::default();
        for (before, arguments) in text.split(')').filter_map(|call| call.rsplit_once('(')) {
            let matcher = before.trim_matches(['(', ' ', '\n', '&', '|']);
            for argument in listed(arguments) {
                match (matcher, host_name(argument), site_path(argument)) {
                    ("Host", Some(host), _) if rule.hosts.len() < MATCHES_MAX => rule.hosts.push(host),
                    ("Path" | "PathPrefix", _, Some(path)) if rule.paths.len() < MATCHES_MAX => {
                        rule.paths.push(path)
                    }
                    _ => rule.has_more = true,
                }
            }
        }
        // Which path goes with which host is not worked out.
        rule.has_more |= rule.hosts.len() > 1 && !rule.paths.is_empty();
        if rule.paths.is_empty() {
            rule.paths.push("");
        }
        rule
    }
}
