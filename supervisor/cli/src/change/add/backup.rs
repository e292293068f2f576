//! `thermidor add backup`: tests a place, backs the whole home up to it, and prints the recovery kit.

use super::backup_entry::{with_changed_place, with_new_place};
use super::backup_target::BackupTarget;
use super::home_file::{HomeFile, unsafe_form};
use super::new_service::FirstLogin;
use super::password::Password;
use super::{AddArgs, vault};
use crate::backups::kit::{KitCommand, KitFormat};
use crate::backups::place_login::{PlaceLogin, renew_trust};
use crate::backups::place_notes::{KEEPS_VERSIONS, keeps_versions};
use crate::change::apply;
use crate::change::edit::{change_for_page, takes_something_away, terminal_only_error};
use crate::console::server_certificate::ServerConsent;
use crate::every_day::checks::print_step;
use clap::Args;
use std::io::IsTerminal;
use std::path::Path;
use thermidor_api::backups::{BackupTask, PreparedPlace};
use thermidor_api::{CommandError, client, format, request};
use thermidor_host::paths::Paths;
use thermidor_model::name::HomeName;
use thermidor_model::place_address::PlaceKind;
use thermidor_model::spec::HomeSpec;
use thermidor_model::{ServiceName, State};
use thermidor_yaml::{Change, Kind};

#[derive(Debug, Default, PartialEq, Args)]
pub struct BackupFlags {
    /// Where backups go; asked for if omitted. It is a folder, sftp:USER@HOST:/PATH, s3:https://KEY_ID@HOST/BUCKET,
    /// rest:https://USER@HOST/FOLDER, the name of a place or friend, or `friend` for a new one. A password or a private
    /// key is read from standard input.
    #[arg(long, value_name = "PLACE")]
    to: Option<String>,
    /// The name of a disk with which this one takes turns, so that one can be kept outside of the house.
    #[arg(long, value_name = "NAME")]
    takes_turns_with: Option<HomeName>,
    /// The space that this home lends to each friend in return, such as 50g; asked for if it has no vault.
    #[arg(long, value_name = "SIZE")]
    lend: Option<String>,
}

pub fn add(paths: &Paths, args: &AddArgs) -> Result<(), CommandError> {
    let AddArgs { file, consent, .. } = args;
    let state: State = client::call(paths, request::State)?;
    let (old, _) = apply::validate(file, &HomeFile::complete(paths, file, &state, consent)?.text)?;
    let partner = args.backup.takes_turns_with.as_ref();
    let server_consent = if consent.yes { ServerConsent::Given } else { ServerConsent::NeedsYes };

    let (name, mut entry) = match BackupTarget::ask_for(
        args.backup.to.as_deref(),
        args.app.name.as_deref(),
        partner,
        &old,
        &state,
    )? {
        BackupTarget::Known(name) => {
            let place = old.backup_places.get(&name).map(|place| renew_trust(place, server_consent));
            (name, place.transpose()?.map(|place| PlaceLogin { place, password: None }))
        }
        BackupTarget::NewPlace(name, address) => (name, Some(PlaceLogin::ask_for(address, server_consent)?)),
        BackupTarget::NewFriend => match new_friend(paths, args, &state)? {
            Some(name) => (name, None),
            None => return Ok(()),
        },
    };
    if let (Some(entry), Some(partner)) = (&mut entry, partner) {
        entry.place.takes_turns_with = Some(partner.clone());
    }
    declare(paths, args, &name, entry)?;
    if consent.dry_run {
        return Ok(());
    }

    // The bucket's settings may have changed since it was new.
    if state.has_backups_at(&name)
        && keeps_versions(paths, &client::call(paths, request::State)?, &name) == Some(true)
    {
        eprintln!("warning: {name} {KEEPS_VERSIONS}");
    }

    let mut backup_result = Ok(());
    if args.no_wait {
        eprintln!("`thermidor backup ls` shows the progress.");
    } else {
        backup_result = crate::backups::backup::run_task(paths, None, Some(name.clone()), BackupTask::Make);
        let is_disk =
            state.backup_place(&name).is_some_and(|it| matches!(it.address.kind(), PlaceKind::Folder(_)));
        if backup_result.is_err() && is_disk && state.has_backups_at(&name) {
            eprintln!(
                "This address belongs to the place `{name}`. For a new disk there, add `--name` with a new name, and \
                 `--takes-turns-with {name}` if you swap them."
            );
        }
    }

    // A script's output may end up in a log.
    if backup_result.is_ok() && std::io::stdout().is_terminal() {
        eprintln!(
            "\nIf all radiators are lost, only this page opens the backups. Print it, or write its words down:\n"
        );
        return crate::backups::kit::main(paths, &KitCommand::Print { form: KitFormat::Page });
    }
    eprintln!(
        "If all radiators are lost, only the recovery kit opens the backups: run `thermidor kit print`."
    );
    backup_result
}

