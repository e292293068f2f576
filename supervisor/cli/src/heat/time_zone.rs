//! The check of `time_zone:`, which needs the machine's database of zones.

use thermidor_host::time_zone::rule_of;
use thermidor_model::spec::HomeSpec;

/// Returns the reason to refuse `new` if it changes the time zone to one that this machine does not know.
pub(crate) fn refusal(old: Option<&HomeSpec>, new: &HomeSpec) -> Option<String> {
    let name = new.time_zone.as_deref()?;
    let is_new = old.is_none_or(|old| old.time_zone != new.time_zone);
    (is_new && rule_of(name).is_none()).then(|| {
        format!("`time_zone`: this machine knows no zone `{name}`: `timedatectl list-timezones` lists those of the package tzdata")
    })
}
