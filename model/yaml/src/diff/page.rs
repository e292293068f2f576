//! Changes of `page:`.

use super::Difference;
use std::collections::BTreeSet;
use thermidor_model::spec::PageSpec;

pub(super) fn compare(old: Option<&PageSpec>, new: Option<&PageSpec>, out: &mut Difference) {
    let state = |page: Option<&PageSpec>| match page {
        None => String::new(),
        Some(page) if page.is_closed => "closed".to_owned(),
        Some(page) => format!("port {}", page.port),
    };
    let consequence =
        if new.is_none() { "it is open on port 7472 if `thermidor page` was ever run" } else { "" };
    out.field("page".into(), state(old), state(new), consequence);
    let [old, new] = [old, new].map(|page| page.cloned().unwrap_or_default());
    let [was, now] = [&old, &new].map(|page| Vec::from_iter(page.names.clone()));
    super::set("page.names".into(), &was, &now, String::clone, "", out);
    let range = |page: &PageSpec| format!("{} to {} °C", page.family_range_c.0, page.family_range_c.1);
    out.field("page.family_range".into(), range(&old), range(&new), "");
    for name in BTreeSet::from_iter(old.titles.keys().chain(new.titles.keys())) {
        let title = |page: &PageSpec| page.titles.get(name).cloned().unwrap_or_default();
        out.field(format!("page.titles.{name}"), title(&old), title(&new), "");
    }
}
