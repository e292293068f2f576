//! The problems of mail that follow from the home's state.

use thermidor_api::format::listed;
use thermidor_model::mail::MailRecords;
use thermidor_model::mail::checks::{ChecksRecord, WriteFailure};
use thermidor_model::mail::faults::GIVE_ADDRESS;
use thermidor_model::mail::holding::{HoldObstacle, MailHolder};
use thermidor_model::mail::relays::RelayFailure;
use thermidor_model::name::{HomeName, UnixMs};
use thermidor_model::problem::{Delays, Severity};
use thermidor_model::spec::{MailSpec, RecipeSpec};
use thermidor_model::{Problem, ProblemCode, ServiceName, State};
use thermidor_services::recipe::certificate;

const DAY_MS: u64 = 86_400_000;

/// How long before its end a certificate that is not renewed becomes a problem.
const EXPIRY_WARNING_MS: u64 = 14 * DAY_MS;

/// The problems of all mail services. The state has these facts only once they have lasted, so the household is
/// notified at once. What a home may choose to live with, or passes through while it is set up, is a notice.
pub fn problems(state: &State, now_ms: UnixMs) -> Vec<Problem> {
    let mut all = Vec::new();
    for (service, settings) in state.mail_services() {
        all.extend(of_certificate(state, service, settings, now_ms));
        all.extend(without_vault(state, settings));
        if let Some(records) = state.mail.get(service) {
            all.extend(of_records(service, settings, records));
        }
    }
    all
}

fn warning(problem: Problem) -> Problem {
    problem.notified_after(Delays::SHORT)
}

fn notice(problem: Problem) -> Problem {
    Problem { severity: Severity::Notice, ..problem }.notified_after(Delays::SHORT)
}

/// The problems in a service's records. A record counts only with its setting, because it outlasts that setting and is
/// then never updated.
fn of_records(service: &ServiceName, settings: &MailSpec, records: &MailRecords) -> Vec<Problem> {
    let features = &settings.features;
    let mut all = Vec::new();
    if !features.relays.is_empty() {
        all.extend(records.relays.failure.as_ref().map(|failure| relay_problem(service, failure)));
    }

    if let Some(dns) = &features.dns {
        if dns.provider.is_some() {
            all.extend(records.checks.unwritten.as_ref().map(|failure| unwritten_problem(service, failure)));
        }
        all.extend(faults(service, &records.checks));
    }

    for friend in &features.held_by {
        let holder = records.holding.held_by.get(friend);
        all.extend(holder.and_then(|holder| not_held_problem(settings, friend, holder)));
    }
    all
}

fn relay_problem(service: &ServiceName, failure: &RelayFailure) -> Problem {
    let text = format!("{service}: mail waits, since the relay does not take it: {}", failure.error);
    let problem = Problem::new(ProblemCode::MailRelay, text).about(service);
    warning(Problem { since_ms: Some(failure.since_ms), ..problem })
}

fn unwritten_problem(service: &ServiceName, failure: &WriteFailure) -> Problem {
    let (reason, hint) = match failure {
        WriteFailure::Unconfirmed { gateway } => {
            let way =
                gateway.as_ref().map_or("the home's own line".into(), |name| format!("the gateway {name}"));
            (format!("mail is to arrive at {way} from now on"), "`thermidor mail dns --write` confirms that")
        }
        WriteFailure::AddressUnknown { error } => {
            (format!("the home's address in the internet is not known ({error})"), GIVE_ADDRESS)
        }
        WriteFailure::Failed { error } => (
            error.clone(),
            "check that `dns:` names the domain's provider and that its secret may change records, then run \
             `thermidor mail dns --write`",
        ),
    };

    let text = format!("{service}: its DNS records can't be written, and the home keeps trying: {reason}");
    warning(
        Problem::new(ProblemCode::MailRecords, text).about(service).with_aspect("unwritten").with_hint(hint),
    )
}

fn faults(service: &ServiceName, checks: &ChecksRecord) -> Vec<Problem> {
    let mut all = Vec::new();
    for (key, fault) in &checks.faults {
        let mut problem = notice(fault.problem().about(service).with_aspect(key));
        problem.text = format!("{service}: {}", problem.text);
        if checks.shown.contains(key) {
            problem.delays = None;
        }
        all.push(problem);
    }
    all
}

