//! Gives a home the vault that pairing needs.

use super::gateway::vault_in;
use super::home_file::{HomeFile, extended};
use super::new_service::{Endpoint, NewService, with_comment};
use crate::change::apply::{self, Consent};
use crate::console::outcome::{self, Wait};
use crate::console::question::answer;
use std::path::Path;
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::spec::{exact_size_text, size_bytes};
use thermidor_model::{ServiceName, State};
use thermidor_services::recipe;
use thermidor_yaml::Entry;

const NAME: &str = "vault";

pub fn has_vault(state: &State) -> bool {
    state.spec().and_then(vault_in).is_some()
}

/// Adds the vault to home.yaml, and applies it. A person is asked for what `--public` and `--lend` don't give.
pub fn add(
    paths: &Paths,
    file: &Path,
    [public, lend]: [Option<&str>; 2],
    consent: &Consent,
) -> Result<(), CommandError> {
    let state: State = client::call(paths, request::State)?;
    let home_file = HomeFile::complete(paths, file, &state, consent)?;
    let (old, _) = apply::validate(file, &home_file.text)?;

    eprintln!("Friends connect to this home's vault, on port 7746, and keep their backups in it.");
    let mut settings = Vec::new();
    if old.gateway.is_none() || public.is_some() {
        let host = answer(
            "add",
            "Name or address at which friends reach this home",
            "--public",
            public,
            super::gateway::host,
        )?;
        settings.push(format!("    addresses: [ \"{host}\" ]"));
    }
    let lent = answer("add", "Space to lend to each friend, such as 50g", "--lend", lend, |given| {
        size_bytes(given)
            .filter(|bytes| (1 << 20..1 << 50).contains(bytes))
            .ok_or(format!("`{given}` is not a size such as 50g"))
    })?;
    settings.push(with_comment(&format!("    lend: {}", exact_size_text(lent)), "to each friend"));

    let head = vec![format!("{NAME}:"), "  recipe: vault".into(), "  settings:".into()];
    let lines = [head, settings, vec![format!("  volumes: [ \"{NAME}:{}\" ]", recipe::vault::DATA)]].concat();
    let mut entries = vec![Entry { section: "services", lines }];
    if !old.volumes.contains_key(NAME) {
        // The file system needs some of the volume's space.
        let size = (lent / 5 * 12 * state.friends.len().max(1) as u64).div_ceil(1 << 30);
        let line =
            with_comment(&format!("{NAME}: {{ size: {size}g }}"), "deleted backups stay for two weeks");
        entries.push(Entry { section: "volumes", lines: vec![line] });
    }

    let service = ServiceName::new(NAME)?;
    let vault = NewService { service, entries, login: None, endpoint: Endpoint::AfterPairing(String::new()) };
    let (text, _) = extended(file, &home_file.text, &old, &vault)?;

    let proposal = home_file.proposal(paths, &text, consent)?;
    proposal.show(&[]);
    proposal.warn_of_firewall(paths);
    if consent.dry_run {
        return proposal.ensure_not_refused();
    }

    proposal.confirm(consent)?;
    home_file.declare(paths, proposal, &[])?;
    Wait::default().only_if_watched().until(paths, "`thermidor status` shows when the vault runs.", |home| {
        outcome::all_run(home, &[NAME.to_owned()])
    })
}
