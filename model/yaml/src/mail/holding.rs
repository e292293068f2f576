//! What `held_by` and `holds_for` need of the rest of the file.

use crate::diagnostics::Findings;
use crate::yaml_tree::Node;
use thermidor_model::spec::{HomeSpec, RecipeSpec};

pub(crate) fn check_holding(spec: &HomeSpec, root: &Node, findings: &mut Findings) {
    // A vault with a wrong setting has no recipe here, and an error of its own.
    let lacks_vault = findings.problems.is_empty()
        && !spec.services.values().any(|service| matches!(service.recipe, Some(RecipeSpec::Vault(_))));
    for (name, service) in &spec.services {
        let Some(RecipeSpec::Mail(mail)) = &service.recipe else { continue };
        for (key, homes) in [("held_by", &mail.features.held_by), ("holds_for", &mail.features.holds_for)] {
            let path = format!("services.{name}.settings.{key}");
            let place = root.key_at(&path).unwrap_or(root.place);
            if homes.contains(&spec.home) {
                findings
                    .error(place, format!("`{path}` names this home itself"))
                    .help("name a friend's home; `thermidor friend ls` lists them");
            } else if key == "holds_for" && !homes.is_empty() && lacks_vault {
                findings
                    .error(place, format!("`{path}` needs a vault, to which friends send their addresses"))
                    .help("add a service with `recipe: vault`");
            }
        }
    }
}