/// Pairs with a new friend, and returns its name, or `None` if the pairing is not finished.
fn new_friend(paths: &Paths, args: &AddArgs, state: &State) -> Result<Option<HomeName>, CommandError> {
    if !vault::has_vault(state) {
        let public = args.answers.gateway.public.as_deref();
        let lend = args.backup.lend.as_deref();
        vault::add(paths, &args.file, [public, lend], &args.consent)?;
    }
    if args.consent.dry_run {
        return Ok(None);
    }

    let name = args.app.name.as_deref().and_then(|name| HomeName::new(name).ok());
    // Agreeing to a change of home.yaml is not comparing the words.
    let friend = crate::backups::friends::invite(paths, "1h", name, args.no_wait, false)?;
    if friend.is_none() {
        eprintln!(
            "Once both homes have confirmed, `thermidor add backup --to NAME` backs up to that friend."
        );
    }
    Ok(friend)
}

/// Adds the place or friend `name` to the backups in home.yaml, and applies that. `login` has a place's new entry.
fn declare(
    paths: &Paths,
    args: &AddArgs,
    name: &HomeName,
    login: Option<PlaceLogin>,
) -> Result<(), CommandError> {
    let AddArgs { file, consent, .. } = args;
    let state: State = client::call(paths, request::State)?;
    if let Some((reason, hint)) = state.no_backups_reason(name)
        && state.friends.contains_key(name)
    {
        return Err(CommandError::new(reason)
            .with_hint(format!("{hint}, and then `thermidor add backup --to {name}`")));
    }

    let home_file = HomeFile::complete(paths, file, &state, consent)?;
    let secret = FirstLogin { user: name.to_string(), secret: format!("backup/{name}") };
    let (old, _) = apply::validate(file, &home_file.text)?;
    let text = match (&login, old.backup_places.get(name)) {
        (Some(login), Some(known)) => with_changed_place(file, &home_file.text, name, known, &login.place)?,
        (Some(login), None) => with_new_place(file, &home_file.text, name, &login.place, &secret.secret)?,
        (None, _) => home_file.text.clone(),
    };

    // Whoever accepts a server's new key does not mean to send services there that were left out.
    let entries = login.as_ref().map(|login| &login.place).zip(old.backup_places.get(name));
    let is_trusted_anew = entries
        .is_some_and(|(new, known)| new.host_keys != known.host_keys || new.certificate != known.certificate);
    let (text, spec) = if is_trusted_anew {
        let (spec, _) = apply::validate(file, &text)?;
        (text, spec)
    } else {
        with_whole_home(file, text, name, state.spec())?
    };

    let proposal = home_file.proposal(paths, &text, consent)?;
    let password = login.and_then(|login| login.password).map(Password::Typed);
    proposal.show(password.as_ref().map(|_| secret.secret.as_str()).as_slice());
    for service in spec.services_with_data().filter(|it| !is_trusted_anew && !is_backed_up(&spec, it, name)) {
        eprintln!("{service} has a `backup:` of its own, and does not go to {name}.");
    }
    if consent.dry_run {
        return proposal.ensure_not_refused();
    }

    let has_changes = !proposal.difference.is_empty();
    if has_changes {
        proposal.confirm(consent)?;
    }
    prepare_place(paths, &state, &spec, name, password.as_ref().and_then(Password::text))?;
    if has_changes {
        home_file.declare(paths, proposal, password.as_ref().map(|it| (&secret, it)).as_slice())?;
    }
    Ok(())
}

