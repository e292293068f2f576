//! The names in `spread:` that can't take shares, such as mistyped ones.

use thermidor_model::spec::HomeSpec;
use thermidor_model::{ServiceName, State};

/// A warning for each, with its service.
pub fn unusable<'a>(spec: &'a HomeSpec, state: &State) -> Vec<(&'a ServiceName, String)> {
    let mut all = Vec::new();
    for (name, service) in &spec.services {
        for friend in service.backup.iter().flat_map(|backup| &backup.spread) {
            if state.why_not_lending(friend).is_some() {
                let text = format!(
                    "`spread:` of {name} names {friend}, which is not a confirmed friend that lends space: see \
                     `thermidor friend ls`"
                );
                all.push((name, text));
            }
        }
    }
    all
}
