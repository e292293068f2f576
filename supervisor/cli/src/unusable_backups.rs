//! The names in `to:` and `spread:` that can't take backups, such as mistyped ones.

use thermidor_model::name::HomeName;
use thermidor_model::spec::HomeSpec;
use thermidor_model::{ServiceName, State};

pub struct UnusableName<'a> {
    pub service: &'a ServiceName,
    /// The name itself, or `spread`.
    pub target: HomeName,
    pub warning: String,
}

pub fn of<'a>(spec: &'a HomeSpec, state: &State) -> Vec<UnusableName<'a>> {
    let mut all = Vec::new();
    for (service, backup) in spec.services.iter().filter_map(|(name, it)| Some((name, it.backup.as_ref()?))) {
        let copies = backup.to.iter().map(|name| ("to", name, name.clone()));
        for (key, name, target) in
            copies.chain(backup.spread.iter().map(|name| ("spread", name, HomeName::spread())))
        {
            if let Some(reason) =
                state.why_not_lending(name).filter(|_| !spec.backup_places.contains_key(name))
            {
                let (why, hint) = reason.explained(name);
                all.push(UnusableName {
                    service,
                    target,
                    warning: format!("`{key}:` of {service} names {name}, but {why}: {hint}"),
                });
            }
        }
    }
    all
}