/// Backs one service up to a place or friend that the home has already.
pub fn from_page(paths: &Paths, service: &ServiceName, name: &HomeName) -> Result<(), CommandError> {
    let state: State = client::call(paths, request::State)?;
    if let Some((reason, hint)) = state.no_backups_reason(name) {
        return Err(CommandError::new(reason).with_hint(hint));
    }

    // Services may share their `backup:` through an anchor.
    let is_refused = |change: &Change| {
        let steps = Vec::from_iter(change.what.split('.'));
        // Whoever adds a backup expects its upload.
        (takes_something_away(change) && change.kind != Kind::Added)
            || matches!(steps[..], [_, other, "backup", ..] if other != service.as_str())
    };

    change_for_page(paths, true, is_refused, |declared| {
        if is_backed_up(&declared.spec, service, name) {
            return Err(CommandError::new(format!("{service} is backed up to {name} already")));
        }
        let present = declared.spec.services.get(service).and_then(|it| it.backup.as_ref());
        let text = thermidor_yaml::with_backup_to(&declared.text, service.as_str(), name.as_str(), present)
            .ok_or_else(|| {
            terminal_only_error(&format!("the page can't add `backup:` to the entry of {service}"))
        })?;
        prepare_place(paths, &state, &declared.spec, name, None)?;
        Ok(text)
    })
}

fn is_backed_up(spec: &HomeSpec, service: &ServiceName, name: &HomeName) -> bool {
    let backup = spec.services.get(service).and_then(|it| it.backup.as_ref());
    backup.is_some_and(|backup| backup.names().any(|it| it == name))
}

/// Tests and claims a place, unless it has backups already: another disk must not become that place.
fn prepare_place(
    paths: &Paths,
    state: &State,
    spec: &HomeSpec,
    name: &HomeName,
    password: Option<&str>,
) -> Result<(), CommandError> {
    if let Some(place) = spec.backup_places.get(name)
        && !state.has_backups_at(name)
    {
        let password = password.map(str::to_owned);
        let test = request::PreparePlace { name: name.clone(), place: Box::new(place.clone()), password };
        let tested = client::wait_for(paths, test)?;
        print_step(&tested_text(name, &tested));
        if tested.keeps_versions {
            eprintln!("warning: {name} {KEEPS_VERSIONS}");
        }
    }
    Ok(())
}

fn tested_text(name: &HomeName, tested: &PreparedPlace) -> String {
    let mut text = format!("{name} can be written and read");
    if let Some(device) = &tested.device {
        text += &format!("; it is on {device}");
    }
    if let Some(free) = tested.free_bytes {
        text += &format!("; {} are free", format::bytes(free));
    }
    if tested.is_append_only {
        text += "; it is append-only, so no old backup is deleted there";
    }
    text
}

