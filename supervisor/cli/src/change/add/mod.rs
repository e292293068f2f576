//! `thermidor add`: writes a service into home.yaml, applies that, and waits until the service answers.

pub(crate) mod backup;
mod backup_entry;
mod backup_target;
pub(crate) mod draft;
pub(crate) mod floating_address;
mod gateway;
pub(crate) mod home_file;
mod kept_app;
pub(crate) mod new_service;
pub(crate) mod password;
mod project;
pub(crate) mod startup_wait;
mod store_app;
mod store_command;
pub(crate) mod store_page;
mod stores;
mod tie_breaker;
pub(crate) mod vault;

use self::floating_address::AddressFlag;
use self::home_file::{HomeFile, extended};
use self::new_service::{AddAnswers, Recipe};
use self::password::Password;
use self::startup_wait::StartupWait;
use super::apply::{self, Consent};
use crate::arguments::{duration_s, usage_error};
use crate::every_day::checks::{self, clock, firewall, print_obstacle, print_step};
use clap::{Args, ValueEnum};
use std::path::{Path, PathBuf};
use std::time::Duration;
use thermidor_api::ports::NeededPorts;
use thermidor_api::status::HomeStatus;
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::spec::{HomeSpec, ServiceSpec, nearest};
use thermidor_model::state::State;
use thermidor_yaml::Addition;

#[derive(Debug, Args)]
pub struct AddArgs {
    /// What to add: the path of a Compose project, such as ./photos, an app of a store, mail, backup, tie-breaker (failover
    /// with two radiators), yacy (a search engine), jobs, or gateway (for a friend's closed home).
    #[arg(required_unless_present = "list")]
    service: Option<String>,
    /// For a tie-breaker: the backup place or friend; asked for if omitted.
    #[arg(value_name = "NAME")]
    place: Option<String>,
    #[command(flatten)]
    answers: AddAnswers,
    #[command(flatten)]
    backup: backup::BackupFlags,
    #[command(flatten)]
    floating: AddressFlag,
    /// The home.yaml that gets the service; created if there is none.
    #[arg(long, value_name = "PATH", default_value = "home.yaml")]
    file: PathBuf,
    #[command(flatten)]
    consent: Consent,
    /// Do not wait until the service answers, or until the first backup is done.
    #[arg(long)]
    no_wait: bool,
    /// How long to wait until the service answers. A small machine may have to build its image first.
    #[arg(long, value_name = "DURATION", default_value = "45m", hide = true)]
    give_up_after: String,
    #[command(flatten)]
    app: store_command::StoreFlags,
}

pub fn main(paths: &Paths, args: &AddArgs) -> Result<(), CommandError> {
    let wanted = args.service.as_deref().unwrap_or_default();
    let usage = |text: String| Err(usage_error(text));
    match Recipe::from_str(wanted, false) {
        _ if wanted == "tie-breaker" && args.app == Default::default() => {
            if args.answers != AddAnswers::default() || args.backup != Default::default() {
                return usage(
                    "a tie-breaker takes only a name, as in `thermidor add tie-breaker NAME`".into(),
                );
            }
            tie_breaker::add(paths, args)
        }
        _ if args.app == Default::default() && nearest(wanted, ["tie-breaker"]).is_some() => {
            Err(usage_error(format!("`{wanted}` can't be added"))
                .with_hint("did you mean `thermidor add tie-breaker`?"))
        }
        _ if args.place.is_some() => usage(
            "only `thermidor add tie-breaker` takes a second word, and none of the options for apps".into(),
        ),
        _ if args.app.list => args.app.print_list(paths, &args.file, wanted),
        _ if wanted == "backup" && args.app.store.is_none() => {
            let mut answers = AddAnswers::default();
            let mut app = store_command::StoreFlags::default();
            answers.gateway.public.clone_from(&args.answers.gateway.public);
            app.name.clone_from(&args.app.name);
            if answers != args.answers || app != args.app {
                return usage(
                    "a backup takes only `--to`, `--name`, `--takes-turns-with`, `--public` and `--lend`"
                        .into(),
                );
            }
            backup::add(paths, args)
        }
        _ if args.backup != Default::default() => {
            usage("`--to`, `--takes-turns-with` and `--lend` are for `thermidor add backup`".into())
        }
        Ok(recipe) if args.app == Default::default() => add_recipe(paths, recipe, args),
        Ok(_) if args.app.store.is_none() => {
            usage(format!("{wanted} is built in, and takes none of the options for apps of a store"))
        }
        _ if args.answers != AddAnswers::default() => usage(format!(
            "these options are for mail, yacy or gateway, not for `{wanted}`; an app takes `--web` and `--set`"
        )),
        _ if project::is_path(wanted) => project::add(paths, Path::new(wanted), args),
        _ => store_command::add(paths, wanted, args),
    }
}

