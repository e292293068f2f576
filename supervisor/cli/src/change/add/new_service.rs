//! The services that `thermidor add` knows: what it asks for, and the lines that home.yaml gets.

use super::gateway::{GatewayAnswers, NewPassage};
use super::home_file::quoted;
use crate::arguments::usage_error;
use crate::console::question::{answer, answer_or_default};
use clap::{Args, ValueEnum};
use thermidor_api::CommandError;
use thermidor_api::status::HomeStatus;
use thermidor_model::ServiceName;
use thermidor_model::spec::{
    self, CrawledSite, HomeSpec, JOBS_DATA, PROBE_ACCOUNT, RecipeSpec, YACY_NETWORKS,
};
use thermidor_model::state::State;
use thermidor_yaml::Entry;

/// Column of the comments in home.yaml, from the beginning of an entry.
const COMMENTS_AT: usize = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Recipe {
    /// A mail server: SMTP and IMAP.
    Mail,
    /// The search engine YaCy.
    Yacy,
    /// The service that takes batch jobs.
    Jobs,
    /// Passes connections from the internet on to a friend's closed home.
    Gateway,
}

/// The flags that answer what `add` would ask.
#[derive(Debug, Default, PartialEq, Args)]
pub struct AddAnswers {
    /// Domain of the mail addresses, such as example.org; asked for if omitted.
    #[arg(long)]
    pub domain: Option<String>,
    /// Name of the first mail account, such as `marie` for marie@example.org; asked for if omitted.
    #[arg(long, value_name = "NAME")]
    pub account: Option<String>,
    /// YaCy's mode: the public network, a portal of your own web sites, or your LAN; asked for if omitted.
    #[arg(long, value_parser = YACY_NETWORKS)]
    pub network: Option<String>,
    /// A first site for YaCy to index; asked for if omitted.
    #[arg(long, value_name = "URL")]
    pub site: Option<String>,
    #[command(flatten)]
    pub gateway: GatewayAnswers,
}

/// A service to add.
#[derive(Debug)]
pub struct NewService {
    pub service: ServiceName,
    pub entries: Vec<Entry>,
    pub login: Option<FirstLogin>,
    pub endpoint: Endpoint,
}

/// Who can use the service first.
#[derive(Debug)]
pub struct FirstLogin {
    pub user: String,
    /// Name of the secret with the password.
    pub secret: String,
}

impl FirstLogin {
    pub fn of_mail(account: &str, domain: &str) -> Self {
        Self { user: format!("{account}@{domain}"), secret: format!("mail/{account}") }
    }
}

/// How a service shows that it answers.
#[derive(Debug)]
pub enum Endpoint {
    /// IMAP and SMTP, by a server of this name.
    Mail { hostname: String },
    /// SMTP alone, for a server whose certificate may be another than the home's own.
    Submission,
    /// A page over HTTP.
    Page { port: u16 },
    /// The greeting of the server of jobs.
    Jobs,
    /// No probe, because a vault listens only once the home has a friend. The text has the steps that follow.
    AfterPairing(String),
}

