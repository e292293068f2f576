//! `thermidor add`: writes a service into home.yaml, applies that, and waits until the service answers.

mod draft;
mod new_service;
mod preflight;
mod startup_wait;

use self::draft::Draft;
use self::new_service::{FirstLogin, NewService, Recipe};
use self::startup_wait::StartupWait;
use super::apply::{self, Consent, Proposal};
use super::arguments::duration_s;
use super::checks::print_step;
use super::secret_input::read_hidden;
use crate::api::status::HomeStatus;
use crate::api::{CommandError, Request, client};
use crate::paths::Paths;
use clap::Args;
use std::fmt::Write as _;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::time::Duration;
use thermidor_model::spec::{self, Addition, Entry, HomeSpec};
use thermidor_model::state::{Role, State};

/// Length of a drawn password, and its letters: none that look alike.
const PASSWORD_GROUPS: usize = 4;
const PASSWORD_LETTERS: &[u8] = b"abcdefghjkmnpqrstuvwxyz23456789";

#[derive(Debug, Args)]
pub struct AddArgs {
    /// What to add.
    #[arg(value_enum)]
    service: Recipe,
    /// Domain of the mail addresses, such as example.org; asked for if omitted.
    #[arg(long)]
    domain: Option<String>,
    /// Name of the first mail account, such as `marie` for marie@example.org; asked for if omitted.
    #[arg(long, value_name = "NAME")]
    account: Option<String>,
    /// The home.yaml that gets the service; created if there is none.
    #[arg(long, value_name = "PATH", default_value = "home.yaml")]
    file: PathBuf,
    #[command(flatten)]
    consent: Consent,
    /// Do not wait until the service answers.
    #[arg(long)]
    no_wait: bool,
    /// How long to wait until the service answers. A small machine may have to build its image first.
    #[arg(long, value_name = "DURATION", default_value = "45m", hide = true)]
    give_up_after: String,
}

pub fn main(paths: &Paths, args: &AddArgs) -> Result<(), CommandError> {
    let limit = Duration::from_secs(duration_s(&args.give_up_after)?);
    let state: State = client::ask_for(paths, &Request::State)?;
    let home: HomeStatus = client::ask_for(paths, &Request::Status)?;
    let file = &args.file;
    let (before, is_new) = present(file, &state)?;
    let text = &before;
    let (old, _) = apply::validate(file, text)?;
    let there = [Some(&old), state.spec()].into_iter().flatten().find_map(|spec| args.service.find_in(spec));
    if let Some(there) = there {
        let what = args.service.name();
        let text = format!("this home has {what} already: the service {there}; nothing was changed");
        let account = args.account.as_deref().unwrap_or("NAME");
        return Err(CommandError::new(text).with_hint(match args.service {
            Recipe::Mail => format!("`thermidor mail account add {account}` gives it another account"),
            Recipe::Yacy => {
                format!("`thermidor service show {there}` shows it, and home.yaml has its settings")
            }
        }));
    }
    let new_service =
        args.service.new_service(args.domain.as_deref(), args.account.as_deref(), &old, &state, &home)?;
    let (text, additions) = extended(file, text, &old, &new_service)?;
    let mut proposal = Proposal::of(paths, file, text.clone(), args.consent.keep_overrides)?;
    // An old copy of the file would undo what was applied since.
    if state.declared.as_ref().is_some_and(|d| d.text != before) && proposal.difference.needs_consent() {
        let name = file.display();
        eprintln!(
            "warning: {name} is not the file that was applied last, and its other changes are applied too. If it is an \
             old copy, answer no and run `thermidor home-yaml > {name}`"
        );
    }
    proposal.show(Some(&new_service.login.secret));
    if args.consent.dry_run {
        print!("{}", if is_new { whole(file, &text) } else { parts(file, &additions) });
        return proposal.ensure_not_refused();
    }
    let (new, _) = apply::validate(file, &text)?;
    preflight::print(paths, &home, new.services.get(&new_service.service));
    let password = Password::of(&new_service.login, &state)?;
    proposal.confirm(&args.consent)?;
    let is_as_before = match is_new {
        true => !file.exists(),
        false => apply::read(file)? == before,
    };
    if !is_as_before {
        let text = format!("{} was changed meanwhile; nothing was changed by this command", file.display());
        return Err(CommandError::new(text).with_hint("run it again"));
    }
    let draft = Draft::of(file, &text)?;
    let copies = std::mem::take(&mut proposal.copies);
    carry_out(paths, proposal, &text, &new_service.login, &password)?;
    if let Password::Drawn(password) = &password {
        println!("{} has the password {password}", new_service.login.user);
        eprintln!("  It is shown only now. `thermidor secret set {}` changes it.", new_service.login.secret);
    }
    draft.save()?;
    print_step(&format!("declared, and written to {}", file.display()));
    copies.run(paths)?;
    if args.no_wait {
        eprintln!("`thermidor status` shows how the home follows.");
        return Ok(());
    }
    StartupWait {
        paths,
        new_service: &new_service,
        password: password.text(),
        authority_pem: &state.authority_pem,
        limit,
    }
    .wait()
}

