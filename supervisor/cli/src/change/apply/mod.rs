//! `thermidor apply`: reads home.yaml, shows what would change, asks, then applies it.

mod apps;
mod backup_sizes;
mod changed_images;
mod edited_folders;
mod hidden_data;
mod old_copy;
mod reader;
mod side_by_side;
#[cfg(test)]
mod sources_tests;
#[cfg(test)]
mod tests;

use super::certificates;
use crate::change::home_yaml::borrowed_files::BorrowedFiles;
use crate::change::home_yaml::local_files::{LocalFiles, absolute_path, missing_projects};
use crate::change::home_yaml::replaced_versions::record_replaced;
use crate::change::home_yaml::{HomeCopy, record_revision};
use crate::console::outcome::{self, Wait};
use crate::console::question::{can_ask, ensure_confirmed};
use crate::console::text_file;
use crate::every_day::checks::{firewall, is_witness};
use apps::{AppFolders, PendingCopies};
use changed_images::{ChangedImageArgs, ChangedImages, renew_images};
use clap::Args;
use edited_folders::{EditedFolders, FollowedApp};
use reader::{HomeReader, ParsedHome};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use thermidor_api::format::bytes;
use thermidor_api::ports::NeededPorts;
use thermidor_api::sources::SourceFiles;
use thermidor_api::states::RadiatorUse;
use thermidor_api::status::{HomeStatus, RadiatorLine};
use thermidor_api::{CommandError, client, request};
use thermidor_app_data::context_files::ContextFiles;
use thermidor_host::paths::Paths;
use thermidor_model::app_data::needs_import;
use thermidor_model::base64_bytes::SharedBytes;
use thermidor_model::place_address::PlaceKind;
use thermidor_model::spec::{HomeSpec, VolumeSpec};
use thermidor_model::state::{Role, State};
use thermidor_model::{RadiatorName, ServiceName, VolumeName};
use thermidor_network::PortHolder;
use thermidor_services::recipe;
use thermidor_yaml::{Difference, FormerDeclaration, Kind, Notice};

pub const STALE_MESSAGE: &str = "home.yaml was changed from elsewhere meanwhile; nothing was changed";

#[derive(Debug, Args)]
pub struct ApplyArgs {
    /// Path of the file; home.yaml in this folder if omitted.
    file: Option<PathBuf>,
    #[command(flatten)]
    consent: Consent,
    /// Change every service to the newest version of its image; without FILE, nothing else changes.
    #[arg(long, conflicts_with = "dry_run")]
    pull: bool,
    /// Replace the files in this app's folders that both it and you have changed.
    #[arg(long, value_name = "APP")]
    overwrite: Vec<ServiceName>,
    #[command(flatten)]
    images: ChangedImageArgs,
    #[command(flatten)]
    wait: Wait,
}

/// What a person agrees to beforehand.
#[derive(Debug, Args)]
pub struct Consent {
    /// Show what would change, and change nothing.
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(long, short)]
    pub yes: bool,
    /// Keep a target temperature that somebody has set, even in a room whose `comfort:` changes.
    #[arg(long)]
    pub keep_overrides: bool,
}

impl Consent {
    /// Whether a person is asked for the values that no flag gives. Otherwise they have their defaults.
    pub fn is_interactive(&self) -> bool {
        can_ask() && !self.yes && !self.dry_run
    }
}

pub fn main(paths: &Paths, args: &ApplyArgs) -> Result<(), CommandError> {
    let default_file = if args.pull { None } else { Some(Path::new("home.yaml")) };
    if let Some(file) = args.file.as_deref().or(default_file) {
        let text = read(file).map_err(|e| {
            if e.hint.is_none() && !file.exists() {
                e.with_hint("`thermidor edit` changes the home's own home.yaml, on any radiator")
            } else {
                e
            }
        })?;

        let (text, doubt) = old_copy::offer_update(paths, file, text, &args.consent)?;
        let mut proposal = Proposal::of(paths, file, text, args.consent.keep_overrides)?;
        if let Some(message) = doubt
            && !proposal.difference.is_empty()
        {
            eprintln!("warning: {message}");
        }
        proposal.find_edits(paths, args)?;
        carry_out(paths, proposal, &args.consent, &args.images, args.wait, || Ok(()), || Ok(()))?;
    }

    if args.pull { renew_images(paths) } else { Ok(()) }
}

