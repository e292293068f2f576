//! Adds an app of a store to a home. Its folder, its secrets and its lines in home.yaml stay only if the home accepts it.

use super::home_file::{HomeFile, execute_with_secrets, unsafe_form};
use super::kept_app::{KeptApp, has_volume_of_service};
use super::new_service::{size, with_comment};
use crate::arguments::refused;
use crate::change::apply::{self, Proposal};
use crate::every_day::checks::print_step;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use thermidor_api::{CommandError, client, request};
use thermidor_app_store::{AppChoices, NewFolder, NewProject, StoreEntry};
use thermidor_host::paths::Paths;
use thermidor_model::spec::web_types::published_ports;
use thermidor_model::spec::{HomeSpec, WEB_HTTP, WEB_HTTPS};
use thermidor_model::{ServiceName, State};
use thermidor_services::recipe;
use thermidor_yaml::Entry;

pub(super) const SIZE_GIB: u64 = 25;

/// Returns the app's name: `given`, or else the entry's id. Fails if the home or the folder beside `file` has that
/// name, except as a leftover of a removed app.
pub fn free_name(
    given: &str,
    id: &str,
    file: &Path,
    old: &HomeSpec,
    state: &State,
) -> Result<ServiceName, CommandError> {
    let name = match given {
        "" => ServiceName::new(id)
            .or_else(|_| ServiceName::new(format!("app-{}", id.replace(['_', '.'], "-").to_lowercase()))),
        _ => ServiceName::new(given),
    };
    let rename_hint = "choose another name, with `--name`";
    let name = name.map_err(|e| refused(e).with_hint(rename_hint))?;

    let folder = file.with_file_name(name.as_str());
    let obstacle =
        if [Some(old), state.spec()].into_iter().flatten().any(|spec| spec.services.contains_key(&name)) {
            format!("this home has {name} already")
        } else if has_volume_of_service(&name, state) {
            format!("this home still has the volume {name}, with the data of a service")
        } else if folder.symlink_metadata().is_ok() && KeptApp::of(&name, state).is_none() {
            format!("the folder {} exists already beside home.yaml", name.as_str())
        } else {
            return Ok(name);
        };
    Err(CommandError::new(format!("{obstacle}; nothing was changed")).with_hint(rename_hint))
}

/// The host name that a person is offered. It needs no entry in the router's DNS, and is never one of the page's.
pub fn local_site(name: &ServiceName, state: &State) -> String {
    let usual = format!("{name}.local");
    if state.is_page_host(&usual) { format!("{name}-app.local") } else { usual }
}

/// The host name for an answer, which may be empty or `none`.
pub fn site_of(given: &str, default: &str, entry: &StoreEntry) -> Result<Option<String>, CommandError> {
    match given {
        "none" => Ok(None),
        "" => Ok(entry.offer.has_site.then(|| default.to_owned())),
        _ => thermidor_yaml::host_name(given).map(Some).ok_or_else(|| {
            let hint = format!("write it as in {default}, or `none`");
            CommandError::advised(format!("`{given}` is not a host name"), ": ", hint)
        }),
    }
}

/// A person's choices, with what follows from the home.
pub fn choices(
    name: ServiceName,
    site: Option<String>,
    answers: BTreeMap<String, String>,
    old: &HomeSpec,
    state: &State,
) -> Result<AppChoices, CommandError> {
    let of_services = old.services.values().flat_map(recipe::ports).map(|port| port.published);
    let of_apps = old.services.values().flat_map(published_ports).map(|(_, port)| port.published);
    let mut taken_ports: BTreeSet<u16> = of_services.chain(of_apps).collect();
    let server = old.web_server().map(|(_, server, _)| server);
    if server.is_none() && site.is_some() {
        taken_ports.extend([WEB_HTTP, WEB_HTTPS]);
    }

    let https = server.and_then(|server| server.ports.iter().find(|port| port.target == WEB_HTTPS));
    let radiator = state.radiators().map(|(_, member)| member).next();
    let home_address = old.address.map(|address| address.ip).or(radiator.map(|member| member.address.ip()));
    let kept_images = state.part_versions.get(&name).into_iter().flatten();
    Ok(AppChoices {
        kept_secrets: KeptApp::of(&name, state).map(|kept| kept.secrets).unwrap_or_default(),
        kept_images: kept_images.map(|(part, agreed)| (part.clone(), agreed.image.clone())).collect(),
        name,
        site,
        keeps_port: false,
        https_port: https.map_or(WEB_HTTPS, |port| port.published),
        answers,
        media: None,
        home_address: home_address.ok_or_else(|| CommandError::new("this home has no radiator"))?,
        time_zone: thermidor_host::time_zone::variable(),
        taken_ports,
    })
}

pub fn print_origin(entry: &StoreEntry) {
    let offer = &entry.offer;
    eprintln!("{}, from the store {}. Thermidor has not tested it.", offer.title_and_version(), offer.store);
    entry.warnings().iter().for_each(|warning| eprintln!("warning: {warning}"));
}

pub struct NewApp {
    pub name: ServiceName,
    pub project: NewProject,
    /// The app's entry in `apps:`.
    lines: Vec<String>,
    /// The text of home.yaml with the app.
    pub text: String,
    /// Whether the home has kept its data or secrets since it was removed.
    is_kept: bool,
}

