//! `thermidor mail setup`: asks, checks, writes home.yaml, applies it, and sees to the DNS records. Each step leaves
//! alone what is done, so it can be run again.

mod answers;
mod gateway;
mod settings_text;
mod started;

use self::answers::{AnsweredKey, COMMAND, DnsFlags, RelayFlags, foreign_secret};
use self::settings_text::{MailSwitch, SettingsText};
use self::started::StartedMail;
use super::dns;
use crate::change::add::floating_address::AddressFlag;
use crate::change::add::home_file::{HomeFile, extended};
use crate::change::add::new_service::{
    AddAnswers, FirstLogin, Recipe, account_line, domain_of, first_account,
};
use crate::change::add::password::Password;
use crate::change::apply::Consent;
use crate::change::{add, apply};
use clap::{Args, ValueEnum};
use std::collections::BTreeSet;
use std::path::PathBuf;
use thermidor_api::status::HomeStatus;
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::mail::findings::{CheckFinding, CheckVerdict};
use thermidor_model::spec::{HomeSpec, MailSpec, RecipeSpec};
use thermidor_model::{ServiceName, State};
use thermidor_yaml::NewKey;

#[derive(Debug, Args)]
pub struct SetupArgs {
    /// Domain of the mail addresses, such as example.org.
    #[arg(value_parser = domain_of)]
    domain: String,
    /// Name of the first mail account, such as `marie` for marie@example.org; asked for if omitted.
    #[arg(long, value_name = "NAME")]
    account: Option<String>,
    /// Name of the mail server; `mail.` and the domain if omitted.
    #[arg(long, value_name = "NAME", value_parser = domain_of)]
    hostname: Option<String>,
    #[command(flatten)]
    dns: DnsFlags,
    #[command(flatten)]
    relay: RelayFlags,
    #[command(flatten)]
    floating: AddressFlag,
    #[command(flatten)]
    gateway: gateway::GatewayFlag,
    /// What to leave off, with commas.
    #[arg(long, value_enum, value_name = "LIST", value_delimiter = ',')]
    without: Vec<MailSwitch>,
    /// The home.yaml that gets the settings; created if there is none.
    #[arg(long, value_name = "PATH", default_value = "home.yaml")]
    file: PathBuf,
    #[command(flatten)]
    consent: Consent,
    /// End once home.yaml is applied; the DNS records are left for another run.
    #[arg(long)]
    no_wait: bool,
}

/// home.yaml with all that the command adds.
struct MailDraft<'a> {
    settings: SettingsText<'a>,
    /// The account that is new.
    first: Option<FirstLogin>,
    /// The secrets of the provider and the relay that are new.
    foreign: Vec<FirstLogin>,
}

pub fn setup(paths: &Paths, service: ServiceName, args: SetupArgs) -> Result<(), CommandError> {
    let state: State = client::call(paths, request::State)?;
    let home: HomeStatus = client::call(paths, request::Status)?;
    let home_file = HomeFile::complete(paths, &args.file, &state, &args.consent)?;
    let mut draft = MailDraft::of(&home_file.text, &service, &args, &state, &home)?;
    let spec = draft.add_features(&args)?;
    (draft.settings.text, _) =
        args.floating.add_to(&args.file, draft.settings.text, &state, &args.consent)?;

    eprintln!("Checking the line and the domain. Nothing is changed yet.");
    let findings = dns::check_before(paths, &service, settings_of(&spec, &service)?.clone())?;
    let with_gateway = args.gateway.add_to(&args.file, &draft.settings.text, (&spec, &state), &findings)?;
    // The findings are about the home's own line, which mail does not use if it has a gateway.
    let findings = if with_gateway.is_some() { Vec::new() } else { findings };
    draft.settings.text = with_gateway.unwrap_or(draft.settings.text);
    let relay = if draft.settings.has("relay") {
        None
    } else {
        args.relay.answered(findings.iter().any(hinders_sending), &args.file)?
    };
    let spec = draft.add_answers(Vec::new(), relay)?;

    let text = &draft.settings.text;
    let proposal = home_file.proposal(paths, text, &args.consent)?;
    proposal.show(&draft.new_secrets()?);
    if args.consent.dry_run {
        print!("{}", new_lines(&args, &home_file, text));
        return proposal.ensure_not_refused();
    }
    proposal.ensure_not_refused()?;

    if *text != home_file.text || !proposal.difference.is_empty() {
        add::print_preflight(paths, &home, spec.services.get(&service));
        let mut secrets = Vec::new();
        for login in &draft.foreign {
            secrets.push((login, foreign_secret(login, &state)?));
        }
        if let Some(login) = &draft.first {
            secrets.push((login, Password::of(login, &state)?));
        }
        proposal.confirm(&args.consent)?;
        let secrets: Vec<_> = secrets.iter().map(|(login, password)| (*login, password)).collect();
        home_file.declare(paths, proposal, &secrets)?;
    }

    if args.no_wait {
        eprintln!("`thermidor status` shows the progress. Run this command again for the DNS records.");
        return Ok(());
    }
    let settings = settings_of(&spec, &service)?;
    let account = account_names(settings, &service, &state).first().map_or("NAME", |name| name.as_str());
    StartedMail { paths, service: &service, spec: &spec, settings, account }.finish()
}

