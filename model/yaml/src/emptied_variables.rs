//! Guards against variables that had a value at the last `apply` and would lose it, as when a fresh clone of a project
//! lacks its `.env`, and against passwords that have never had a value.

use super::diff::{Change, Difference, Kind};
use std::collections::{BTreeMap, BTreeSet};
use thermidor_model::spec::masks::has_login;
use thermidor_model::spec::used_variables::{HOME_OWNER, MISSING_FILE_PREFIX, names_a_secret};
use thermidor_model::spec::{HomeSpec, ServiceSpec, UsedVariable, UsedVariables};

const RECOVERY_HINT: &str = "`thermidor home-yaml --to FOLDER` writes out the files that were applied last";

/// The declaration that is in force, unsealed. `variables` is `None` if an earlier version has applied it.
pub struct FormerDeclaration<'a> {
    pub spec: &'a HomeSpec,
    pub variables: Option<&'a UsedVariables>,
}

/// The unset variables that have a refusal already, as pairs of owner and name.
type Refused = BTreeSet<(String, String)>;

/// Adds changes and refusals to `out` for the variables that `new` would leave empty, and returns warnings.
pub fn guard_variables(
    former: Option<&FormerDeclaration<'_>>,
    new: &HomeSpec,
    now: &UsedVariables,
    out: &mut Difference,
) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut refused = Refused::new();
    if let Some(former) = former {
        warnings.extend(former.emptied_in_files(new, now, out));
        warnings.extend(former.emptied_in_containers(new, now, &mut refused, out));
    }
    refuse_unset_passwords(former, now, &refused, out);
    warnings
}

impl FormerDeclaration<'_> {
    /// Checks the `${NAME}`s of home.yaml and of the Compose files, and returns warnings. A password that is merely
    /// missing is refused, because the home may have its last copy.
    fn emptied_in_files(&self, new: &HomeSpec, now: &UsedVariables, out: &mut Difference) -> Vec<String> {
        let mut warnings = Vec::new();
        for (owner, variables) in now {
            let (prefix, owner_label) = match owner.as_str() {
                HOME_OWNER => (String::new(), "home.yaml"),
                app => (format!("apps.{app}."), app),
            };
            if !out.changes.iter().any(|change| change.what.starts_with(&prefix)) {
                continue;
            }

            let before = self.variables.map(|all| all.get(owner));
            let has_lost_text = before.is_none() && self.has_lost_text(owner, new);
            for (name, used) in variables {
                if let Some(file) = name.strip_prefix(MISSING_FILE_PREFIX) {
                    let was_missing = before.flatten().is_some_and(|before| before.contains_key(name));
                    let lost = self.lost_password(owner, new);
                    if let Some(lost) = lost
                        && !was_missing
                    {
                        out.refusals.push(format!(
                            "the variable {lost} of {owner_label} had a value, and {file} is missing now: {RECOVERY_HINT}. If it \
                             is meant to be gone, make an empty {file}"
));
                    }
                    continue;
                }

                let old_value = before.flatten().and_then(|before| value_of(before, name));
                let is_secret = names_a_secret(name) || old_value.is_some_and(has_login);
                let variable = format!("the variable {name} of {owner_label}");
                let mut report_emptied = |verb: &str| {
                    let consequence = format!("{verb} a value and is not set now, so it becomes empty");
                    warnings.push(format!("{variable} {consequence}"));
                    out.changes.push(Change {
                        kind: Kind::Changed,
                        what: format!("{prefix}${{{name}}}"),
                        from: String::new(),
                        to: String::new(),
                        consequence: format!("it {consequence}"),
                        loses: is_secret,
                    });
                };

                match used {
                    UsedVariable::Unset if has_lost_text => report_emptied("may have had"),
                    _ if old_value.is_none() => {}
                    UsedVariable::Unset | UsedVariable::Defaulted if is_secret => {
                        out.refusals.push(format!(
                            "{variable} had a value and is not set now: {RECOVERY_HINT}. If it is meant to be empty, write \
                             `{name}=` in the .env"
                        ));
                    }
                    UsedVariable::Unset => report_emptied("had"),
                    UsedVariable::Defaulted => {
                        warnings.push(format!(
                            "{variable} had a value and is not set now, so its default counts"
                        ));
                    }
                    UsedVariable::Set(value) if value.is_empty() => {
                        warnings.push(format!("{variable} had a value and becomes empty"));
                    }
                    UsedVariable::Set(_) => {}
                }
            }
        }
        warnings
    }

    /// Returns the services that both declarations have, each with its former and its new version.
    fn services_in_both<'s>(
        &'s self,
        new: &'s HomeSpec,
    ) -> impl Iterator<Item = (&'s str, [&'s ServiceSpec; 2])> {
        let both =
            new.services.iter().filter_map(|(name, now)| Some((name, self.spec.services.get(name)?, now)));
        both.map(|(name, was, now)| (name.as_str(), [was, now]))
    }

    /// Whether a value of `owner` is its former value with some characters left out. If the owner is home.yaml, the
    /// values of all services count.
    fn has_lost_text(&self, owner: &str, new: &HomeSpec) -> bool {
        let is_shortened = |was: &String, now: &String| {
            let mut rest = was.chars();
            now.len() < was.len() && now.chars().all(|c| rest.any(|other| other == c))
        };

        self.services_in_both(new).filter(|(name, _)| owner == HOME_OWNER || owner == *name).any(
            |(_, [was, now])| {
                let now = now.values();
                was.values()
                    .iter()
                    .any(|(place, was)| now.get(place).map_or(place.is_word, |now| is_shortened(was, now)))
            },
        )
    }

    /// Finds a variable with a password's name that a container no longer gets. The container belongs to the app
    /// `owner`, or to an entry of `services:` if the owner is home.yaml.
    fn lost_password(&self, owner: &str, new: &HomeSpec) -> Option<String> {
        let is_owned =
            |name: &str, now: &ServiceSpec| owner == if now.app.is_some() { name } else { HOME_OWNER };
        self.services_in_both(new).filter(|(name, [_, now])| is_owned(name, now)).find_map(
            |(_, [was, now])| {
                let of_parts =
                    now.app.iter().flat_map(|app| app.parts.values()).map(|part| &part.environment);
                let is_given = |name: &String| {
                    of_parts.clone().chain([&now.environment]).any(|it| it.contains_key(name))
                };
                let old_variables = was
                    .values()
                    .into_iter()
                    .filter(|(it, value)| it.key.ends_with("environment") && !value.is_empty());
                old_variables
                    .map(|(place, _)| place.name)
                    .find(|name| names_a_secret(name) && !is_given(name))
            },
        )
    }

    /// Checks the variables of containers that become empty although no `${NAME}` of the same name has lost its value.
    /// They come from env files, or were spelled out before. A password is refused if a new `${NAME}` is not set.
    fn emptied_in_containers(
        &self,
        new: &HomeSpec,
        used: &UsedVariables,
        refused: &mut Refused,
        out: &mut Difference,
    ) -> Vec<String> {
        let mut warnings = Vec::new();
        let no_variables = BTreeMap::new();
        for (name, [was, now]) in self.services_in_both(new) {
            let owner = if now.app.is_some() { name } else { HOME_OWNER };
            let before = self.variables.map(|all| all.get(owner).unwrap_or(&no_variables));
            let used = used.get(owner).unwrap_or(&no_variables);
            let is_new = |variable: &str| before.is_some_and(|before| !before.contains_key(variable));
            let unset = used.iter().find(|(variable, it)| **it == UsedVariable::Unset && is_new(variable));

            let was = was.values();
            for (place, value) in now.values().into_iter().filter(|(place, _)| !place.is_word) {
                let Some(old_value) =
                    was.get(&place).filter(|old_value| !old_value.is_empty() && value.is_empty())
                else {
                    continue;
                };

                let emptied = format!("`{name}.{}.{}` had a value and becomes empty", place.key, place.name);
                let is_reported = before.is_some_and(|before| value_of(before, &place.name).is_some())
                    && used.contains_key(&place.name)
                    && value_of(used, &place.name).is_none();

                match unset {
                    _ if is_reported => {}
                    Some((unset, _)) if names_a_secret(&place.name) || has_login(old_value) => {
                        refused.insert((owner.to_owned(), unset.clone()));
                        out.refusals.push(format!(
                            "{emptied}, and {unset} is not set: {RECOVERY_HINT}. If it is meant to be empty, write `{unset}=` in \
                             the .env"
                        ));
                    }
                    _ => warnings.push(emptied),
                }
            }
        }
        warnings
    }
}