/// Adds `name` to the home's `backup:`, and returns the new text and what it declares. If the home had places
/// before, a service's own `to:` is an exception, and stays. Otherwise that `to:` was the only way to have a backup,
/// and gets the name too.
fn with_whole_home(
    file: &Path,
    mut text: String,
    name: &HomeName,
    declared: Option<&HomeSpec>,
) -> Result<(String, HomeSpec), CommandError> {
    let (mut old, _) = apply::validate(file, &text)?;
    old.back_up_new_services(declared);
    let without_backups = |spec: &HomeSpec| {
        let mut rest = spec.clone();
        rest.backup.inherited = None;
        rest.backup.followers.clear();
        rest.services.values_mut().for_each(|service| service.backup = None);
        rest
    };
    let checked = |grown: Option<String>, is_covered: &dyn Fn(&HomeSpec) -> bool, key: &str| {
        grown
            .and_then(|grown| Some((apply::validate(file, &grown).ok()?.0, grown)))
            .filter(|(new, _)| is_covered(new) && without_backups(new) == without_backups(&old))
            .ok_or_else(|| unsafe_form(file, format!("add {name} to `to:` in {key}, and run this again")))
    };

    let mut spec = old.clone();
    let is_inherited =
        |spec: &HomeSpec| spec.backup.inherited.iter().flat_map(|it| it.names()).any(|it| it == name);
    if !is_inherited(&spec) {
        let grown = thermidor_yaml::with_home_backup_to(&text, name.as_str());
        (spec, text) = checked(grown, &is_inherited, "the top-level `backup:`")?;
    }

    if old.backup.inherited.iter().flat_map(|it| it.names()).next().is_some() {
        return Ok((text, spec));
    }
    for service in old.services_with_data() {
        let Some(own) = &old.services[service].backup else { continue };
        let is_covered =
            |spec: &HomeSpec| own.names().chain([name]).all(|it| is_backed_up(spec, service, it));
        if !is_covered(&spec) {
            let grown = thermidor_yaml::with_backup_to(&text, service.as_str(), name.as_str(), Some(own));
            (spec, text) = checked(grown, &is_covered, &format!("the `backup:` of {service}"))?;
        }
    }
    Ok((text, spec))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_further_place_reaches_every_service_but_the_exceptions() {
        let text = "home: maison
radiators: { salon: { heats: room, power: 250 } }
backup_places: { usb: { address: /mnt/usb }, nas: { address: /mnt/nas }, far: { address: /mnt/far } }
volumes: { a: { size: 1g }, b: { size: 1g }, c: { size: 1g } }
services:
  heir: { image: x, volumes: ['a:/data'] }
  alike: { image: x, volumes: ['b:/data'], backup: { to: [ usb ] } }
  apart: { image: x, volumes: ['c:/data'], backup: { to: [ nas ] } }
backup: { to: [ usb ] }
";
        let folder = tempfile::tempdir().unwrap();
        let far = "far".parse().unwrap();
        let (_, spec) = with_whole_home(&folder.path().join("home.yaml"), text.into(), &far, None).unwrap();
        let goes_there =
            ["heir", "alike", "apart"].map(|name| is_backed_up(&spec, &name.parse().unwrap(), &far));
        assert_eq!(goes_there, [true, false, false]);
    }

    #[test]
    fn a_service_that_has_followed_another_keeps_its_places() {
        let before = "home: maison
radiators: { salon: { heats: room, power: 250 } }
backup_places: { usb: { address: /mnt/usb }, far: { address: /mnt/far } }
volumes: { a: { size: 1g }, b: { size: 1g } }
services:
  first: { image: x, volumes: ['a:/data'], backup: { to: [ usb ] } }
";
        let text = format!("{before}  later: {{ image: x, volumes: ['b:/data'] }}\n");
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("home.yaml");
        let mut declared = apply::validate(&file, &text).unwrap().0;
        declared.back_up_new_services(Some(&apply::validate(&file, before).unwrap().0));

        for (added, places) in [("far", &["usb", "far"][..]), ("usb", &["usb"])] {
            let (_, spec) =
                with_whole_home(&file, text.clone(), &added.parse().unwrap(), Some(&declared)).unwrap();
            let backup = spec.services["later"].backup.as_ref().unwrap();
            assert_eq!(Vec::from_iter(backup.names().map(HomeName::as_str)), places);
        }
    }
}
