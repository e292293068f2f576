//! The settings of the recipe `yacy`, and warnings about what YaCy can't run with.

use super::diagnostics::Findings;
use super::fields::{Fields, boolean, bounded_integer, duration, report_invalid_choice, size, text};
use super::secret_reference::password;
use super::yaml_tree::{Node, Value};
use thermidor_model::spec::{CrawledSite, HomeSpec, RecipeSpec, YACY_NETWORKS, YacySpec, exact_size_text};

pub(super) const YACY_PORT: u16 = 8090;

const DEFAULT_DEPTH: u32 = 3;
const HOUR_MS: u64 = 3_600_000;
const DEFAULT_CRAWL_INTERVAL_MS: u64 = 7 * 24 * HOUR_MS;
const SITES_MAX: usize = 200;
const DEFAULT_PAGES_A_MINUTE: u32 = 60;

/// YaCy pauses its crawler while less than 4 GiB are free.
const VOLUME_MIN_BYTES: u64 = 5 << 30;
/// The memory that Java needs besides its heap.
const JAVA_OVERHEAD_MIB: u64 = 300;

pub(super) fn read(mut fields: Fields<'_>, findings: &mut Findings) -> Option<YacySpec> {
    let mut yacy = YacySpec::default();
    let problems_before = findings.problems.len();

    if let Some(node) = fields.take("network")
        && let Some(given) = text(node, &fields.path_of("network"), findings)
    {
        if !YACY_NETWORKS.contains(&given) {
            report_invalid_choice(node, &fields.path_of("network"), given, &YACY_NETWORKS, findings);
        }
        yacy.names_defaults[0] = given == yacy.network;
        yacy.network = given.to_owned();
    }
    if let Some(bytes) = fields.read_within("heap", size, 256 << 20..=256 << 30, findings) {
        let heap_mib = bytes >> 20;
        yacy.names_defaults[1] = heap_mib == yacy.heap_mib;
        yacy.heap_mib = heap_mib;
    }

    yacy.password =
        fields.take("password").and_then(|n| password(n, &fields.path_of("password"), "search", findings));
    yacy.sites = sites(fields.take_items("sites", findings), &fields.path_of("sites"), findings);

    if let Some(node) = fields.take("contribute") {
        yacy.contributes = contribution(node, &fields.path_of("contribute"), findings);
        if yacy.contributes.is_some() && yacy.network != YACY_NETWORKS[0] {
            findings
                .error(
                    node.place,
                    format!("`{}` crawls for the public network", fields.path_of("contribute")),
                )
                .help("write `network: freeworld`, or leave `contribute` out");
        }
    }

    fields.finish(&["network", "heap", "password", "sites", "contribute"], findings);
    (findings.problems.len() == problems_before).then_some(yacy)
}

fn sites(items: &[Node], path: &str, findings: &mut Findings) -> Vec<CrawledSite> {
    let mut sites: Vec<CrawledSite> = Vec::new();
    for item in items {
        let Some(site) = site(item, path, findings) else { continue };
        if sites.iter().any(|other| other.url == site.url) {
            findings.error(item.place, format!("`{path}` names {} twice", site.url)).help("once is enough");
        } else if sites.len() == SITES_MAX {
            findings
                .error(item.place, format!("`{path}` has more than {SITES_MAX} sites"))
                .help("start further crawls in YaCy's own pages");
            break;
        }
        sites.push(site);
    }
    sites
}

fn site(node: &Node, path: &str, findings: &mut Findings) -> Option<CrawledSite> {
    let mut url = Some(node);
    let mut depth = None;
    let mut every_ms = None;
    if matches!(node.value, Value::Map(_)) {
        let mut fields = Fields::of(node, node.place, path, findings)?;
        url = fields.require("url", "https://example.org/", findings);
        depth = fields.read_within("depth", bounded_integer, 0..=99, findings);
        every_ms = fields.read_within("every", duration, HOUR_MS..=366 * 24 * HOUR_MS, findings);
        fields.finish(&["url", "depth", "every"], findings);
    }

    let given = text(url?, path, findings)?;
    let Some(url) = CrawledSite::url_of(given) else {
        findings.error(url?.place, format!("`{path}`: `{given}` is not the address of a web site")).help(
            "write it as in `https://example.org/wiki/`, with an ASCII name, `%20` for a space, and no login",
        );
        return None;
    };
    Some(CrawledSite {
        url,
        depth: depth.unwrap_or(DEFAULT_DEPTH),
        interval_ms: every_ms.unwrap_or(DEFAULT_CRAWL_INTERVAL_MS),
    })
}

fn contribution(node: &Node, path: &str, findings: &mut Findings) -> Option<u32> {
    if !matches!(node.value, Value::Map(_)) {
        return boolean(node, path, findings)?.then_some(DEFAULT_PAGES_A_MINUTE);
    }

    let mut fields = Fields::of(node, node.place, path, findings)?;
    let pages = fields.require("pages_a_minute", "60", findings);
    let pages = pages.and_then(|n| bounded_integer(n, &fields.path_of("pages_a_minute"), 1..=6000, findings));
    fields.finish(&["pages_a_minute"], findings);
    pages
}

/// Records in each YaCy's settings whether its port is published under another number.
pub(super) fn record_ports(spec: &mut HomeSpec) {
    for service in spec.services.values_mut() {
        if let Some(RecipeSpec::Yacy(yacy)) = &mut service.recipe {
            yacy.follows_port =
                service.ports.iter().any(|port| port.target == YACY_PORT && port.published != YACY_PORT);
        }
    }
}

/// Reports the settings that YaCy can't run with. These are warnings, because earlier versions have accepted them.
pub(super) fn check(spec: &HomeSpec, root: &Node, findings: &mut Findings) {
    for (name, service) in &spec.services {
        let Some(RecipeSpec::Yacy(yacy)) = &service.recipe else { continue };
        let mut warn = |key: &str, text: String| {
            findings.notice(root.key_at(key).unwrap_or(root.place), format!("`{key}`: {text}"));
        };

        for volume in service.volumes.iter().take(1).map(|mount| &mount.volume) {
            if spec
                .volumes
                .get(volume)
                .is_some_and(|it| it.size_bytes < VOLUME_MIN_BYTES && !it.driver.is_folder())
            {
                let text = "YaCy does not crawl while less than 4 GiB are free; give it at least 5g";
                warn(&format!("volumes.{volume}.size"), text.into());
            }
        }

        let needed_bytes = (yacy.heap_mib + JAVA_OVERHEAD_MIB) << 20;
        if service.memory_max_bytes.is_some_and(|limit| limit < needed_bytes) {
            let text = format!(
                "YaCy will be killed while it crawls; with its heap it needs {}",
                exact_size_text(needed_bytes)
            );
            warn(&format!("services.{name}.mem_limit"), text);
        }

        if service.user.is_some() {
            let text =
                "YaCy starts only as the user of its image, who gets the volume by itself; leave it out";
            warn(&format!("services.{name}.user"), text.into());
        }

        if service.ports.iter().any(|port| port.proxy_protocol) {
            let text =
                "YaCy does not understand `proxy_protocol`, and sees its clients without it; leave it out";
            warn(&format!("services.{name}.ports"), text.into());
        }
    }
}