/// The text of the file. If there is none: what the home has declared, or a new declaration of its radiators.
fn present(file: &Path, state: &State) -> Result<(String, bool), CommandError> {
    if file.try_exists().unwrap_or(true) {
        return Ok((apply::read(file)?, false));
    }
    Ok((state.declared.as_ref().map_or_else(|| founded(state), |d| d.text.clone()), true))
}

/// The first home.yaml of a home.
fn founded(state: &State) -> String {
    let home = state.home.as_ref().map(ToString::to_string).unwrap_or_default();
    let mut text = format!(
        "# What this home runs. After a change: `thermidor apply home.yaml`.\n\nhome: {home}\n\nradiators:\n"
    );
    let radiators = state.members.values().filter(|member| member.role == Role::Radiator);
    for (count, member) in radiators.enumerate() {
        let (heats, power) = match count {
            0 => (
                "    heats: room                   # or water",
                "    power: 250                    # W at full power",
            ),
            _ => ("    heats: room", "    power: 250"),
        };
        // Writing to a string can't fail.
        let _ = writeln!(text, "  {}:\n{heats}\n{power}", member.name);
    }
    text
}

/// The text with the service. Exactly that must come of it.
fn extended(
    file: &Path,
    text: &str,
    old: &HomeSpec,
    new_service: &NewService,
) -> Result<(String, Vec<Addition>), CommandError> {
    if let Some((new, additions)) = spec::extended(text, &new_service.entries) {
        let (spec, _) = apply::validate(file, &new)?;
        if spec::adds_only(old, &spec, &new_service.service) {
            return Ok((new, additions));
        }
    }
    let name = file.display();
    let secret = &new_service.login.secret;
    Err(CommandError::new(format!(
        "{name} has a form to which lines can't be added safely, such as `services: {{ ... }}`; nothing was changed"
    ))
    .with_hint(format!(
        "run `thermidor secret set {secret}`, add these lines to {name}, and run `thermidor apply {name}`:\n\n{}",
        sections(&new_service.entries)
    )))
}

/// Entries as they would be in a file of their own.
fn sections(entries: &[Entry]) -> String {
    let section = |entry: &Entry| {
        let lines: String = entry.lines.iter().map(|line| format!("  {line}\n")).collect();
        format!("{}:\n{lines}", entry.section)
    };
    entries.iter().map(section).collect::<Vec<_>>().join("\n").trim_end().to_string()
}

/// A new file, as `--dry-run` shows it.
fn whole(file: &Path, text: &str) -> String {
    format!("{} would be created:\n\n{}\n", file.display(), text.trim_end())
}

/// The lines that a file would get, as `--dry-run` shows them.
fn parts(file: &Path, additions: &[Addition]) -> String {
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

/// The password of a service's first login.
enum Password {
    /// Its secret was set before.
    Set,
    Typed(String),
    Drawn(String),
}

impl Password {
    fn of(login: &FirstLogin, state: &State) -> Result<Self, CommandError> {
        if state.secrets.contains_key(&login.secret) {
            eprintln!("The password of {} is the secret {}, which is set.", login.user, login.secret);
            return Ok(Self::Set);
        }
        if std::io::stdin().is_terminal() {
            let typed = read_hidden(&format!("Password of {} (Enter for a random one): ", login.user))?;
            if !typed.is_empty() {
                if read_hidden("The same password again: ")? != typed {
                    return Err(CommandError::new("the two passwords differ; nothing was changed")
                        .with_hint("run the command again"));
                }
                return Ok(Self::Typed(typed));
            }
        }
        let letter = |_| char::from(PASSWORD_LETTERS[rand::random_range(0..PASSWORD_LETTERS.len())]);
        let group = |_| (0..4).map(letter).collect::<String>();
        Ok(Self::Drawn((0..PASSWORD_GROUPS).map(group).collect::<Vec<_>>().join("-")))
    }

    fn text(&self) -> Option<&str> {
        match self {
            Self::Set => None,
            Self::Typed(text) | Self::Drawn(text) => Some(text),
        }
    }
}

/// Sets the password, then declares the service, which needs it to start. If the home refuses the declaration, nothing
/// is left of either.
fn carry_out(
    paths: &Paths,
    proposal: Proposal,
    text: &str,
    login: &FirstLogin,
    password: &Password,
) -> Result<(), CommandError> {
    let set = |value: Option<String>| {
        client::ask(paths, &Request::SetSecret { name: login.secret.clone(), value }).map(drop)
    };
    if let Some(password) = password.text() {
        set(Some(password.to_string()))?;
    }
    let Err(refused) = proposal.execute(paths) else { return Ok(()) };
    let with_password = |unknown: CommandError| match password {
        Password::Drawn(drawn) => {
            let user = &login.user;
            unknown.with_hint(format!(
                "the home may have accepted it: `thermidor status` shows that. {user} then has the password {drawn}"
            ))
        }
        _ => unknown,
    };
    // An answer that came too late is no refusal.
    let state: State = client::ask_for(paths, &Request::State).map_err(with_password)?;
    if state.declared.is_some_and(|declared| declared.text == text) {
        return Ok(());
    }
    if password.text().is_some() {
        set(None)?;
    }
    Err(refused)
}