/// Shows the plan, asks, and applies it. `confirmed` may still refuse after the question, and `applied` runs as soon
/// as the home has the text.
pub fn carry_out(
    paths: &Paths,
    mut proposal: Proposal,
    consent: &Consent,
    images: &ChangedImageArgs,
    wait: Wait,
    confirmed: impl FnOnce() -> Result<(), CommandError>,
    applied: impl FnOnce() -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    proposal.difference.refusals.extend(missing_places(proposal.state.spec(), &proposal.spec));
    proposal.show(&[]);
    proposal.warn_of_firewall(paths);
    let updates = proposal.changed_images(images)?;

    if consent.dry_run {
        return proposal.ensure_not_refused();
    }
    if proposal.hides_values {
        return Err(CommandError::new("a witness can't apply this; nothing was changed")
            .with_hint("run this on a radiator"));
    }

    // An unchanged declaration may still come with edits in folders, or with other source files.
    let edits = std::mem::take(&mut proposal.edits);
    if proposal.difference.is_empty() && proposal.contexts.is_empty() {
        if edits.sends_files() {
            proposal.confirm(consent)?;
        }
        let sent = edits.send(paths);
        if proposal.keep_sources(paths) {
            applied()?;
        }
        return sent;
    }

    if proposal.difference.is_empty() {
        eprintln!("This machine lacks a build context, which applying the file brings back.");
    }
    proposal.confirm(consent)?;
    confirmed()?;

    let copies = std::mem::take(&mut proposal.copies);
    let mut changed = proposal.changed_services();

    // The apps that restart must find their edits, so those are sent before the declaration.
    let (early, late) = edits.split(&proposal.spec, &changed);
    let sends_early = early.sends_files();
    if sends_early {
        edited_folders::ensure_acceptable(
            &client::call(paths, request::State)?,
            &proposal.spec,
            proposal.revision(),
        )?;
    }

    let sent_early = early.send(paths);
    let mut sent_late = Ok(());
    let state_before = proposal.state.clone();
    let executed = proposal.execute(paths);
    if executed.is_err() && sends_early {
        eprintln!("warning: the edits that were sent stay in their apps");
    }
    executed?;
    applied()?;
    eprintln!("Applied.");

    // Apps that wait for an import start only after the person's next command.
    changed.retain(|name| copies.imports.iter().all(|app| app.as_str() != name.as_str()));
    updates.follow(paths, wait, || {
        sent_late = late.send(paths);
        copies.run(paths)
    })?;
    sent_early?;
    sent_late?;

    crate::mail::accounts::await_declared_changes(paths, &state_before)?;
    if changed.is_empty() {
        Ok(())
    } else {
        wait.only_if_watched().until(paths, "`thermidor status` shows when the services run.", |home| {
            outcome::all_run(home, &changed)
        })
    }
}

/// Points to the home's copy of a file that this machine lacks.
fn with_hint_of_sources(paths: &Paths, reader: &HomeReader<'_>, error: CommandError) -> CommandError {
    // Errors in the file are reported without a daemon too.
    match client::call(paths, request::Sources) {
        Ok(Some(kept)) if reader.has_missed_one_of(&kept) => error
            .with_hint("the home keeps the files that were applied last: `thermidor home-yaml --update` adds those that are missing here"),
        _ => error,
    }
}

/// Takes the projects that the text names at their old paths, and that this machine lacks, from the home's copy.
fn borrow_projects(
    paths: &Paths,
    state: &State,
    file: &Path,
    text: &str,
) -> Result<BorrowedFiles, CommandError> {
    let mut missing = missing_projects(state, file);
    let reader = HomeReader::new(file)?;
    if missing.is_empty() || reader.check_briefly(text).is_ok() {
        return Ok(BorrowedFiles::default());
    }

    missing.retain(|folder| reader.has_looked_in(folder));
    let copy = HomeCopy::of(paths, state)?;
    LocalFiles::of(&copy, file)?.borrow(|path| missing.iter().any(|folder| path.starts_with(folder)))
}

