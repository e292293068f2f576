//! The sites of the whole home: the web server that they bring, the ports that it needs, and their inner ports.

use super::diagnostics::{Findings, Place};
use super::traefik_labels;
use super::web_sites::{self, SiteDraft};
use super::yaml_tree::{Node, get};
use std::collections::BTreeSet;
use thermidor_model::spec::web_types::{INNER_PORT_FIRST, published_ports};
use thermidor_model::spec::{
    AppPort, HomeSpec, MountSpec, OnDegraded, PortSpec, RecipeSpec, ServiceSpec, VolumeDriver, VolumeSpec,
    WEB_DATA, WEB_HTTP, WEB_HTTPS, WebSpec, is_lan_name,
};
use thermidor_model::{ServiceName, VolumeName};

/// The name of the web server, unless home.yaml declares one.
const SERVER_NAME: &str = "web";
/// The name of the web server's volume, unless it declares one. The name is fixed, so that the certificates stay when
/// the server is renamed.
const VOLUME_NAME: &str = "web-certificates";
const VOLUME_BYTES: u64 = 64 << 20;

/// Domains that are usual in a LAN without being reserved for that.
const PRIVATE_BY_HABIT: [&str; 5] = [".corp", ".fritz.box", ".home", ".localdomain", ".test"];

/// Reads every `web:` of the file into the declaration, and adds what the web server needs.
pub(super) fn complete(spec: &mut HomeSpec, root: &Node, findings: &mut Findings) {
    let drafts = read_sites(spec, root, findings);
    propose_sites(spec, root, findings);
    let first_mail_site = crate::mail_site_checks::add(spec, &drafts, root, findings);
    let first_site = drafts.first().map(|draft| draft.place).or(first_mail_site);
    let Some((server, place)) = find_or_add_server(spec, root, first_site, findings) else { return };

    complete_server(spec, &server, root, place, findings);
    free_ports(spec, &server, root, findings);

    if let Some(RecipeSpec::Web(settings)) = spec.services.get_mut(&server).and_then(|s| s.recipe.as_mut()) {
        choose_authorities(settings, &drafts, findings);
        choose_audiences(settings, &drafts);
    }
    check_closed_names(spec, &server, &drafts, findings);
    crate::mail_site_checks::check_authority(spec, root, findings);

    spec.keep_inner_ports(None);
    if spec.sites().any(|(_, site)| site.inner_port == 0) {
        findings
            .error(
                place,
                format!("the sites need free ports from {INNER_PORT_FIRST} up, and too few are left"),
            )
            .help("publish fewer of those ports");
    }
}

fn section(service: &ServiceSpec) -> &'static str {
    if service.app.is_some() { "apps" } else { "services" }
}

/// Returns whether the home signs the site's name, and whether the site answers the internet.
fn audience(draft: &SiteDraft) -> (bool, bool) {
    let is_public = !draft.is_signed_at_home && !is_lan_name(&draft.name) && draft.name.contains('.');
    (draft.is_signed_at_home, draft.internet.unwrap_or(is_public))
}

/// Proposes `web:` for apps that expect a Traefik, unless the home runs one.
fn propose_sites(spec: &HomeSpec, root: &Node, findings: &mut Findings) {
    if spec.services.values().flat_map(|service| &service.app).any(|app| traefik_labels::runs_traefik(app)) {
        return;
    }

    for (name, service) in spec.services.iter().filter(|(_, service)| service.web.is_empty()) {
        if let Some(advice) =
            service.app.as_deref().and_then(|app| traefik_labels::advice(name.as_str(), app))
        {
            let place = root.key_at(&format!("apps.{name}")).unwrap_or(root.place);
            findings.notice(place, format!("{name}: no Traefik reads its labels: {advice}"));
        }
    }
}

