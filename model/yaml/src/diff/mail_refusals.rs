//! Settings of mail that only the home's state shows to be wrong.

use std::collections::BTreeMap;
use thermidor_model::State;
use thermidor_model::mail::dns_providers::{WITHDRAWN_ADVICE, withdrawal_reason};
use thermidor_model::spec::{HomeSpec, MailFeatures, MailSpec, RecipeSpec, ServiceSpec, nearest};
use thermidor_model::state::MailAccount;

pub(super) fn check_home(new: &HomeSpec, state: &State) -> Vec<String> {
    let mut refusals = Vec::new();
    let renamed = state.renamed(new);
    for (name, service) in &new.services {
        let path = format!("services.{name}.settings");
        refusals.extend(withdrawn_provider(&path, service, state));

        let Some(RecipeSpec::Mail(settings)) = &service.recipe else { continue };
        let former = renamed.iter().filter(|(_, heir)| *heir == name).map(|(was, _)| was);
        let by_command: BTreeMap<&String, &MailAccount> =
            former.chain([name]).filter_map(|name| state.mail_accounts.get(name)).flatten().collect();
        refusals.extend(unknown_accounts(&path, settings, &by_command));
        refusals.extend(taken_aliases(&path, settings, &by_command));
        refusals.extend(strangers(&path, &settings.features, state));
    }
    refusals
}

/// Refuses a DNS provider that was withdrawn. A home that has such a provider already may keep its entry.
fn withdrawn_provider(path: &str, service: &ServiceSpec, state: &State) -> Option<String> {
    let provider = service.dns_provider()?;
    let reason = withdrawal_reason(&provider.name)?;
    let mut present = state.spec().into_iter().flat_map(|home| home.services.values());
    let is_kept = present.any(|service| service.dns_provider() == Some(provider));
    (!is_kept).then(|| format!("`{path}.dns.provider`: {reason}: {WITHDRAWN_ADVICE}"))
}

/// Refuses aliases and catch-alls that lead to an account which does not exist, since their mail would be returned.
fn unknown_accounts(
    path: &str,
    settings: &MailSpec,
    by_command: &BTreeMap<&String, &MailAccount>,
) -> Vec<String> {
    let known: Vec<&str> =
        settings.accounts.keys().chain(by_command.keys().copied()).map(String::as_str).collect();
    let features = &settings.features;
    let of_aliases = features.aliases.iter().flat_map(|(alias, accounts)| {
        accounts.iter().map(move |account| (format!("aliases.{alias}"), account))
    });
    let named =
        of_aliases.chain(features.catch_all.values().map(|account| ("catch_all".to_string(), account)));

    let refusal = |(key, account): (String, &String)| {
        let meant = nearest(account, known.iter().copied());
        let meant = meant.map_or_else(String::new, |near| format!(" (did you mean `{near}`?)"));
        format!(
            "`{path}.{key}`: there is no account {account}{meant}: declare it under `accounts:`, or first run \
             `thermidor mail account add {account}`"
        )
    };
    let mut refusals: Vec<String> =
        named.filter(|(_, account)| !known.contains(&account.as_str())).map(refusal).collect();
    refusals.dedup();
    refusals
}

/// Shared aliases and whole addresses that would take the mail of an account that was made by command.
fn taken_aliases(
    path: &str,
    settings: &MailSpec,
    by_command: &BTreeMap<&String, &MailAccount>,
) -> Vec<String> {
    let of_accounts = settings.accounts.values().flat_map(|account| &account.aliases);
    let aliases = settings.features.aliases.keys().chain(of_accounts.filter(|alias| alias.contains('@')));

    let refusal = |alias: &String| {
        let local = alias.split('@').next().unwrap_or(alias);
        let matches_alias = |name: &String| name == local || name == alias;
        let (owner, _) = by_command
            .iter()
            .find(|(name, account)| matches_alias(name) || account.aliases.iter().any(matches_alias))?;
        Some(format!(
            "`{path}`: the alias `{alias}` is taken by the account {owner}, which was made by command: choose another \
             name; `thermidor mail account ls` lists those in use"
        ))
    };
    aliases.filter_map(refusal).collect()
}

/// Refuses homes that hold mail, or whose mail is held, but that are not friends.
fn strangers(path: &str, features: &MailFeatures, state: &State) -> Vec<String> {
    let lists = [("held_by", &features.held_by), ("holds_for", &features.holds_for)];
    let named = lists.into_iter().flat_map(|(key, homes)| homes.iter().map(move |home| (key, home)));
    named
        .filter(|(_, home)| !state.friends.contains_key(*home))
        .map(|(key, home)| {
            format!(
                "`{path}.{key}`: {home} is no friend of this home: pair the two with `thermidor friend invite` first; \
                 `thermidor friend ls` lists the friends"
            )
        })
        .collect()
}