impl NewApp {
    /// Prepares an app for the home.yaml `text`, which declares `old`.
    pub fn of(
        paths: &Paths,
        entry: &StoreEntry,
        choices: AppChoices,
        (text, old): (&str, &HomeSpec),
        state: &State,
    ) -> Result<Self, CommandError> {
        let mut project = NewProject::of(entry, &choices)?;
        let kept = KeptApp::of(&choices.name, state);
        if let Some(kept) = &kept {
            kept.ensure_fits(&project, &choices.name)?;
        }
        if !project.kept_secrets.is_empty() {
            project.notes.push("It gets the passwords that it had when it was removed.".into());
        }

        let name = choices.name;
        let size = size(name.as_str(), state, &client::call(paths, request::Status)?, SIZE_GIB);
        if old.backup.inherited.is_none() && old.services.values().all(|service| service.backup.is_none()) {
            project
                .notes
                .push("It gets no backup yet: `thermidor add backup` backs up the whole home.".into());
        }

        let own = [with_comment(&format!("size: {size}"), "it can grow, but not shrink")];
        let mut lines = vec![format!("{name}:")];
        lines.extend(project.lines.iter().chain(&own).map(|line| format!("  {line}")));
        let hint = "write `apps:` on a line of its own, with each app below it";
        let (text, _) =
            thermidor_yaml::with_entries(text, &[Entry { section: "apps", lines: lines.clone() }])
                .ok_or_else(|| unsafe_form(Path::new("home.yaml"), hint.into()))?;
        Ok(Self { name, project, lines, text, is_kept: kept.is_some() })
    }

    /// Fails if a removed app can't go on with what is beside this home.yaml.
    pub fn ensure_folder_fits(&self, file: &Path) -> Result<(), CommandError> {
        if !self.is_kept {
            return Ok(());
        }
        KeptApp::ensure_folder_fits(&self.project, &file.with_file_name(self.name.as_str()))
    }

    /// Writes the app's folder beside a home.yaml, unless a removed app has left its folder there.
    pub fn folder_beside(&self, file: &Path) -> Result<NewFolder, CommandError> {
        self.ensure_folder_fits(file)?;
        let folder = file.with_file_name(self.name.as_str());
        if self.is_kept && folder.exists() {
            return Ok(NewFolder::existing(&folder));
        }
        Ok(NewFolder::create(&folder, &self.project)?)
    }

    /// Describes the access for which the app needs consent, if any. The app's folder is beside `file` for a moment.
    pub fn demands(&mut self, file: &Path) -> Result<Option<String>, CommandError> {
        let _folder = self.folder_beside(file)?;
        apply::validate_briefly(file, &self.text)?;
        self.project.demand_shared_networks(&self.name, &apply::validate(file, &self.text)?.0);
        let list: String = self.project.demands.iter().flat_map(|demand| ["\n  ", demand]).collect();
        Ok((!list.is_empty()).then(|| {
            format!(
                "{} asks for access that can make it root on every radiator that runs it:{list}",
                self.name
            )
        }))
    }

    pub fn show(&self, paths: &Paths, proposal: &Proposal) {
        println!("home.yaml gets under `apps:`\n\n  {}\n", self.lines.join("\n  "));
        proposal.show(&Vec::from_iter(self.project.secrets.keys().map(String::as_str)));
        proposal.warn_of_firewall(paths);
        self.project.notes.iter().for_each(|note| eprintln!("{note}"));
    }

    /// Applies the proposal, and copies the app's first files. `own` is the user's home.yaml with the new folder beside it.
    pub fn declare(
        &self,
        paths: &Paths,
        mut proposal: Proposal,
        own: Option<(&HomeFile<'_>, NewFolder)>,
    ) -> Result<(), CommandError> {
        proposal.ensure_not_refused()?;
        let draft = own.as_ref().map(|(file, _)| file.draft(&self.text)).transpose()?;
        let updates = proposal.changed_images(&Default::default())?;
        let copies = std::mem::take(&mut proposal.copies);
        self.seal_and_apply(paths, proposal)?;

        if let Some(((file, folder), draft)) = own.zip(draft) {
            folder.keep();
            draft.save()?;
            crate::change::home_yaml::record_applied(paths, file.path, &self.text);
            print_step(&format!(
                "declared, and written to {} and the folder {} beside it",
                file.path.display(),
                self.name
            ));
        }
        updates.follow(paths, Default::default(), || copies.run(paths))
    }

    fn seal_and_apply(&self, paths: &Paths, proposal: Proposal) -> Result<(), CommandError> {
        let secrets = &self.project.secrets;
        let before: State = client::call(paths, request::State)?;
        if secrets.keys().any(|name| before.secrets.contains_key(name)) {
            return Err(CommandError::new(format!(
                "another command is adding {}; this one has changed nothing",
                self.name
            )));
        }

        let secrets = Vec::from_iter(secrets.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        let hint =
            "if `thermidor status` shows the app, `thermidor home-yaml --to FOLDER` writes out its files";
        execute_with_secrets(paths, proposal, &secrets, Some(&self.name), Some(hint.into()))
    }
}