/// The checked text of a home.yaml, and what it would change.
pub struct Proposal {
    file: PathBuf,
    pub text: String,
    spec: HomeSpec,
    /// The packed build contexts that this machine does not have.
    contexts: BTreeMap<String, SharedBytes>,
    keys: certificates::PrivateKeys,
    sources: SourceFiles,
    kept_sources: Option<SourceFiles>,
    state: State,
    /// Whether this machine is a witness, which can't compare the values that are sealed.
    hides_values: bool,
    keep_overrides: bool,
    pub difference: Difference,
    /// The copies to run after [`Self::execute`].
    pub copies: PendingCopies,
    arriving_bytes: BTreeMap<ServiceName, u64>,
    followed: Vec<FollowedApp>,
    edits: EditedFolders,
    /// The apps whose projects come from the home's copy.
    from_home: Vec<ServiceName>,
}

impl Proposal {
    /// Checks a text as the content of a file, which may not have it yet, and compares it with the home. Targets that
    /// people have set stay, except in a room whose `comfort:` the text changes.
    pub fn of(paths: &Paths, file: &Path, text: String, keep_overrides: bool) -> Result<Self, CommandError> {
        let state: Result<State, CommandError> = client::call(paths, request::State);
        let borrowed = match &state {
            Ok(state) => borrow_projects(paths, state, file, &text)?,
            Err(_) => BorrowedFiles::default(),
        };
        let reader = HomeReader::new(file)?.for_home(state.as_ref().ok());
        let parsed = reader.parse(&text).map_err(|e| with_hint_of_sources(paths, &reader, e))?;
        let mut sources = reader.sources(&text, &parsed);
        let ParsedHome { mut spec, notices, variables } = parsed;
        notices.iter().for_each(|notice| eprintln!("warning: {}:{notice}", notice.file));

        // Pack the build contexts and the apps' files, and keep those that this machine lacks.
        let mut contexts = pack_contexts(file, &mut spec)?;
        let mut folders = AppFolders::of(paths, file, &mut spec, state.as_ref().ok())?;
        let mut state =
            state.inspect_err(|_| folders.refusals.iter().for_each(|message| eprintln!("! {message}")))?;
        contexts.append(&mut folders.archives);
        let is_here = |hash: &str| {
            if state.is_context_file(hash) {
                ContextFiles::of(paths).read(hash).is_some()
            } else {
                state.contexts.contains_key(hash)
            }
        };
        contexts.retain(|hash, _| !is_here(hash.as_str()));

        let keys = certificates::read_keys(file, &text, &spec)?;
        let kept_sources = if is_witness(paths) { None } else { client::call(paths, request::Sources)? };
        if let Some((kept, declared)) = kept_sources.as_ref().zip(state.declared.as_ref()) {
            record_replaced(&mut sources, &text, kept, &declared.text);
        }

        let hides_values =
            state.declared.as_mut().is_some_and(|declared| declared.spec.assume_values_of(&spec));
        if hides_values {
            eprintln!("warning: a witness can't see whether a variable, a command or a URL has changed");
        }
        if state.members.values().any(|member| member.role == Role::Witness) {
            spec.unsealed_passwords(&variables).iter().for_each(|message| eprintln!("warning: {message}"));
        }

        // Carry over what the new declaration inherits from the old one.
        let old = state.declared.as_ref().map(|d| &d.spec);
        spec.keep_inner_ports(old);
        spec.back_up_new_services(old);
        spec.keep_folders_unprotected(old);

        // Compare the declaration with the home.
        let home: HomeStatus = client::call(paths, request::Status)?;
        let ended_targets = if keep_overrides { Vec::new() } else { state.targets_ended_by(&spec) };
        let mut difference = compare(old, &spec, &state, &home, &ended_targets);
        folders.changes.extend(hidden_data::changes(paths, &state, &spec));
        folders.add_to(&mut difference);
        difference.changes.extend(backup_sizes::changes(&spec, &state, &home, &folders.arriving_bytes));
        let kept_variables = kept_sources.as_ref().map(|it| &it.variables);
        let former = old.map(|spec| FormerDeclaration { spec, variables: kept_variables });
        let warnings = thermidor_yaml::guard_variables(former.as_ref(), &spec, &variables, &mut difference);
        warnings.iter().for_each(|message| eprintln!("warning: {message}"));
        thermidor_yaml::separate_networks(&mut spec, &state, &mut difference);
        // This comes after the networks, because another store is no reason to restart a service.
        let old_text = state.declared.as_ref().map_or("", |it| &it.text);
        thermidor_yaml::compare_stores(old_text, &text, &mut difference);

        let copies = folders.copies;
        let mut proposal = Self {
            from_home: Vec::new(),
            file: file.to_owned(),
            text,
            spec,
            contexts,
            keys,
            sources,
            kept_sources,
            state,
            hides_values,
            keep_overrides,
            difference,
            copies,
            arriving_bytes: folders.arriving_bytes,
            followed: folders.followed,
            edits: EditedFolders::default(),
        };
        proposal.record_borrowed(&borrowed);
        Ok(proposal)
    }