impl Recipe {
    /// The name of the service and of its volume.
    pub fn name(self) -> &'static str {
        match self {
            Self::Mail => "mail",
            Self::Yacy => "yacy",
            Self::Jobs => "jobs",
            Self::Gateway => "vault",
        }
    }

    /// Returns the home's service that has this recipe's name, or uses this recipe.
    pub fn find_in(self, spec: &HomeSpec) -> Option<ServiceName> {
        let is_same_recipe = |recipe: &RecipeSpec| {
            matches!(
                (self, recipe),
                (Self::Mail, RecipeSpec::Mail(_))
                    | (Self::Yacy, RecipeSpec::Yacy(_))
                    | (Self::Jobs, RecipeSpec::Jobs)
            )
        };
        let mut all = spec.services.iter();
        all.find(|(name, s)| name.as_str() == self.name() || s.recipe.as_ref().is_some_and(is_same_recipe))
            .map(|(name, _)| name.clone())
    }

    pub fn ensure_own_flags(self, answers: &AddAnswers) -> Result<(), CommandError> {
        let usage = |text| Err(usage_error(text));
        if self != Self::Mail && (answers.domain.is_some() || answers.account.is_some()) {
            usage("`--domain` and `--account` are for mail")
        } else if self != Self::Yacy && (answers.network.is_some() || answers.site.is_some()) {
            usage("`--network` and `--site` are for YaCy")
        } else if self != Self::Gateway && answers.gateway != GatewayAnswers::default() {
            usage("`--for`, `--public` and `--ports` are for a gateway")
        } else {
            Ok(())
        }
    }

    pub fn new_service(
        self,
        name: &str,
        answers: &AddAnswers,
        old: &HomeSpec,
        state: &State,
        home: &HomeStatus,
    ) -> Result<NewService, CommandError> {
        let domain = answers.domain.as_deref();
        let account = answers.account.as_deref();
        self.ensure_own_flags(answers)?;

        let (lines, login, endpoint, wanted_gib) = match self {
            Self::Mail => {
                let domain = answer("add", "Domain of the mail addresses", "--domain", domain, domain_of)?;
                let account = first_account("add", account, &domain)?;
                let login = FirstLogin::of_mail(&account, &domain);
                (
                    mail_lines(name, &domain, &account),
                    Some(login),
                    Endpoint::Mail { hostname: format!("mail.{domain}") },
                    50,
                )
            }
            Self::Yacy => {
                let login = FirstLogin { user: "admin".into(), secret: "yacy".into() };
                (yacy_lines(answers)?, Some(login), Endpoint::Page { port: 8090 }, 50)
            }
            Self::Jobs => {
                let volumes = with_comment(
                    &format!("  volumes: [ \"{name}:{JOBS_DATA}\" ]"),
                    "images, inputs and results",
                );
                let recipe = with_comment("  recipe: jobs", "takes `thermidor job run`");
                (vec![format!("{name}:"), recipe, volumes], None, Endpoint::Jobs, 50)
            }
            Self::Gateway => {
                let passage = NewPassage::ask_for(&answers.gateway, old, state)?;
                (passage.vault_lines(name), None, Endpoint::AfterPairing(passage.next_steps(state)), 10)
            }
        };

        let mut entries = vec![Entry { section: "services", lines }];
        if !old.volumes.contains_key(name) {
            let size = size(name, state, home, wanted_gib);
            let line = with_comment(&format!("{name}: {{ size: {size} }}"), "it can grow, but not shrink");
            entries.push(Entry { section: "volumes", lines: vec![line] });
        }
        let service = ServiceName::new(name)?;
        Ok(NewService { service, entries, login, endpoint })
    }
}

/// Appends a comment to a line, aligned with the comments of other lines.
pub(super) fn with_comment(line: &str, comment: &str) -> String {
    format!("{line:<width$}# {comment}", width = COMMENTS_AT.max(line.chars().count() + 1))
}

fn mail_lines(name: &str, domain: &str, account: &str) -> Vec<String> {
    vec![
        format!("{name}:"),
        with_comment("  recipe: mail", "SMTP on 25, 465 and 587, IMAP on 993"),
        "  settings:".into(),
        with_comment(&format!("    domain: {domain}"), &format!("its MX record names mail.{domain}")),
        with_comment("    dots_in_folders: true", "allows names such as Dr. Weber"),
        "    accounts:".into(),
        account_line(account, ""),
        with_comment(&format!("  volumes: [ \"{name}:/srv/mail\" ]"), "mailboxes, queue and keys"),
    ]
}

/// Returns an account's line in home.yaml. `more` has further keys, each after a comma.
pub fn account_line(account: &str, more: &str) -> String {
    format!("      {account}: {{ password: secret:mail/{account}{more} }}")
}

/// Returns YaCy's entry. By default it joins no network, because peers would learn what people search for.
fn yacy_lines(answers: &AddAnswers) -> Result<Vec<String>, CommandError> {
    let modes = "Mode: webportal (only sites that you name), intranet (your LAN) or freeworld (the public network, whose \
                 peers learn your searches) [webportal]";
    let network = answer_or_default("add", modes, "--network", answers.network.as_deref(), |given| {
        let wanted = if given.is_empty() { "webportal" } else { given };
        YACY_NETWORKS.into_iter().find(|it| *it == wanted).ok_or(format!("`{given}` is none of the three"))
    })?;
    let site = answer_or_default(
        "add",
        "A first site to index (Enter for none)",
        "--site",
        answers.site.as_deref(),
        |given| {
            let url = CrawledSite::url_of(given).map(Some);
            url.or(given.is_empty().then_some(None))
                .ok_or(format!("`{given}` is not the address of a web site"))
        },
    )?;

    let mut lines =
        vec!["yacy:".into(), with_comment("  recipe: yacy", "a web page on port 8090"), "  settings:".into()];
    lines.push(with_comment("    password: secret:yacy", "of the login admin"));
    lines.push(format!("    network: {network}"));
    if let Some(url) = site {
        lines.push(format!("    sites: [ {} ]", quoted(&url)));
    }
    lines.push(with_comment("  heat: elastic", "it crawls while heat is wanted"));
    lines.push("  volumes: [ \"yacy:/opt/yacy_search_server/DATA\" ]".into());
    Ok(lines)
}