fn not_held_problem(settings: &MailSpec, friend: &HomeName, holder: &MailHolder) -> Option<Problem> {
    let see_friends = || "see `thermidor friend ls`".to_owned();
    let (reason, hint) = match holder.obstacle.as_ref()? {
        HoldObstacle::NoVault => ("it is no confirmed friend with a vault".to_owned(), see_friends()),
        HoldObstacle::Silent => ("it does not confirm this home's addresses".to_owned(), see_friends()),
        HoldObstacle::OtherService => (
            "a friend holds the mail of one service, and another one names it too".to_owned(),
            format!("take {friend} out of `held_by` at one of them"),
        ),
        HoldObstacle::InvalidRequest(error) => {
            (error.to_string(), format!("remove domains or aliases, or take {friend} out of `held_by`"))
        }
        HoldObstacle::NotAgreed { home } => (
            "it has not agreed".to_owned(),
            format!("ask {friend} to add `holds_for: [ {home} ]` to its mail service"),
        ),
        HoldObstacle::InvalidHost => (
            "it names no valid mail server".to_owned(),
            format!("ask {friend} to give its mail service a `hostname` of its own"),
        ),
        HoldObstacle::AwaitsRecords { domains } => (
            format!(
                "it waits until the MX records of {} name {} and after it {}",
                listed(domains),
                settings.hostname,
                holder.host.as_deref().unwrap_or("its server")
            ),
            "`thermidor mail dns` shows them".to_owned(),
        ),
    };

    let text = format!("{friend} does not hold this home's mail: {reason}");
    Some(notice(Problem::new(ProblemCode::MailNotHeld, text).about(friend).with_hint(hint)))
}

/// Friends ask through the home's vault to have their mail held.
fn without_vault(state: &State, settings: &MailSpec) -> Vec<Problem> {
    let mut services = state.spec().into_iter().flat_map(|spec| spec.services.values());
    if services.any(|service| matches!(service.recipe, Some(RecipeSpec::Vault(_)))) {
        return Vec::new();
    }

    let problem = |friend: &HomeName| {
        let text = format!(
            "this home does not hold the mail of {friend}, because it has no vault through which friends ask"
        );
        let problem = Problem::new(ProblemCode::MailNotHeld, text).about(friend).with_aspect("no-vault");
        notice(problem.with_hint("declare a service with `recipe: vault`, or remove `holds_for`"))
    };
    settings.features.holds_for.iter().map(problem).collect()
}

/// The warning about a given or obtained certificate, and its reminders. Each stays until the renewal, since a problem
/// that ends gets an all-clear.
fn of_certificate(state: &State, service: &ServiceName, settings: &MailSpec, now_ms: UnixMs) -> Vec<Problem> {
    let Some(Expiry { ends_ms, warning_ms, hint }) = Expiry::of(state, service, settings) else {
        return Vec::new();
    };
    let remaining_ms = ends_ms.saturating_sub(now_ms);
    if remaining_ms > warning_ms {
        return Vec::new();
    }

    let problem = |what: &str| {
        let text = format!("the certificate of {service} {what}");
        Problem::new(ProblemCode::MailCertificate, text).about(service).with_hint(hint)
    };
    let when = match remaining_ms / DAY_MS {
        _ if remaining_ms == 0 => "has expired".to_owned(),
        0 | 1 => "expires within two days".to_owned(),
        days => format!("expires in {days} days"),
    };

    let mut all = vec![warning(problem(&when))];
    if remaining_ms <= warning_ms / 4 {
        all.push(notice(problem("is still not renewed").with_aspect("urgent")));
    }
    if remaining_ms == 0 {
        all.push(notice(problem("is now refused by mail programs").with_aspect("expired")));
    }
    all
}

/// When a certificate ends, and how the household is warned of that.
struct Expiry {
    ends_ms: UnixMs,
    /// How long before the end the household is warned.
    warning_ms: u64,
    hint: &'static str,
}