/// Refuses a password that the files name for the first time and that has no value, because a program would start with
/// an empty password. Passwords that are empty in the home already stay as they are.
fn refuse_unset_passwords(
    former: Option<&FormerDeclaration<'_>>,
    now: &UsedVariables,
    refused: &Refused,
    out: &mut Difference,
) {
    for (owner, variables) in now {
        let is_new = |name: &str| match former {
            None => true,
            Some(FormerDeclaration { variables: Some(before), .. }) => {
                before.get(owner).is_none_or(|before| !before.contains_key(name))
            }
            Some(FormerDeclaration { spec, variables: None }) => {
                owner != HOME_OWNER && !spec.services.contains_key(owner.as_str())
            }
        };
        let (owner_label, file) = match owner.as_str() {
            HOME_OWNER => ("home.yaml", "the .env beside home.yaml"),
            app => (app, "the .env beside its Compose file"),
        };

        for (name, used) in variables {
            let is_refused = refused.contains(&(owner.clone(), name.clone()));
            if *used == UsedVariable::Unset && names_a_secret(name) && is_new(name) && !is_refused {
                out.refusals.push(format!(
                    "the variable {name} of {owner_label} is not set, so that password would be empty: set it in {file}. If \
                     it is meant to be empty, write `{name}=` there"
                ));
            }
        }
    }
}

/// The value of a variable, unless it is empty.
fn value_of<'v>(variables: &'v BTreeMap<String, UsedVariable>, name: &str) -> Option<&'v str> {
    match variables.get(name)? {
        UsedVariable::Set(value) if !value.is_empty() => Some(value),
        _ => None,
    }
}