    /// Returns the names of the services that are new or changed.
    fn changed_services(&self) -> Vec<String> {
        let before = self.state.spec();
        let changed = self
            .spec
            .services
            .iter()
            .filter(|(name, new)| before.and_then(|old| old.services.get(*name)) != Some(new));
        changed.map(|(name, _)| name.to_string()).collect()
    }

    /// How much is to be copied into an app's volume.
    pub fn arriving_bytes(&self, app: &ServiceName) -> u64 {
        self.arriving_bytes.get(app).copied().unwrap_or(0)
    }

    /// Leaves an app's import to the caller, so that nobody is told to run it. Returns whether the app needs an import.
    pub fn take_import(&mut self, app: &ServiceName) -> bool {
        let Some(at) = self.copies.imports.iter().position(|it| it == app) else { return false };
        self.copies.imports.remove(at);
        let what = format!("apps.{app}.data");
        if let Some(change) = self.difference.changes.iter_mut().rfind(|change| change.what == what) {
            change.consequence = "imported next; the project runs until most of it is copied".into();
        }
        true
    }

    pub fn record_borrowed(&mut self, borrowed: &BorrowedFiles) {
        let is_borrowed = |path: &Path| absolute_path(path).is_ok_and(|it| borrowed.paths().contains(&it));
        for app in self.followed.iter_mut().filter(|app| is_borrowed(&app.project)) {
            app.folders.clear();
            self.from_home.push(app.name.clone());
        }
        if !borrowed.paths().is_empty() {
            self.keep_folder();
        }
    }

    /// Warns if the files may be older than the home's. `text` is the home.yaml before a command has added to it.
    pub fn warn_if_old(&self, paths: &Paths, text: &str) -> Result<(), CommandError> {
        old_copy::outdated_warning(paths, &self.state, &self.file, text)?
            .iter()
            .for_each(|warning| eprintln!("warning: {}", warning.message));
        Ok(())
    }

    /// Only `apply` itself sends edits: other commands change home.yaml, and nothing beside it.
    fn find_edits(&mut self, paths: &Paths, args: &ApplyArgs) -> Result<(), CommandError> {
        if let Some(name) =
            args.overwrite.iter().find(|name| self.followed.iter().all(|app| app.name != **name))
        {
            return Err(CommandError::new(format!(
                "--overwrite: home.yaml has no app {name}; nothing was changed"
            )));
        }

        if self.difference.refusals.is_empty() && !is_witness(paths) {
            self.edits = EditedFolders::find(paths, &self.state, &self.followed, &args.overwrite);
        }
        self.edits.settle(args.consent.is_interactive())
    }

