//! Watches a service during a test restore: whether it keeps running, whether it works, and what its mailboxes show.

use super::TestRestoreError;
use rustls::pki_types::{InvalidDnsNameError, ServerName};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use thermidor_host::container_netns::ContainerNetns;
use thermidor_imap::{AuthorityError, ImapSession, client_config};
use thermidor_model::ServiceName;
use thermidor_model::spec::{RecipeSpec, ServiceSpec, WEB_HTTP};
use thermidor_services::docker::{ContainerStatus, Engine};
use thermidor_services::probe::{mailboxes, page};
use thermidor_services::recipe::yacy;

const LOOK: Duration = Duration::from_millis(250);
/// How long the engine may take to notice that a container has ended.
const SHOWN: Duration = Duration::from_secs(2);
/// Time limit of one check.
const KNOCK_MAX: Duration = Duration::from_secs(30);
/// How long mail may take to greet: it gets little processor time.
const PATIENCE_MAIL: Duration = Duration::from_secs(300);
/// The same for YaCy, which may rebuild a part of its index.
const PATIENCE_YACY: Duration = Duration::from_secs(1800);
/// Added to the times that a health check declares itself.
const PATIENCE_HEALTH: Duration = Duration::from_secs(60);
/// How long a service that has no check must keep running.
const STEADY: Duration = Duration::from_secs(10);
/// Time limit for counting one mailbox, and the number of attempts.
const COUNT_MAX: Duration = Duration::from_secs(600);
const COUNTS: u32 = 3;
/// Lines of its last output that the error for a service that ended quotes.
const WORDS: usize = 3;
/// Characters of each of these lines.
const WORDS_MAX: usize = 200;
/// Port of IMAP over TLS in the container.
const IMAPS: u16 = 993;