/// Returns a volume's size. A volume that the home kept has its own; a new one leaves half of the smallest disk free.
pub(super) fn size(volume: &str, state: &State, home: &HomeStatus, wanted_gib: u64) -> String {
    if let Some(kept) = state.volumes.get(volume) {
        return spec::exact_size_text(kept.size_bytes);
    }
    let smallest = home.radiators.iter().filter_map(|r| r.disk_size_bytes).min();
    let half_gib = smallest.map_or(wanted_gib, |bytes| bytes >> 31);
    format!("{}g", half_gib.clamp(1, wanted_gib))
}

pub fn first_account(command: &str, given: Option<&str>, domain: &str) -> Result<String, CommandError> {
    answer(command, "Name of the first account", "--account", given, |given| account_of(given, domain))
}

pub fn domain_of(given: &str) -> Result<String, CommandError> {
    let hint = if given.is_ascii() {
        "write it as in example.org"
    } else {
        "write it in its `xn--` form, which your registrar shows"
    };
    spec::mail_domain(given)
        .ok_or_else(|| CommandError::advised(format!("`{given}` is not a domain"), ": ", hint))
}

fn account_of(given: &str, domain: &str) -> Result<String, CommandError> {
    let typed = given.trim().to_ascii_lowercase();
    // Whoever types the whole address means the account.
    let name = typed.strip_suffix(domain).and_then(|rest| rest.strip_suffix('@')).unwrap_or(&typed);
    if spec::is_account_name(name) && name != PROBE_ACCOUNT {
        Ok(name.to_string())
    } else {
        Err(CommandError::advised(
            format!("`{given}` is not a valid account name"),
            ": ",
            "write the part of the address before the @ with a-z, 0-9, `.`, `-` and `_`",
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_whole_address_names_the_account() {
        assert_eq!(account_of("marie", "example.org"), Ok("marie".into()));
        assert_eq!(account_of(" Marie@Example.org", "example.org"), Ok("marie".into()));
        assert!(account_of("marie@elsewhere.example", "example.org").is_err());
        assert!(account_of("Marie Curie", "example.org").is_err() && account_of("", "example.org").is_err());
        assert!(account_of(PROBE_ACCOUNT, "example.org").is_err());
    }

    #[test]
    fn a_volume_fits_on_the_smallest_disk_and_one_that_was_kept_stays_as_large() {
        let state = thermidor_model::testing::serving_home(3, 1);
        let mut home = HomeStatus::of(&state, None);
        assert_eq!(size("mail", &state, &home, 50), "50g", "the disks are unknown");
        home.radiators[0].disk_size_bytes = Some(1 << 40);
        home.radiators[1].disk_size_bytes = Some(29 << 30);
        assert_eq!(size("mail", &state, &home, 50), "14g");
        let kept = spec::exact_size_text(state.volumes["box"].size_bytes);
        assert_eq!(size("box", &state, &home, 50), kept);
    }

    #[test]
    fn yacy_joins_the_public_network_only_if_that_is_asked_for() {
        for (given, network) in [("", "webportal"), ("freeworld", "freeworld")] {
            let answers =
                AddAnswers { network: Some(given.into()), site: Some(String::new()), ..Default::default() };
            assert!(yacy_lines(&answers).unwrap().contains(&format!("    network: {network}")));
        }
    }

    #[test]
    fn an_international_domain_is_asked_for_in_ascii() {
        assert!(domain_of("bücher.example").unwrap_err().to_string().contains("`xn--`"));
        assert!(domain_of("xn--bcher-kva.example").is_ok());
    }
}