fn read_sites(spec: &mut HomeSpec, root: &Node, findings: &mut Findings) -> Vec<SiteDraft> {
    let mut accepted: Vec<SiteDraft> = Vec::new();
    for (name, service) in &mut spec.services {
        let entry = get(root, section(service)).and_then(|entries| get(entries, name.as_str()));
        let Some(node) = entry.and_then(|entry| get(entry, "web")) else { continue };
        let path = format!("{}.{name}.web", section(service));
        let drafts = web_sites::read(node, &path, findings);
        // An app without parts has an error in its Compose file already.
        if service.app.as_ref().is_some_and(|app| app.parts.is_empty()) {
            continue;
        }

        for draft in drafts {
            let has_no_pages = matches!(
                service.recipe,
                Some(RecipeSpec::Mail(_) | RecipeSpec::Vault(_) | RecipeSpec::Web(_) | RecipeSpec::Jobs)
            );
            if has_no_pages {
                findings
                    .error(draft.place, format!("`{path}`: this recipe has no pages to show"))
                    .help("write `web:` at the service or app that has them");
            } else if let Some(first) = accepted
                .iter()
                .find(|first| first.name == draft.name && first.path.eq_ignore_ascii_case(&draft.path))
            {
                findings
                    .error(draft.place, format!("the site {}{} is given twice", draft.name, draft.path))
                    .also(first.place, "also here")
                    .help("give one of them another name, or a `path:` of its own");
            } else if let Some(first) =
                accepted.iter().find(|first| first.name == draft.name && audience(first) != audience(&draft))
            {
                findings
                    .error(
                        draft.place,
                        format!("the paths of {} differ in `authority` or `internet`", draft.name),
                    )
                    .also(first.place, "also here")
                    .help("these keys apply to the whole name: write the same at each of its paths");
            } else if let Some(site) = draft.resolve(service, &path, findings) {
                service.web.push(site);
                accepted.push(draft);
            } else if let Some(advice) =
                service.app.as_deref().and_then(|app| traefik_labels::advice(name.as_str(), app))
                && let Some(help) = findings.problems.last_mut().and_then(|problem| problem.help.as_mut())
            {
                help.extend(["; to follow its Traefik labels, ", &advice]);
            }
        }
    }
    accepted
}

/// Returns the declared web server, or adds one if there is a site. Also returns the position for errors about it.
fn find_or_add_server(
    spec: &mut HomeSpec,
    root: &Node,
    first_site: Option<Place>,
    findings: &mut Findings,
) -> Option<(ServiceName, Place)> {
    let is_server = |service: &ServiceSpec| matches!(service.recipe, Some(RecipeSpec::Web(_)));
    let place_of = |name: &ServiceName| root.key_at(&format!("services.{name}")).unwrap_or(root.place);
    let declared: Vec<ServiceName> = spec
        .services
        .iter()
        .filter(|(_, service)| is_server(service))
        .map(|(name, _)| name.clone())
        .collect();

    match declared.as_slice() {
        [only] => Some((only.clone(), place_of(only))),
        [first, second, ..] => {
            findings
                .error(place_of(second), format!("{first} and {second} both have `recipe: web`"))
                .also(place_of(first), "first here")
                .help("one web server shows all sites: keep one of them");
            None
        }
        [] => {
            let place = first_site?;
            let name = ServiceName::new(SERVER_NAME).ok()?;
            if spec.services.contains_key(&name) {
                findings
                    .error(
                        place,
                        format!("the web server would be called `{SERVER_NAME}`, but that name is taken"),
                    )
                    .help("give it another one: write `https: { recipe: web }` under `services:`");
                return None;
            }
            // The new service is what `{ recipe: web }` would give.
            let recipe = Some(RecipeSpec::Web(WebSpec::default()));
            spec.services.insert(name.clone(), ServiceSpec { recipe, ..ServiceSpec::bare() });
            Some((name, place))
        }
    }
}

/// Gives the web server the ports and the volume that it does not declare.
fn complete_server(
    spec: &mut HomeSpec,
    name: &ServiceName,
    root: &Node,
    place: Place,
    findings: &mut Findings,
) {
    let (Some(server), Ok(volume)) = (spec.services.get_mut(name), VolumeName::new(VOLUME_NAME)) else {
        return;
    };
    let at = |key: &str| root.key_at(&format!("services.{name}.{key}"));
    for (key, place) in ["image", "build", "user"].into_iter().filter_map(|key| Some((key, at(key)?))) {
        findings
            .error(place, format!("`services.{name}.{key}` is refused: the recipe has its own"))
            .help("leave it out");
    }

    if server.ports.is_empty() {
        let same = |port| PortSpec { published: port, target: port, proxy_protocol: false };
        server.ports = vec![same(WEB_HTTP), same(WEB_HTTPS)];
    }
    let is_known = |port: &PortSpec| [WEB_HTTP, WEB_HTTPS].contains(&port.target) && !port.proxy_protocol;
    if !server.ports.iter().all(is_known) || !server.ports.iter().any(|port| port.target == WEB_HTTPS) {
        findings
            .error(
                at("ports").unwrap_or(place),
                format!(
                    "`services.{name}.ports` must lead to 443 and may lead to 80, without a PROXY header"
                ),
            )
            .help("write them as in `[ \"8080:80\", \"8443:443\" ]`");
    }

    if !server.volumes.is_empty() {
        return;
    }
    if spec.volumes.contains_key(&volume) {
        findings
            .error(place, format!("the web server would bring a volume `{VOLUME_NAME}`, but one is declared"))
            .help(format!(
                "name its volume: `{name}: {{ recipe: web, volumes: [ {VOLUME_NAME} ] }}` under `services:`"
            ));
        return;
    }

    let path = WEB_DATA.to_string();
    server.volumes.push(MountSpec {
        volume: volume.clone(),
        path,
        read_only: false,
        subpath: None,
        is_unnamed: false,
    });
    let replicas = VolumeSpec::default_replicas(&VolumeDriver::Replicated, spec.radiators.len());
    let volume_spec = VolumeSpec {
        size_bytes: VOLUME_BYTES,
        replicas,
        durability: VolumeSpec::default_durability(&VolumeDriver::Replicated, replicas),
        is_replicas_given: false,
        is_durability_given: false,
        on_degraded: OnDegraded::Continue,
        driver: VolumeDriver::Replicated,
    };
    spec.volumes.insert(volume, volume_spec);
}