fn add_recipe(paths: &Paths, recipe: Recipe, args: &AddArgs) -> Result<(), CommandError> {
    let limit = Duration::from_secs(duration_s(&args.give_up_after)?);
    let state: State = client::call(paths, request::State)?;
    let home: HomeStatus = client::call(paths, request::Status)?;
    let file = &args.file;
    let home_file = HomeFile::complete(paths, file, &state, &args.consent)?;
    let text = &home_file.text;
    let (old, _) = apply::validate(file, text)?;

    // A home that has a vault becomes a gateway by a change of that vault's settings.
    if let Some((vault, _)) = gateway::vault_in(&old)
        && recipe == Recipe::Gateway
    {
        recipe.ensure_own_flags(&args.answers)?;
        let passage = gateway::NewPassage::ask_for(&args.answers.gateway, &old, &state)?;
        let (text, lines) = passage.added_to(file, text, vault)?;
        let proposal = home_file.proposal(paths, &text, &args.consent)?;
        proposal.show(&[]);
        if args.consent.dry_run {
            print!("{lines}");
            return proposal.ensure_not_refused();
        }
        print_preflight(paths, &home, apply::validate(file, &text)?.0.services.get(vault));
        proposal.confirm(&args.consent)?;
        home_file.declare(paths, proposal, &[])?;
        println!("{}", passage.next_steps(&state));
        return Ok(());
    }

    ensure_absent(recipe, args, &old, &state)?;
    let new_service = recipe.new_service(recipe.name(), &args.answers, &old, &state, &home)?;
    let (text, additions) = extended(file, text, &old, &new_service)?;
    let (text, address) = args.floating.add_to(file, text, &state, &args.consent)?;
    let proposal = home_file.proposal(paths, &text, &args.consent)?;
    let login = new_service.login.as_ref();
    proposal.show(&Vec::from_iter(login.map(|login| login.secret.as_str())));

    if args.consent.dry_run {
        let address = address.map(|line| format!("\n{} would get at its end:\n\n{line}\n", file.display()));
        let added = additions_text(file, &additions) + &address.unwrap_or_default();
        print!("{}", if home_file.is_new { new_file_text(file, &text) } else { added });
        return proposal.ensure_not_refused();
    }

    let (new, _) = apply::validate(file, &text)?;
    print_preflight(paths, &home, new.services.get(&new_service.service));
    let password = login.map(|login| Password::of(login, &state)).transpose()?;
    proposal.confirm(&args.consent)?;
    home_file.declare(paths, proposal, &Vec::from_iter(login.zip(password.as_ref())))?;
    if let Some(domain) = login.and_then(|login| Some(login.user.split_once('@')?.1)) {
        eprintln!(
            "  `thermidor mail setup {domain}` adds DNS records, signatures, a certificate and the spam filter."
        );
    }

    if args.no_wait {
        eprintln!("`thermidor status` shows the progress.");
        return Ok(());
    }
    StartupWait {
        paths,
        service: &new_service.service,
        endpoint: &new_service.endpoint,
        user: login.map_or("", |login| &login.user),
        password: password.as_ref().and_then(Password::text),
        limit,
    }
    .wait()
}

/// Fails if the file or the home has a service of this recipe already.
fn ensure_absent(recipe: Recipe, args: &AddArgs, old: &HomeSpec, state: &State) -> Result<(), CommandError> {
    let existing = [Some(old), state.spec()].into_iter().flatten().find_map(|spec| recipe.find_in(spec));
    let Some(there) = existing else { return Ok(()) };

    let what = recipe.name();
    let text = format!("this home has {what} already: the service {there}; nothing was changed");
    let account = args.answers.account.as_deref().unwrap_or("NAME");
    Err(CommandError::new(text).with_hint(match recipe {
        Recipe::Mail => format!("`thermidor mail account add {account}` gives it another account"),
        Recipe::Yacy | Recipe::Jobs | Recipe::Gateway => {
            format!("`thermidor service show {there}` shows it, and home.yaml has its settings")
        }
    }))
}

/// Describes a new file, as `--dry-run` shows it.
fn new_file_text(file: &Path, text: &str) -> String {
    format!("{} would be created:\n\n{}\n", file.display(), text.trim_end())
}

/// The lines that a file would get, as `--dry-run` shows them.
fn additions_text(file: &Path, additions: &[Addition]) -> String {
    let part = |a: &Addition| {
        format!(
            "{} would get after line {}:\n\n{}\n",
            file.display(),
            a.after,
            a.lines.join("\n").trim_matches('\n')
        )
    };
    additions.iter().map(part).collect::<Vec<_>>().join("\n")
}

/// Prints what would be in a new service's way, before it is declared. The radiators' daemons check the engines
/// and disks, because the service may run on any of them.
pub fn print_preflight(paths: &Paths, home: &HomeStatus, service: Option<&ServiceSpec>) {
    let troubles =
        home.radiators.iter().flat_map(|r| r.troubles.iter().map(|problem| format!("{}: {problem}", r.name)));
    let troubles: Vec<String> = troubles.collect();
    troubles.iter().for_each(|problem| print_obstacle(problem));
    if troubles.is_empty() {
        print_step("no radiator reports a problem with its container engine or its disk");
    }

    let needed = NeededPorts::of_services(service);
    if let Some((report, own)) =
        checks::query_peers(paths, &needed.to_try()).zip(firewall::own_address(paths))
    {
        clock::check(&report.peers).print();
        firewall::check(&needed, own, &report.peers).iter().for_each(checks::Finding::print);
    }
}
