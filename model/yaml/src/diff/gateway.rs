//! Changes of `gateway:`.

use super::Difference;
use thermidor_model::spec::HomeSpec;
use thermidor_model::state::State;

pub(super) fn compare(old: Option<&HomeSpec>, new: &HomeSpec, state: &State, out: &mut Difference) {
    let [was, now] = [old, Some(new)].map(|spec| spec?.gateway.as_ref());
    let consequence = match now {
        Some(gateway) if !state.friends.contains_key(&gateway.via) => {
            "it is not a friend yet: pair with `thermidor friend accept`"
        }
        Some(_) => "DNS records and friends need its address",
        None => "the internet no longer reaches the home through it",
    };
    let [from, to] = [was, now].map(|it| it.map(|it| it.via.to_string()).unwrap_or_default());
    out.field("gateway".into(), from, to, consequence);
    let [from, to] =
        [was, now].map(|it| Vec::from_iter(it.and_then(|it| it.ports.clone()).unwrap_or_default()));
    super::set("gateway.ports".into(), &from, &to, u16::to_string, "", out);
    let [from, to] =
        [was, now].map(|it| it.and_then(|it| it.sends).map(|it| it.to_string()).unwrap_or_default());
    out.field("gateway.sends".into(), from, to, "");
}
