//! Changes of `recipe:` and `settings:`, each setting by itself.

use super::value_text::secret;
use super::{Difference, RESTARTS, mail, value_text};
use std::collections::BTreeSet;
use thermidor_model::ServiceName;
use thermidor_model::spec::units::rounded_duration;
use thermidor_model::spec::{CrawledSite, RecipeSpec, VaultSpec, WebSpec, YacySpec, exact_size_text};

pub(super) fn compare_settings(
    service: &ServiceName,
    was: Option<&RecipeSpec>,
    now: Option<&RecipeSpec>,
    out: &mut Difference,
) {
    let path = format!("services.{service}.settings");
    match (was, now) {
        (Some(RecipeSpec::Mail(was)), Some(RecipeSpec::Mail(now))) => mail::compare(&path, was, now, out),
        (Some(RecipeSpec::Vault(was)), Some(RecipeSpec::Vault(now))) => compare_vault(&path, was, now, out),
        (Some(RecipeSpec::Yacy(was)), Some(RecipeSpec::Yacy(now))) => compare_yacy(&path, was, now, out),
        (Some(RecipeSpec::Web(was)), Some(RecipeSpec::Web(now))) => compare_web(&path, was, now, out),
        (was, now) => out.compare_field(
            format!("services.{service}.recipe"),
            recipe_name(was),
            recipe_name(now),
            RESTARTS,
        ),
    }
}

fn recipe_name(recipe: Option<&RecipeSpec>) -> String {
    match recipe {
        None => "",
        Some(RecipeSpec::Mail(_)) => "mail",
        Some(RecipeSpec::Yacy(_)) => "yacy",
        Some(RecipeSpec::Vault(_)) => "vault",
        Some(RecipeSpec::Web(_)) => "web",
        Some(RecipeSpec::Jobs) => "jobs",
    }
    .into()
}

fn compare_yacy(path: &str, was: &YacySpec, now: &YacySpec, out: &mut Difference) {
    let fields = |yacy: &YacySpec| {
        [
            ("heap", exact_size_text(yacy.heap_mib << 20)),
            ("password", yacy.password.as_ref().map_or_else(String::new, secret)),
            (
                "contribute",
                yacy.contributes.map_or_else(String::new, |pages| format!("{pages} pages a minute")),
            ),
        ]
    };

    let from = was.declared_network().unwrap_or_default().to_owned();
    let to = now.declared_network().unwrap_or_default().to_owned();
    let other_index = format!("{RESTARTS}; the index of another network is kept, but no longer searched");
    let consequence = if to.is_empty() { "YaCy stays in its present network" } else { &other_index };
    out.compare_field(format!("{path}.network"), from, to, consequence);
    if was.contributes.is_none() && now.contributes.is_some() && now.declared_network().is_none() {
        out.add(format!("{path}.network"), "freeworld", "its peers learn your searches");
    }

    // After an upgrade this can change although no line of home.yaml does.
    if was.heap_mib == now.heap_mib {
        let when = |yacy: &YacySpec| if yacy.names_defaults[1] { "at each start" } else { "" }.to_owned();
        out.compare_field(format!("{path}.heap is set"), when(was), when(now), RESTARTS);
    }
    let port = |yacy: &YacySpec| if yacy.follows_port { "the published one" } else { "8090" }.to_owned();
    out.compare_field(format!("{path}: the port that it announces"), port(was), port(now), RESTARTS);

    let site = |site: &CrawledSite| {
        format!("{} (depth {}, every {})", site.url, site.depth, rounded_duration(site.interval_ms))
    };
    let (kept, gone): (Vec<CrawledSite>, Vec<CrawledSite>) =
        was.sites.iter().cloned().partition(|old| now.sites.iter().any(|new| new.url == old.url));
    let deleted = "its pages are deleted from the index, unless another site covers them";
    super::compare_sets(format!("{path}.sites"), &gone, &[], site, deleted, out);
    super::compare_sets(format!("{path}.sites"), &kept, &now.sites, site, "", out);

    for ((key, from), (_, to)) in fields(was).into_iter().zip(fields(now)) {
        out.compare_field(format!("{path}.{key}"), from, to, RESTARTS);
    }
}

fn compare_web(path: &str, was: &WebSpec, now: &WebSpec, out: &mut Difference) {
    let fields = |web: &WebSpec| {
        let root = web.acme_root_pem.as_deref().map(value_text::root);
        [("email", web.email.clone()), ("acme", web.acme.clone()), ("acme_root", root)]
    };
    for ((key, from), (_, to)) in fields(was).into_iter().zip(fields(now)) {
        let from = from.unwrap_or_default();
        let to = to.unwrap_or_default();
        out.compare_field(format!("{path}.{key}"), from, to, "open connections to all sites end");
    }

    let closed_names = |web: &WebSpec| value_text::listed(&web.closed_names);
    let consequence =
        "open connections to all sites end, and a name that is new here answers once it has its certificate";
    out.compare_field(
        format!("{path}: public names for the LAN only"),
        closed_names(was),
        closed_names(now),
        consequence,
    );

    let dns = |web: &WebSpec| web.dns.as_deref().map(mail::dns).unwrap_or_default();
    let writes = now.dns.as_ref().is_some_and(|dns| dns.provider.is_some());
    let records = if writes { "the home writes the records of sites there" } else { "" };
    out.compare_field(format!("{path}.dns"), dns(was), dns(now), records);

    let auto_update = |web: &WebSpec| (!web.auto_update_off).to_string();
    let consequence = if now.auto_update_off { "security updates need `thermidor update`" } else { "" };
    out.compare_field(format!("{path}.auto_update"), auto_update(was), auto_update(now), consequence);
}

/// A vault applies new settings without a restart, unless it becomes a gateway or stops being one.
fn compare_vault(path: &str, was: &VaultSpec, now: &VaultSpec, out: &mut Difference) {
    let addresses = |vault: &VaultSpec| vault.addresses.join(", ");
    out.compare_field(format!("{path}.addresses"), addresses(was), addresses(now), "");
    let lend = |vault: &VaultSpec| exact_size_text(vault.lend_bytes);
    out.compare_field(format!("{path}.lend"), lend(was), lend(now), "");

    let friends: BTreeSet<_> = was.friends.keys().chain(now.friends.keys()).collect();
    for friend in friends {
        let terms =
            |vault: &VaultSpec| vault.friends.get(friend).map(value_text::vault_terms).unwrap_or_default();
        out.compare_field(format!("{path}.friends.{friend}"), terms(was), terms(now), "");
    }

    let consequence = if was.passes.is_empty() == now.passes.is_empty() { "" } else { RESTARTS };
    for friend in BTreeSet::from_iter(was.passes.keys().chain(now.passes.keys())) {
        let passage =
            |vault: &VaultSpec| vault.passes.get(friend).map(ToString::to_string).unwrap_or_default();
        out.compare_field(format!("{path}.passes.{friend}"), passage(was), passage(now), consequence);
    }
}