    /// Prints the changes, and to stderr what is missing and why the home refuses them. `pending_secrets` names the
    /// secrets that will be set before the declaration is applied.
    pub fn show(&self, pending_secrets: &[&str]) {
        for app in &self.from_home {
            eprintln!("The project of {app} is not on this machine, so it comes from the home's copy.");
        }

        let mut shown = self.difference.clone();
        shown.changes.extend(self.edits.changes());
        if shown.is_empty() || !shown.changes.is_empty() {
            println!("{shown}");
        }

        let known = self
            .state
            .secrets
            .keys()
            .chain(self.keys.keys())
            .map(String::as_str)
            .chain(pending_secrets.iter().copied());
        self.spec
            .missing_secrets(&known.collect())
            .iter()
            .for_each(|message| eprintln!("warning: {message}"));

        let backup_warnings =
            self.spec.backup_warnings().into_iter().chain(self.spec.lending_warnings(&self.state));
        let mut unusable = crate::backups::backup::unusable_names(&self.spec, &self.state);
        if !self.spec.unknown_place_refusals(&self.state).is_empty() {
            unusable.clear();
        }
        backup_warnings
            .chain(unusable.into_iter().map(|it| it.warning))
            .for_each(|message| eprintln!("warning: {message}"));
        self.spec
            .exposure_warnings(self.state.spec())
            .iter()
            .for_each(|message| eprintln!("warning: {message}"));
        self.spec
            .own_channel_warnings(&self.state)
            .iter()
            .for_each(|message| eprintln!("warning: {message}"));
        self.blocked_ports().iter().for_each(|message| eprintln!("warning: {message}"));
        self.difference.refusals.iter().for_each(|message| eprintln!("! {message}"));
    }

    /// Warns of ports that this machine's firewall closes. `status` shows the closed ports of all radiators later.
    pub fn warn_of_firewall(&self, paths: &Paths) {
        if !is_witness(paths) {
            firewall::warn_of_closed(paths, &NeededPorts::of_services(self.spec.services.values()));
        }
    }

    /// Prints what happens to the services whose images this proposal changes.
    pub fn changed_images(&self, args: &ChangedImageArgs) -> Result<ChangedImages, CommandError> {
        ChangedImages::announce(&self.state, &self.spec, args)
    }

    /// Describes the new ports that another program holds on this machine. `status` covers all radiators later.
    fn blocked_ports(&self) -> Vec<String> {
        let ports = |spec: &HomeSpec| {
            let each = spec.services.iter().flat_map(|(name, service)| {
                // An app's port 53 is opened beside the machine's own name servers.
                let ports = recipe::ports(service).into_iter().map(|port| port.published);
                let ports =
                    ports.filter(|port| service.app.is_none() || *port != thermidor_network::DNS_PORT);
                ports.map(|port| (port, name.to_string())).collect::<Vec<_>>()
            });
            each.collect::<BTreeMap<u16, String>>()
        };
        let known = self.state.spec().map(ports).unwrap_or_default();

        // An app that waits for `import` is left out, because the import stops the project that holds its ports.
        let mut starting = self.spec.clone();
        starting.services.retain(|name, service| {
            !service
                .app
                .as_ref()
                .is_some_and(|app| needs_import(&app.awaited(self.state.settled_contents(name))))
        });

        let new = ports(&starting).into_iter().filter(|(port, _)| !known.contains_key(port));
        let describe = |(port, service): (u16, String)| {
            PortHolder::find(port)
                .map(|holder| format!("port {port} of {service} can't be opened here: {holder}"))
        };
        new.filter_map(describe).collect()
    }

    /// Returns the revision of the declaration with which this proposal was compared.
    pub fn revision(&self) -> u64 {
        self.state.declared.as_ref().map_or(0, |declared| declared.revision)
    }

    /// A text that was made from an earlier revision would undo what was applied since.
    pub fn ensure_revision(&self, made_from: u64) -> Result<(), CommandError> {
        if self.revision() == made_from {
            Ok(())
        } else {
            Err(CommandError::new(STALE_MESSAGE).with_hint("try again"))
        }
    }

    pub fn ensure_not_refused(&self) -> Result<(), CommandError> {
        if self.difference.refusals.is_empty() {
            Ok(())
        } else {
            Err(CommandError::new("the home refuses this home.yaml; nothing was changed"))
        }
    }

