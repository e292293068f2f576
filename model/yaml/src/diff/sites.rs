//! Changes of `web:`.

use super::Difference;
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::spec::HomeSpec;

pub(super) fn sites(old: Option<&HomeSpec>, new: &HomeSpec, out: &mut Difference) {
    let (was, now) = (old.map(described).unwrap_or_default(), described(new));
    for key in was.keys().chain(now.keys()).collect::<BTreeSet<_>>() {
        let (from, to) =
            (was.get(key).cloned().unwrap_or_default(), now.get(key).cloned().unwrap_or_default());
        let consequence = if from.is_empty() { "`thermidor web` shows what it needs" } else { "" };
        out.field(key.0.clone(), from, to, consequence);
    }
}

/// Each site in words, by its path in the YAML and its name.
fn described(spec: &HomeSpec) -> BTreeMap<(String, String), String> {
    let mut all = BTreeMap::new();
    for (service, site) in spec.sites() {
        let section = if site.part.is_some() { "apps" } else { "services" };
        let part = site.part.as_ref().map_or_else(String::new, |part| format!(" of {part}"));
        let tls = if site.tls { " with TLS" } else { "" };
        let is_own = spec.web_server().is_some_and(|(_, _, web)| web.is_signed_at_home(&site.name));
        let signed = if is_own { ", signed by the home" } else { "" };
        let is_open = spec.web_server().is_some_and(|(_, _, web)| web.open_names.contains(&site.name));
        let open = if is_open { ", open to the internet" } else { "" };
        let stripped = if site.strip_path { ", without the path" } else { "" };
        let text = format!("{} at port {}{part}{tls}{stripped}{signed}{open}", site.address(), site.port);
        all.insert((format!("{section}.{service}.web"), site.address()), text);
    }
    for site in spec.mail_sites() {
        all.insert((format!("services.{}.web", site.service), site.name.clone()), site.name);
    }
    all
}