fn settings_of<'s>(spec: &'s HomeSpec, service: &ServiceName) -> Result<&'s MailSpec, CommandError> {
    match spec.services.get(service).and_then(|service| service.recipe.as_ref()) {
        Some(RecipeSpec::Mail(settings)) => Ok(settings),
        _ => Err(CommandError::new(format!(
            "{service} is not a service with the recipe `mail`; nothing was changed"
        ))
        .with_hint("`--service NAME` gives mail another name")),
    }
}

/// Returns the accounts of home.yaml, then those that were made by command.
fn account_names<'a>(settings: &'a MailSpec, service: &ServiceName, state: &'a State) -> Vec<&'a String> {
    let by_command = state.mail_accounts.get(service).into_iter().flat_map(|accounts| accounts.keys());
    settings.accounts.keys().chain(by_command).collect()
}

/// Returns the key that gives a new account the aliases `postmaster` and `abuse`, as far as they are nobody's.
/// Without it their mail would move to each new account that is first by name.
fn duty_aliases(account: &str, mail: Option<&MailSpec>, service: &ServiceName, state: &State) -> String {
    let mut taken = vec![account];
    for (name, made) in state.mail_accounts.get(service).into_iter().flatten() {
        taken.push(name);
        taken.extend(made.aliases.iter().map(String::as_str));
    }
    let by_command = state.mail.get(service).into_iter().flat_map(|records| records.people.aliases.keys());
    let declared = mail.into_iter().flat_map(|mail| mail.features.aliases.keys());
    taken.extend(by_command.chain(declared).filter_map(|alias| alias.split('@').next()));

    let free: Vec<&str> = ["postmaster", "abuse"].into_iter().filter(|duty| !taken.contains(duty)).collect();
    if free.is_empty() { String::new() } else { format!(", aliases: [ {} ]", free.join(", ")) }
}

/// Whether a finding is a problem that a relay would solve. A relay does not help a domain on a block list.
fn hinders_sending(finding: &CheckFinding) -> bool {
    let is_about_the_line = match finding.key.strip_prefix("block-list/") {
        Some(list) => !list.contains('/'),
        None => ["port-25-out", "port-25-sender", "reverse-name", "dynamic-address"]
            .contains(&finding.key.as_str()),
    };
    is_about_the_line && finding.verdict == CheckVerdict::Problem
}

/// Returns what `--dry-run` shows of the file. Lines are only added, or get keys in braces.
fn new_lines(args: &SetupArgs, home_file: &HomeFile<'_>, text: &str) -> String {
    let name = args.file.display();
    if home_file.is_new {
        return format!("{name} would be created:\n\n{}\n", text.trim_end());
    }
    let old: BTreeSet<&str> = home_file.text.lines().collect();
    let new: Vec<&str> = text.lines().filter(|line| !old.contains(line)).collect();
    if new.is_empty() { String::new() } else { format!("{name} would get:\n\n{}\n", new.join("\n")) }
}