    /// Fails if the proposal can't be applied, or if nobody agrees.
    pub fn confirm(&self, consent: &Consent) -> Result<(), CommandError> {
        self.ensure_not_refused()?;
        if consent.yes {
            return Ok(());
        }

        let question =
            if self.copies.has_media { "Apply, and copy those folders all the same?" } else { "Apply?" };
        let mut losses = self.difference.changes.iter().filter(|it| it.loses || it.kind == Kind::Removed);
        let loss = if !self.difference.removes_or_loses() {
            ""
        } else if losses.all(backup_sizes::is_new_source) {
            "This may begin a large upload. "
        } else {
            "This removes or loses something. "
        };
        ensure_confirmed(&format!("{loss}{question}"), None)
    }

    /// Keeps the folder from which the files were first applied, for files that were written out from the home.
    pub fn keep_folder(&mut self) {
        if let Some(kept) = &self.kept_sources {
            self.sources.folder.clone_from(&kept.folder);
        }
    }

    pub fn execute(self, paths: &Paths) -> Result<(), CommandError> {
        certificates::seal(paths, &self.keys)?;

        let revision_was = self.revision();
        let apply = request::Apply {
            revision_was,
            text: self.text.clone(),
            spec: Box::new(self.spec),
            keep_overrides: self.keep_overrides,
            contexts: self.contexts,
            sources: Some(Box::new(self.sources)),
        };
        // Passing build contexts to the other radiators may take minutes.
        client::wait_for(paths, apply)?;

        record_revision(paths, &self.file, &self.text, revision_was + 1);
        certificates::delete_unused(paths, &self.state, &self.keys)
    }

    /// Where nothing changes, the files may still be new to the home: a comment differs, or an earlier version has
    /// applied them. The declaration is sent again as it is, so nothing restarts. A failure is only a warning, because
    /// an `apply` that changes nothing succeeds without a majority too. Returns whether the home has the files.
    fn keep_sources(mut self, paths: &Paths) -> bool {
        // The paths in the declaration are of that folder.
        self.keep_folder();
        let Self { file, text, spec, sources, kept_sources, state, .. } = self;
        let Some(mut declared) = state.declared else { return false };
        if is_witness(paths) {
            return false;
        }

        let stored = declared.spec.clone();
        declared.spec.take_written_from(&spec);
        let mut revision = declared.revision;
        if declared.text != text || declared.spec != stored || kept_sources.as_ref() != Some(&sources) {
            let again = request::Apply {
                revision_was: declared.revision,
                text: text.clone(),
                spec: Box::new(declared.spec),
                keep_overrides: true,
                contexts: BTreeMap::new(),
                sources: Some(Box::new(sources)),
            };
            if let Err(e) = client::wait_for(paths, again) {
                eprintln!("warning: the home has no copy of these files yet: {}", e.text);
                return false;
            }
            revision += 1;
            eprintln!("The home keeps a sealed copy of these files now.");
        }

        record_revision(paths, &file, &text, revision);
        true
    }
}

pub fn read(file: &Path) -> Result<String, CommandError> {
    if file.is_dir() {
        let name = file.display();
        return Err(CommandError::new(format!("can't read {name}: it is a folder")).with_hint(format!(
            "give the path of a home.yaml; a Compose project is named in that, as in `apps: {{ NAME: {name} }}`"
        )));
    }
    text_file::read(file).map_err(|e| CommandError::new(format!("can't read {}: {e}", file.display())))
}

/// Checks the text of a file, with the variables and the files beside it. Prints all errors, each with its line.
pub fn validate(file: &Path, text: &str) -> Result<(HomeSpec, Vec<Notice>), CommandError> {
    HomeReader::new(file)?.parse(text).map(|parsed| (parsed.spec, parsed.notices))
}

/// Fails with the errors of a text, without the lines around them, which may have passwords.
pub fn validate_briefly(file: &Path, text: &str) -> Result<(), CommandError> {
    HomeReader::new(file)?.check_briefly(text)
}