impl Expiry {
    /// Returns `None` for the home's own certificate, which the home renews. Parse errors are not expected, because a
    /// chain is parsed before the state takes it.
    fn of(state: &State, service: &ServiceName, settings: &MailSpec) -> Option<Self> {
        if let Some(given) = &settings.certificate {
            let hint = "put the renewed files in place, and run `thermidor apply home.yaml`";
            return Some(Self {
                ends_ms: certificate::ends_ms(&given.chain_pem).ok()?,
                warning_ms: EXPIRY_WARNING_MS,
                hint,
            });
        }

        // Caddy begins to renew when a third is left.
        let chain = state.acme_chain(service)?;
        let warning_ms = EXPIRY_WARNING_MS.min(certificate::lifetime_ms(chain).ok()? / 6);
        let hint = "the web server has not renewed it, and `thermidor web` shows what that needs";
        Some(Self { ends_ms: certificate::ends_ms(chain).ok()?, warning_ms, hint })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::mail::certificates::acme_secret;
    use thermidor_model::mail::faults::MailFault;
    use thermidor_model::spec::{CertificateSpec, DnsProviderSpec, DnsSpec, RelaySpec, RelayUse, SecretName};
    use thermidor_model::state::Sealed;
    use thermidor_model::testing::{home_with_mail_dns, mail};
    use thermidor_services::recipe::mail::mail_authority;

    fn settings(state: &mut State) -> &mut MailSpec {
        let service = state.declared.as_mut().unwrap().spec.services.get_mut(&mail()).unwrap();
        let Some(RecipeSpec::Mail(settings)) = &mut service.recipe else { panic!("no mail") };
        settings
    }

    /// The ids, with `!` if a person is needed and `-` if nobody is notified.
    fn ids(state: &State, now_ms: UnixMs) -> Vec<String> {
        let marked = |problem: &Problem| match (problem.needs_a_person(), problem.delays) {
            (true, _) => format!("!{}", problem.id()),
            (false, Some(_)) => problem.id().to_string(),
            (false, None) => format!("-{}", problem.id()),
        };
        problems(state, now_ms).iter().map(marked).collect()
    }

    /// A chain that is valid for 30 days, and its end.
    fn chain() -> (String, UnixMs) {
        let mut params = rcgen::CertificateParams::new(vec!["mail.example.org".into()]).unwrap();
        params.not_before = rcgen::date_time_ymd(2027, 1, 1);
        params.not_after = rcgen::date_time_ymd(2027, 1, 31);
        let pem = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem();
        let ends_ms = certificate::ends_ms(&pem).unwrap();
        (pem, ends_ms)
    }

    #[test]
    fn an_expiring_certificate_is_one_problem_with_two_reminders() {
        let (chain_pem, ends_ms) = chain();
        let mut state = home_with_mail_dns(None);
        settings(&mut state).certificate =
            Some(CertificateSpec { chain_pem, key: SecretName("k".into()), key_file: None });

        let all = [
            "!mail-certificate/service/mail",
            "mail-certificate/service/mail#urgent",
            "mail-certificate/service/mail#expired",
        ];
        for (days_left, count) in [(15, 0), (9, 1), (3, 2), (0, 3)] {
            assert_eq!(ids(&state, ends_ms - days_left * DAY_MS), all[..count], "{days_left} days");
        }
        assert_eq!(
            problems(&state, ends_ms - 9 * DAY_MS)[0].text,
            "the certificate of mail expires in 9 days"
        );
        assert_eq!(problems(&state, ends_ms + 1)[0].text, "the certificate of mail has expired");
    }

    #[test]
    fn an_obtained_certificate_is_trusted_and_reported_once_its_renewal_is_overdue() {
        let (chain_pem, ends_ms) = chain();
        let mut state = home_with_mail_dns(None);
        settings(&mut state).features.acme = true;
        let settings = settings(&mut state).clone();
        let record = &mut state.mail.entry(mail()).or_default().acme;
        record.hostname.clone_from(&settings.hostname);
        record.chain_pem.clone_from(&chain_pem);
        state
            .secrets
            .insert(acme_secret(&settings.hostname), Sealed { nonce: [0; 12], bytes: vec![1], key: 0 });

        let trusted = mail_authority(&state, &settings);
        assert!(trusted.starts_with(&state.authority_pem) && trusted.contains(&chain_pem));
        assert_eq!(problems(&state, ends_ms - 9 * DAY_MS), []);
        assert_eq!(ids(&state, ends_ms - 4 * DAY_MS), ["!mail-certificate/service/mail"]);
    }

    #[test]
    fn a_recorded_failure_is_a_problem_only_while_its_setting_is_there() {
        let alpes = HomeName::new("alpes").unwrap();
        let mut state = home_with_mail_dns(None);
        let records = state.mail.entry(mail()).or_default();
        records.relays.failure = Some(RelayFailure { since_ms: 1, error: "535".into() });
        records.checks.unwritten = Some(WriteFailure::Unconfirmed { gateway: None });
        records.checks.faults.insert("age".into(), MailFault::NewDomain { domain: "example.org".into() });
        records
            .checks
            .faults
            .insert("expiry".into(), MailFault::DomainExpires { domain: "example.org".into() });
        records.checks.shown.insert("age".into());
        records
            .holding
            .held_by
            .insert(alpes.clone(), MailHolder { host: None, obstacle: Some(HoldObstacle::Silent) });
        assert_eq!(problems(&state, 0), []);

        let features = &mut settings(&mut state).features;
        let provider = DnsProviderSpec { name: "desec".into(), values: [].into(), secrets: [].into() };
        features.dns = Some(DnsSpec { provider: Some(provider), ..DnsSpec::default() });
        features.relays.push(RelaySpec {
            host: "smtp.example.net".into(),
            port: 587,
            login: None,
            used_for: RelayUse::All,
            spf: None,
            root_pem: None,
        });
        features.held_by = [alpes.clone()].into();
        features.holds_for = [alpes].into();
        let expected = [
            "mail-not-held/friend/alpes#no-vault",
            "!mail-relay/service/mail",
            "!mail-records/service/mail#unwritten",
            "-mail-records/service/mail#age",
            "mail-records/service/mail#expiry",
            "mail-not-held/friend/alpes",
        ];
        assert_eq!(ids(&state, 0), expected);
    }
}