impl<'a> MailDraft<'a> {
    /// Begins a draft that has the service, the domain and an account.
    fn of(
        text: &str,
        service: &'a ServiceName,
        args: &'a SetupArgs,
        state: &State,
        home: &HomeStatus,
    ) -> Result<Self, CommandError> {
        let file = &args.file;
        let domain = &args.domain;
        let (old, _) = apply::validate(file, text)?;
        if old.services.contains_key(service) {
            let settings = SettingsText::of(file, service, text.to_owned());
            let mut draft = Self { settings, first: None, foreign: Vec::new() };
            draft.complete(settings_of(&old, service)?, service, args, state)?;
            return Ok(draft);
        }

        if state.spec().is_some_and(|spec| spec.services.contains_key(service)) {
            let name = file.display();
            return Err(CommandError::new(format!(
                "the home has the service {service}, but {name} lacks it; nothing was changed"
            ))
            .with_hint(format!("if that is an old copy, run `thermidor home-yaml --update {name}`")));
        }
        if let Some(other) = old.services.keys().find(|other| settings_of(&old, other).is_ok()) {
            return Err(CommandError::new(format!(
                "the mail of this home is the service {other}; nothing was changed"
            ))
            .with_hint(format!("add `--service {other}`")));
        }

        let account = first_account(COMMAND, args.account.as_deref(), domain)?;
        let mut new = Recipe::Mail.new_service(
            service.as_str(),
            &AddAnswers {
                domain: Some(domain.to_string()),
                account: Some(account.clone()),
                ..AddAnswers::default()
            },
            &old,
            state,
            home,
        )?;

        let plain = account_line(&account, "");
        let duties = duty_aliases(&account, None, service, state);
        for line in new.entries.iter_mut().flat_map(|entry| &mut entry.lines).filter(|line| **line == plain) {
            *line = account_line(&account, &duties);
        }
        let (text, _) = extended(file, text, &old, &new)?;
        Ok(Self { settings: SettingsText::of(file, service, text), first: new.login, foreign: Vec::new() })
    }

    /// Gives a service that exists the domain, and an account if it has none.
    fn complete(
        &mut self,
        mail: &MailSpec,
        service: &ServiceName,
        args: &SetupArgs,
        state: &State,
    ) -> Result<(), CommandError> {
        let name = args.file.display();
        let domain = &args.domain;
        let mut keys = Vec::new();
        if mail.all_domains().all(|own| own != domain) {
            if self.settings.has("domains") {
                return Err(CommandError::new(format!(
                    "{service} does not have the domain {domain}; nothing was changed"
                ))
                .with_hint(format!("add it to `domains:` in {name}, and run this again")));
            }
            keys.push(NewKey { key: "domains".into(), value: format!("[ {domain} ]"), comment: "" });
        }

        let known = account_names(mail, service, state);
        let takes_first = known.is_empty() && !self.settings.has("accounts");
        if takes_first || args.account.is_some() {
            let account = first_account(COMMAND, args.account.as_deref(), domain)?;
            if takes_first {
                let login = self.first.insert(FirstLogin::of_mail(&account, domain));
                let duties = duty_aliases(&account, Some(mail), service, state);
                let value = format!("{{ {account}: {{ password: \"secret:{}\"{duties} }} }}", login.secret);
                keys.push(NewKey { key: "accounts".into(), value, comment: "" });
            } else if !known.contains(&&account) {
                return Err(CommandError::new(format!(
                    "{account} would not be the first account of {service}; nothing was changed"
                ))
                .with_hint(format!(
                    "leave `--account` out; `thermidor mail account add {account}` makes it"
                )));
            }
        }
        self.settings.add(keys).map(drop)
    }

    /// Adds all settings that are known before the checks.
    fn add_features(&mut self, args: &SetupArgs) -> Result<HomeSpec, CommandError> {
        let hostname =
            args.hostname.clone().map(|value| NewKey { key: "hostname".into(), value, comment: "" });
        let switches =
            MailSwitch::value_variants().iter().map(|switch| switch.key(!args.without.contains(switch)));

        let flags = [
            ("hostname", hostname.is_some()),
            ("dns", args.dns != DnsFlags::default()),
            ("relay", args.relay.is_relay_given()),
        ];
        let flagged = flags.into_iter().filter(|(_, is_given)| *is_given).map(|(key, _)| key.into());
        for key in flagged.chain(args.without.iter().map(|switch| switch.key(false).key)) {
            self.settings.warn_if_kept(&key);
        }

        let dns = (!self.settings.has("dns")).then(|| args.dns.answered()).transpose()?;
        let relay = if self.settings.has("relay") { None } else { args.relay.answered(false, &args.file)? };
        self.add_answers(hostname.into_iter().chain(switches).collect(), dns.into_iter().chain(relay))
    }

    fn add_answers(
        &mut self,
        mut keys: Vec<NewKey>,
        answers: impl IntoIterator<Item = AnsweredKey>,
    ) -> Result<HomeSpec, CommandError> {
        for answered in answers {
            keys.push(answered.key);
            self.foreign.extend(answered.secrets);
        }
        self.settings.add(keys)
    }