/// Packs every `build:` folder, so that each radiator that may run the service can build its image.
pub fn pack_contexts(
    file: &Path,
    spec: &mut HomeSpec,
) -> Result<BTreeMap<String, SharedBytes>, CommandError> {
    let folder = file.parent().map(Path::to_path_buf).unwrap_or_default();
    let mut packed = BTreeMap::new();
    let builds = spec.services.iter_mut().flat_map(|(name, service)| {
        let of_parts = service
            .app
            .iter_mut()
            .flat_map(|app| app.parts.values_mut().chain(app.on_demand.values_mut()))
            .map(|part| &mut part.build);
        of_parts.chain([&mut service.build]).flatten().map(move |build| (name, build))
    });

    for (name, build) in builds {
        let context = folder.join(&build.context);
        let refused = |e: std::io::Error| {
            let refused =
                CommandError::new(format!("{name}: can't read the build context {}: {e}", context.display()));
            match e.kind() {
                std::io::ErrorKind::FileTooLarge => refused
                    .with_hint("list what the image does not need in a file `.dockerignore` in that folder"),
                _ => refused,
            }
        };

        let bytes = thermidor_services::docker::pack_context(&context).map_err(refused)?;
        let hash = blake3::hash(&bytes).to_hex().to_string();
        build.hash = Some(hash.clone());
        packed.insert(hash, SharedBytes::from(bytes));
    }
    Ok(packed)
}

/// Returns the changes that the new declaration makes. Overrides that are kept do not count as changes.
fn compare(
    old: Option<&HomeSpec>,
    new: &HomeSpec,
    state: &State,
    home: &HomeStatus,
    ended_targets: &[RadiatorName],
) -> Difference {
    let mut now = state.clone();
    now.overrides.targets_c.retain(|room, _| ended_targets.contains(room));
    for line in &home.volumes {
        if let (Some(volume), Some(has_bytes)) =
            (now.volumes.get_mut(line.name.as_str()), line.not_grown_bytes)
        {
            // A size that was declared and never reached can be taken back.
            volume.size_bytes = has_bytes;
        }
    }

    let mut difference = thermidor_yaml::difference(old, new, &now);
    difference.refusals.extend(crate::heat::time_zone::refusal(old, new));
    difference.refusals.extend(oversized_volumes(new, state, home));
    difference.refusals.extend(new.backup_refusals(state));
    difference.refusals.extend(new.unknown_place_refusals(state));
    difference
}

/// Refuses new addresses of folders that do not exist. `add backup` creates its folder, and so skips this check.
fn missing_places(old: Option<&HomeSpec>, new: &HomeSpec) -> Vec<String> {
    let missing = new.backup_places.iter().filter(|(name, place)| {
        let known = old.and_then(|old| old.backup_places.get(*name));
        known.is_none_or(|known| known.address != place.address)
            && matches!(place.address.kind(), PlaceKind::Folder(path) if !Path::new(path).is_dir())
    });
    let refusals = missing.map(|(name, place)| {
        format!(
            "`backup_places.{name}`: this machine has no folder {}. Correct the address, mount the disk, or apply this \
             on the radiator that has it",
            place.address
        )
    });
    refusals.collect()
}

/// Refuses volumes that are new or to grow, and would be larger than the disk of every radiator.
fn oversized_volumes(new: &HomeSpec, state: &State, home: &HomeStatus) -> Vec<String> {
    let disk = |radiator: &RadiatorLine| Some((radiator.disk_size_bytes?, radiator.name.clone()));
    let radiators = home.radiators.iter().filter(|r| r.address.is_some() && r.heats != RadiatorUse::Witness);
    // An unreachable radiator may have a larger disk.
    let disks: Option<Vec<(u64, String)>> = radiators.map(disk).collect();
    let Some((most_bytes, largest)) = disks.and_then(|disks| disks.into_iter().max()) else { return vec![] };

    let grows = |name: &VolumeName, wanted_bytes| {
        state.volumes.get(name).is_none_or(|volume| wanted_bytes > volume.size_bytes)
    };
    let refused = new.volumes.iter().filter(|(name, volume)| {
        !volume.driver.is_folder() && volume.size_bytes > most_bytes && grows(name, volume.size_bytes)
    });
    let describe = |(name, volume): (&VolumeName, &VolumeSpec)| {
        format!(
            "volume {name} can't have {}: the largest disk, that of {largest}, has {} in all; give it a smaller `size:`",
            bytes(volume.size_bytes),
            bytes(most_bytes)
        )
    };
    refused.map(describe).collect()
}