/// Unpublishes the web server's ports from services that have a site on them, and refuses them to all others.
fn free_ports(spec: &mut HomeSpec, server: &ServiceName, root: &Node, findings: &mut Findings) {
    let needed = spec.services.get(server).map(|server| server.ports.clone()).unwrap_or_default();
    let is_needed = |port: AppPort| {
        needed.iter().any(|own| own.published == port.published && (!port.udp || own.target == WEB_HTTPS))
    };

    for (name, service) in spec.services.iter_mut().filter(|(name, _)| *name != server) {
        let path = format!("{}.{name}", section(service));
        let place = root.key_at(&path).unwrap_or(root.place);
        let mut refused = BTreeSet::new();
        for (part, port) in published_ports(service).into_iter().filter(|(_, port)| is_needed(*port)) {
            let number = port.published;
            match service.web.iter().find(|site| site.part == part && site.port == port.target) {
                Some(site) => {
                    let text =
                        format!("{name} does not publish port {number}: it is reached as {}", site.name);
                    findings.notice(place, text);
                }
                None => {
                    refused.insert((number, port.target));
                }
            }
            unpublish(service, port);
        }

        for (number, target) in refused {
            let other = number.checked_add(8000).unwrap_or(8000);
            let help = match service.app {
                Some(_) => {
                    format!("write `ports: {{ {number}: none }}` at the app, or `{{ {number}: {other} }}`")
                }
                None => format!("publish it at another one, as in `\"{other}:{target}\"`"),
            };
            findings
                .error(place, format!("`{path}` publishes port {number}, which the web server needs"))
                .help(help);
        }
    }
}

fn unpublish(service: &mut ServiceSpec, port: AppPort) {
    service.ports.retain(|other| port.udp || other.published != port.published);
    for part in service.app.iter_mut().flat_map(|app| app.parts.values_mut()) {
        if part.ports.contains(&port) && !port.udp && !part.inner_ports.contains(&port.target) {
            part.inner_ports.push(port.target);
        }
        part.ports.retain(|other| *other != port);
    }
}

/// Records the names that the home signs, and warns of names that Let's Encrypt will not sign.
fn choose_authorities(settings: &mut WebSpec, drafts: &[SiteDraft], findings: &mut Findings) {
    for SiteDraft { name, place, is_signed_at_home, .. } in drafts.iter().filter(|d| !is_lan_name(&d.name)) {
        if *is_signed_at_home || !name.contains('.') {
            settings.home_names.insert(name.clone());
        } else if settings.acme.is_none() && PRIVATE_BY_HABIT.iter().any(|domain| name.ends_with(domain)) {
            let line = format!("`web: {{ name: {name}, authority: home }}`");
            findings.notice(*place, format!("Let's Encrypt will not sign {name}: write {line}"));
        }
    }
}

/// Records the names whose `internet:` differs from the default for their authority.
fn choose_audiences(settings: &mut WebSpec, drafts: &[SiteDraft]) {
    for SiteDraft { name, internet, .. } in drafts {
        let exceptions = match (*internet, settings.is_signed_at_home(name)) {
            (Some(true), true) => &mut settings.open_names,
            (Some(false), false) => &mut settings.closed_names,
            _ => continue,
        };
        exceptions.insert(name.clone());
    }
}

/// A public name that answers only the LAN needs a provider, for its record and for the DNS challenge.
fn check_closed_names(spec: &HomeSpec, server: &ServiceName, drafts: &[SiteDraft], findings: &mut Findings) {
    let Some((.., settings)) = spec.web_server() else { return };
    for SiteDraft { name, place, .. } in drafts.iter().filter(|it| settings.closed_names.contains(&it.name)) {
        if spec.is_name_of_mail(name) {
            findings
                .error(
                    *place,
                    format!("{name} can't have `internet: false`: mail needs that name in the internet"),
                )
                .help("give this site another name");
        } else if spec.dns_of_site(name).is_none() {
            findings
                .error(*place, format!("{name} answers only the LAN, so its certificate needs a DNS provider"))
                .help(format!(
                    "write `{server}: {{ recipe: web, settings: {{ dns: {{ provider: cloudflare, token: secret:web/dns }} }} }}` \
                     under `services:`, or let the home sign the name with `authority: home`"
                ));
        }
    }
}