    /// Names the new secrets. An account called `dns` or `relay` must not share its password with a provider.
    fn new_secrets(&self) -> Result<Vec<&str>, CommandError> {
        let mut names: Vec<&str> = Vec::new();
        for FirstLogin { secret, .. } in self.first.iter().chain(&self.foreign) {
            if names.contains(&secret.as_str()) {
                return Err(CommandError::new(format!(
                    "the secret {secret} would have two uses; nothing was changed"
                ))
                .with_hint("give the account another name, or the secret with `--dns-set KEY=secret:NAME`"));
            }
            names.push(secret);
        }
        Ok(names)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use thermidor_model::testing::serving_home;

    const HOME: &str = "home: maison\nradiators:\n  salon: { heats: room, power: 250 }\n";

    #[derive(Parser)]
    struct SetupLine {
        #[command(flatten)]
        args: SetupArgs,
    }

    /// The text, the settings and the new secrets that a command line makes of a file.
    fn drafted(text: &str, service: &str, line: &str) -> Result<(String, MailSpec, String), CommandError> {
        let folder = tempfile::tempdir().unwrap();
        let args = SetupLine::parse_from(["setup"].into_iter().chain(line.split(' '))).args;
        let args = SetupArgs { file: folder.path().join("home.yaml"), ..args };
        let service = ServiceName::new(service).unwrap();
        let state = serving_home(1, 1);
        let mut draft = MailDraft::of(text, &service, &args, &state, &HomeStatus::of(&state, None))?;
        let spec = draft.add_features(&args)?;
        Ok((
            draft.settings.text.clone(),
            settings_of(&spec, &service)?.clone(),
            draft.new_secrets()?.join(" "),
        ))
    }

    #[test]
    fn a_new_service_gets_everything_and_a_second_run_nothing() {
        let line = "Example.org --account marie --dns desec --relay smtp.example.net --relay-user m --without calendars";
        let (text, mail, secrets) = drafted(HOME, "post", line).unwrap();
        assert!(text.starts_with(HOME) && mail.domain == "example.org", "{text}");
        assert_eq!(secrets, "mail/marie mail/dns mail/relay");
        let features = &mail.features;
        assert!(
            features.acme
                && features.dkim
                && features.pages
                && !features.calendars
                && features.relays.len() == 1
        );

        for again in [line, "example.org"] {
            assert_eq!(drafted(&text, "post", again).unwrap(), (text.clone(), mail.clone(), String::new()));
        }

        let (text, mail, _) = drafted(&text, "post", "example.net").unwrap();
        assert_eq!(Vec::from_iter(mail.all_domains()), ["example.org", "example.net"]);
        let hint = |service, line| drafted(&text, service, line).unwrap_err().hint.unwrap();
        assert!(hint("post", "example.com").contains("`domains:`"));
        assert!(hint("post", "example.org --account paul").contains("mail account add paul"));
        assert!(hint("letters", "example.org").contains("--service post"));
        assert!(hint("mail", "example.org").contains("old copy"));
    }

    #[test]
    fn a_service_without_accounts_gets_the_first_also_in_braces() {
        let text = format!(
            "{HOME}services: {{ post: {{ recipe: mail, settings: {{ domain: example.org }}, volumes: [ post ] }} }}\n\
             volumes:\n  post: {{ size: 1g }}\n"
        );
        let (_, mail, secrets) = drafted(&text, "post", "example.org --account marie --dns manual").unwrap();
        assert!(
            mail.accounts.contains_key("marie") && mail.features.dns.is_some() && secrets == "mail/marie"
        );
        let refused = drafted(&text, "post", "example.org --account dns --dns desec").unwrap_err();
        assert!(refused.to_string().contains("mail/dns would have two uses"), "{refused}");
    }

    #[test]
    fn a_relay_is_offered_only_for_what_it_cures() {
        let hinders = |key: &str, verdict| hinders_sending(&CheckFinding::new(key, verdict, String::new()));
        assert!(
            hinders("port-25-out", CheckVerdict::Problem)
                && hinders("block-list/a.example", CheckVerdict::Problem)
        );
        assert!(!hinders("reverse-name", CheckVerdict::Unchecked));
        assert!(!hinders("block-list/a.example/example.org", CheckVerdict::Problem));
    }

    #[test]
    fn the_first_account_gets_the_mail_of_postmaster_and_abuse() {
        let aliases = |account: &str| {
            let (_, mail, _) =
                drafted(HOME, "post", &format!("example.org --account {account} --dns manual")).unwrap();
            Vec::from_iter(mail.accounts[account].aliases.clone())
        };
        assert_eq!(aliases("marie"), ["abuse", "postmaster"]);
        assert_eq!(aliases("postmaster"), ["abuse"]);
    }
}