/// How to check that a service works.
pub enum ServiceCheck {
    /// It greets by IMAP, with the expected certificate.
    Imap { name: ServerName<'static>, tls: Arc<rustls::ClientConfig> },
    /// It serves a page.
    Page { port: u16, path: &'static str },
    /// Docker's health check passes, within that time.
    Health { patience: Duration },
    /// There is no check: it keeps running.
    Steady,
}

#[derive(Debug, thiserror::Error)]
pub enum UnfitTls {
    #[error("{hostname}: {why}")]
    Name { hostname: String, why: InvalidDnsNameError },
    #[error(transparent)]
    Authority(#[from] AuthorityError),
}

impl ServiceCheck {
    /// For a mail server of that name whose certificate that authority signed.
    pub fn imap(hostname: &str, authority_pem: &str) -> Result<Self, UnfitTls> {
        let name = ServerName::try_from(hostname.to_owned())
            .map_err(|why| UnfitTls::Name { hostname: hostname.to_owned(), why })?;
        Ok(Self::Imap { name, tls: client_config(authority_pem)? })
    }

    pub fn of(spec: &ServiceSpec) -> Self {
        match (&spec.recipe, &spec.healthcheck) {
            (Some(RecipeSpec::Yacy(_)), _) => Self::Page { port: yacy::http_port(spec), path: yacy::ALIVE },
            (Some(RecipeSpec::Web(_)), _) => Self::Page { port: WEB_HTTP, path: "/" },
            (_, Some(health)) if !health.is_off() => {
                let health = health.with_defaults();
                let once = health.interval_ms.saturating_add(health.timeout_ms);
                let all =
                    once.saturating_mul(u64::from(health.retries) + 1).saturating_add(health.start_period_ms);
                Self::Health { patience: PATIENCE_HEALTH.saturating_add(Duration::from_millis(all)) }
            }
            _ => Self::Steady,
        }
    }

    fn patience(&self) -> Duration {
        match self {
            Self::Imap { .. } => PATIENCE_MAIL,
            Self::Page { .. } => PATIENCE_YACY,
            Self::Health { patience } => *patience,
            Self::Steady => STEADY,
        }
    }
}

/// Result of one check.
#[derive(Debug, PartialEq, Eq)]
enum CheckResult {
    /// It works.
    Well,
    /// Not yet, for this reason.
    NotYet(String),
}

/// A service during a test restore.
pub struct TestedService<'a> {
    engine: &'a Engine,
    service: &'a ServiceName,
    inside: ContainerNetns,
    began: Instant,
    /// How long the engine took to start it.
    started: Duration,
}

impl<'a> TestedService<'a> {
    /// Watches a service that was just started; `began` is when the start was requested.
    pub async fn watch(
        engine: &'a Engine,
        service: &'a ServiceName,
        started: &ContainerStatus,
        began: Instant,
    ) -> Result<Self, TestRestoreError> {
        let took = began.elapsed();
        let Some(pid) = started.pid else { return Err(ended(engine, service, started).await) };
        let inside = ContainerNetns::of(pid);
        if inside.is_err() {
            // If it has ended already, the engine shows that a moment later.
            tokio::time::sleep(SHOWN).await;
        }
        // Another process may have the id by now: the network is the container's if the container still has the id.
        let now = engine
            .find_test_restore(service)
            .await
            .map_err(|e| TestRestoreError::inconclusive(e.to_string()))?;
        let now = now.ok_or_else(|| gone(service))?;
        if now.pid != Some(pid) {
            return Err(ended(engine, service, &now).await);
        }
        let inside = inside.map_err(|e| {
            TestRestoreError::inconclusive(format!("the network of the restored {service}: {e}"))
        })?;
        Ok(Self { engine, service, inside, began, started: took })
    }

    /// Waits until the service works; returns how long after its start that was.
    pub async fn wait(&self, knock: &ServiceCheck) -> Result<Duration, TestRestoreError> {
        loop {
            let says = match self.engine.find_test_restore(self.service).await {
                Ok(None) => return Err(gone(self.service)),
                Ok(Some(found)) if !found.running => {
                    return Err(ended(self.engine, self.service, &found).await);
                }
                Ok(Some(found)) => self.ask(knock, &found).await,
                Err(e) if self.began.elapsed() > knock.patience() => {
                    return Err(TestRestoreError::inconclusive(e));
                }
                Err(e) => CheckResult::NotYet(e.to_string()),
            };
            let waited = self.began.elapsed();
            match says {
                // It had only to keep running: what counts is how long the start took.
                CheckResult::Well if matches!(knock, ServiceCheck::Steady) => return Ok(self.started),
                CheckResult::Well => return Ok(waited),
                CheckResult::NotYet(_) if waited <= knock.patience() => tokio::time::sleep(LOOK).await,
                CheckResult::NotYet(why) => {
                    return Err(TestRestoreError::not_up(self.service, waited, &why));
                }
            }
        }
    }

    async fn ask(&self, knock: &ServiceCheck, found: &ContainerStatus) -> CheckResult {
        let answered = match knock {
            ServiceCheck::Imap { .. } => self.greeted(knock).await.map(drop),
            ServiceCheck::Page { port, path } => self.page(*port, path).await,
            ServiceCheck::Health { patience } => {
                return healthy(found.healthy, self.began.elapsed() >= *patience);
            }
            ServiceCheck::Steady if self.began.elapsed() >= STEADY => Ok(()),
            ServiceCheck::Steady => Err("it has just been started".to_owned()),
        };
        answered.map_or_else(CheckResult::NotYet, |()| CheckResult::Well)
    }

    async fn page(&self, port: u16, path: &str) -> Result<(), String> {
        let asked = async {
            let stream = self.inside.connect(port).await.map_err(|e| format!("port {port}: {e}"))?;
            page(stream, self.service, path).await.map_err(|e| e.to_string())
        };
        tokio::time::timeout(KNOCK_MAX, asked).await.unwrap_or_else(|_| Err("no answer".into()))
    }

    async fn greeted(&self, knock: &ServiceCheck) -> Result<ImapSession, String> {
        let ServiceCheck::Imap { name, tls } = knock else { return Err("it speaks no IMAP".into()) };
        let asked = async {
            let stream = self.inside.connect(IMAPS).await.map_err(|e| format!("IMAP: {e}"))?;
            ImapSession::over(stream, name.clone(), tls.clone()).await.map_err(|e| e.to_string())
        };
        tokio::time::timeout(KNOCK_MAX, asked).await.unwrap_or_else(|_| Err("IMAP: no greeting".into()))
    }

    /// Number of messages of each of these accounts, logged in with that password.
    pub async fn count(
        &self,
        knock: &ServiceCheck,
        accounts: impl Iterator<Item = &String>,
        password: &str,
    ) -> Result<BTreeMap<String, u64>, TestRestoreError> {
        let mut shown = BTreeMap::new();
        for account in accounts {
            let count = self.count_one(knock, account, password).await?;
            shown.insert(account.clone(), count);
        }
        Ok(shown)
    }

    async fn count_one(
        &self,
        knock: &ServiceCheck,
        account: &str,
        password: &str,
    ) -> Result<u64, TestRestoreError> {
        let mut why = String::new();
        for _ in 0..COUNTS {
            let counting = async {
                let mut imap = self.greeted(knock).await?;
                imap.log_in(account, password).await.map_err(|e| e.to_string())?;
                mailboxes::count(&mut imap).await.map_err(|e| e.to_string())
            };
            match tokio::time::timeout(COUNT_MAX, counting).await {
                Ok(Ok(count)) => return Ok(count),
                Ok(Err(trouble)) => why = trouble,
                Err(_) => why = format!("IMAP takes longer than {} s", COUNT_MAX.as_secs()),
            }
            tokio::time::sleep(LOOK).await;
        }
        let found = self
            .engine
            .find_test_restore(self.service)
            .await
            .map_err(|e| TestRestoreError::inconclusive(e.to_string()))?;
        match found {
            None => Err(gone(self.service)),
            Some(found) if !found.running => Err(ended(self.engine, self.service, &found).await),
            Some(_) => {
                Err(TestRestoreError::bad_backup(format!("can't count the messages of {account}: {why}")))
            }
        }
    }
}

/// Evaluates the health check. If the engine has not run it within the time limit, it counts as passed.
fn healthy(said: Option<bool>, is_late: bool) -> CheckResult {
    match said {
        Some(true) => CheckResult::Well,
        // With little processor time it may fail for long before it passes.
        Some(false) => CheckResult::NotYet("its health check fails".into()),
        None if is_late => CheckResult::Well,
        None => CheckResult::NotYet("its health check has not been run yet".into()),
    }
}

fn gone(service: &ServiceName) -> TestRestoreError {
    TestRestoreError::inconclusive(format!("the container of the restored {service} was removed"))
}

/// The error for a service that ended: how, and its last output.
async fn ended(engine: &Engine, service: &ServiceName, found: &ContainerStatus) -> TestRestoreError {
    let words = match engine.test_restore_logs(service, WORDS).await {
        Ok(words) => words,
        Err(e) => vec![e.to_string()],
    };
    TestRestoreError::bad_backup(format!("the restored {service} {}", last_words(found, &words)))
}

fn last_words(found: &ContainerStatus, words: &[String]) -> String {
    let how = match (found.oom, found.exit_code) {
        (true, _) => "ran out of memory, its mem_limit or the radiator's".to_owned(),
        (false, Some(code)) => format!("exited with code {code}"),
        (false, None) => "never ran".to_owned(),
    };
    let words: Vec<String> =
        words.iter().chain(Some(&found.error)).map(|w| w.chars().take(WORDS_MAX).collect()).collect();
    let words: Vec<String> = words.into_iter().filter(|word: &String| !word.is_empty()).collect();
    if words.is_empty() { how } else { format!("{how}; its last output: {}", words.join(" | ")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::spec::{HealthSpec, YacySpec};
    use thermidor_model::testing::{box_volume, mail, service_on};

    fn found(exit_code: Option<i64>) -> ContainerStatus {
        ContainerStatus { exit_code, ..ContainerStatus::new(mail(), "id".into()) }
    }

    #[test]
    fn a_service_that_ended_is_reported_with_its_exit_code_and_last_output() {
        let words = ["cd: /srv/mail/queue: Not a directory".to_owned(), "x".repeat(1000)];
        let said = last_words(&found(Some(1)), &words);
        let begins = "exited with code 1; its last output: cd: /srv/mail/queue: Not a directory | xxx";
        assert!(said.starts_with(begins) && said.len() < 400, "{said}");
        assert_eq!(last_words(&found(Some(0)), &[]), "exited with code 0");
        let refused = ContainerStatus { error: "no such program".into(), ..found(None) };
        assert_eq!(last_words(&refused, &[]), "never ran; its last output: no such program");
        let hungry = ContainerStatus { oom: true, ..found(Some(137)) };
        assert!(last_words(&hungry, &[]).contains("mem_limit"));
    }

    #[test]
    fn the_result_of_a_health_check_is_awaited_and_counts() {
        assert_eq!(healthy(Some(true), false), CheckResult::Well);
        assert!(matches!(healthy(Some(false), true), CheckResult::NotYet(_)));
        assert!(matches!(healthy(None, false), CheckResult::NotYet(_)));
        assert_eq!(healthy(None, true), CheckResult::Well, "it runs, and nobody has anything against it");
    }

    #[test]
    fn each_kind_of_service_is_asked_what_it_can_answer() {
        let mut spec = service_on(box_volume());
        assert!(matches!(ServiceCheck::of(&spec), ServiceCheck::Steady));
        let test = vec!["CMD".into(), "true".into()];
        let times = (5_000, 1_000, 20_000);
        spec.healthcheck = Some(HealthSpec {
            test,
            interval_ms: times.0,
            timeout_ms: times.1,
            start_period_ms: times.2,
            retries: 3,
        });
        let ServiceCheck::Health { patience } = ServiceCheck::of(&spec) else {
            panic!("it has a health check")
        };
        assert_eq!(patience, Duration::from_secs(60 + 20 + 4 * 6));
        let off = HealthSpec {
            test: vec!["NONE".into()],
            interval_ms: 0,
            timeout_ms: 0,
            start_period_ms: 0,
            retries: 0,
        };
        spec.healthcheck = Some(HealthSpec { test: vec![], ..off.clone() });
        let ServiceCheck::Health { patience } = ServiceCheck::of(&spec) else {
            panic!("its image may have a health check")
        };
        assert_eq!(patience, Duration::from_secs(60 + 4 * 60), "Docker's defaults");
        spec.healthcheck = Some(off);
        assert!(matches!(ServiceCheck::of(&spec), ServiceCheck::Steady));
        spec.recipe = Some(RecipeSpec::Yacy(YacySpec {
            network: "intranet".into(),
            heap_mib: 600,
            password: None,
            ..Default::default()
        }));
        assert!(matches!(ServiceCheck::of(&spec), ServiceCheck::Page { port: 8090, .. }));
        assert!(ServiceCheck::imap("mail.maison.example", "no certificate").is_ok());
        assert!(ServiceCheck::imap("no name", "").is_err());
    }
}
