//! Changes of `registries:`.

use super::Difference;
use std::collections::BTreeSet;
use thermidor_model::spec::HomeSpec;

pub(super) fn compare(old: Option<&HomeSpec>, new: &HomeSpec, out: &mut Difference) {
    let hosts: BTreeSet<&String> =
        old.into_iter().chain([new]).flat_map(|spec| spec.registries.keys()).collect();
    for host in hosts {
        let words = |spec: Option<&HomeSpec>| match spec.and_then(|spec| spec.registries.get(host)) {
            Some(login) => format!("user {}, password secret:{}", login.user, login.password.0),
            None => String::new(),
        };
        out.field(format!("registries.{host}"), words(old), words(Some(new)), "");
    }
}
