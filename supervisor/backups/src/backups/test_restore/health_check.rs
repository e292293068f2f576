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

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long the engine may take to notice that a container has ended.
const EXIT_NOTICE_DELAY: Duration = Duration::from_secs(2);
/// Time limit of one check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);

/// How long mail may take to greet: it gets little processor time.
const MAIL_START_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a service may take to serve its page. YaCy may rebuild a part of its index.
const PAGE_START_TIMEOUT: Duration = Duration::from_secs(1800);
/// The margin that is added to the times which a health check declares itself.
const HEALTH_CHECK_MARGIN: Duration = Duration::from_secs(60);
/// How long a service that has no check must keep running.
const STEADY_PERIOD: Duration = Duration::from_secs(10);

/// Time limit for one attempt to count a mailbox.
const COUNT_TIMEOUT: Duration = Duration::from_secs(600);
const COUNT_ATTEMPTS: u32 = 3;

/// How many lines of its last output the error for an ended service quotes.
const QUOTED_LINES: usize = 3;
/// The length to which each quoted line is cut.
const QUOTED_CHARS_MAX: usize = 200;

/// Port of IMAP over TLS in the container.
const IMAPS_PORT: u16 = 993;

/// How to check that a service works.
pub enum ServiceCheck {
    /// It greets by IMAP, with the expected certificate.
    Imap { name: ServerName<'static>, tls: Arc<rustls::ClientConfig> },
    /// It serves a page.
    Page { port: u16, path: &'static str },
    /// Docker's health check passes, within that time.
    Health { timeout: Duration },
    /// There is no check: it keeps running.
    Steady,
}

#[derive(Debug, thiserror::Error)]
pub enum UnfitTls {
    #[error("{hostname}: {reason}")]
    Name { hostname: String, reason: InvalidDnsNameError },
    #[error(transparent)]
    Authority(#[from] AuthorityError),
}

impl ServiceCheck {
    /// Returns the check for a mail server of that name, whose certificate that authority has signed.
    pub fn imap(hostname: &str, authority_pem: &str) -> Result<Self, UnfitTls> {
        let name = ServerName::try_from(hostname.to_owned())
            .map_err(|reason| UnfitTls::Name { hostname: hostname.to_owned(), reason })?;
        Ok(Self::Imap { name, tls: client_config(authority_pem)? })
    }

    pub fn of(spec: &ServiceSpec) -> Self {
        match (&spec.recipe, &spec.healthcheck) {
            (Some(RecipeSpec::Yacy(_)), _) => {
                Self::Page { port: yacy::http_port(spec), path: yacy::PROBE_PATH }
            }
            (Some(RecipeSpec::Web(_)), _) => Self::Page { port: WEB_HTTP, path: "/" },
            (_, Some(health)) if !health.is_off() => {
                let health = health.with_defaults();
                let once = health.interval_ms.saturating_add(health.timeout_ms);
                let all =
                    once.saturating_mul(u64::from(health.retries) + 1).saturating_add(health.start_period_ms);
                Self::Health { timeout: HEALTH_CHECK_MARGIN.saturating_add(Duration::from_millis(all)) }
            }
            _ => Self::Steady,
        }
    }

    fn timeout(&self) -> Duration {
        match self {
            Self::Imap { .. } => MAIL_START_TIMEOUT,
            Self::Page { .. } => PAGE_START_TIMEOUT,
            Self::Health { timeout } => *timeout,
            Self::Steady => STEADY_PERIOD,
        }
    }
}

/// Result of one check.
#[derive(Debug, PartialEq, Eq)]
enum CheckResult {
    /// The service works.
    Well,
    /// The service does not work yet, for this reason.
    NotYet(String),
}

/// A service during a test restore.
pub struct TestedService<'a> {
    engine: &'a Engine,
    service: &'a ServiceName,
    netns: ContainerNetns,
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
        let Some(pid) = started.pid else { return Err(exit_error(engine, service, started).await) };
        let netns = ContainerNetns::of(pid);
        if netns.is_err() {
            // If the container has ended already, the engine shows that a moment later.
            tokio::time::sleep(EXIT_NOTICE_DELAY).await;
        }

        // Another process may have the id by now: the network is the container's if the container still has the id.
        let now = engine
            .find_test_restore(service)
            .await
            .map_err(|e| TestRestoreError::inconclusive(e.to_string()))?;
        let now = now.ok_or_else(|| removed_error(service))?;
        if now.pid != Some(pid) {
            return Err(exit_error(engine, service, &now).await);
        }

        let netns = netns.map_err(|e| {
            TestRestoreError::inconclusive(format!("the network of the restored {service}: {e}"))
        })?;
        Ok(Self { engine, service, netns, began, started: took })
    }

    /// Waits until the service works; returns how long after its start that was.
    pub async fn wait(&self, check: &ServiceCheck) -> Result<Duration, TestRestoreError> {
        loop {
            let result = match self.engine.find_test_restore(self.service).await {
                Ok(None) => return Err(removed_error(self.service)),
                Ok(Some(status)) if !status.running => {
                    return Err(exit_error(self.engine, self.service, &status).await);
                }
                Ok(Some(status)) => self.check_once(check, &status).await,
                Err(e) if self.began.elapsed() > check.timeout() => {
                    return Err(TestRestoreError::inconclusive(e));
                }
                Err(e) => CheckResult::NotYet(e.to_string()),
            };

            let waited = self.began.elapsed();
            match result {
                // The service only had to keep running, so what counts is how long the start took.
                CheckResult::Well if matches!(check, ServiceCheck::Steady) => return Ok(self.started),
                CheckResult::Well => return Ok(waited),
                CheckResult::NotYet(_) if waited <= check.timeout() => {
                    tokio::time::sleep(POLL_INTERVAL).await
                }
                CheckResult::NotYet(reason) => {
                    return Err(TestRestoreError::not_up(self.service, waited, &reason));
                }
            }
        }
    }

    async fn check_once(&self, check: &ServiceCheck, status: &ContainerStatus) -> CheckResult {
        let outcome = match check {
            ServiceCheck::Imap { .. } => self.connect_imap(check).await.map(drop),
            ServiceCheck::Page { port, path } => self.page(*port, path).await,
            ServiceCheck::Health { timeout } => {
                return healthy(status.healthy, self.began.elapsed() >= *timeout);
            }
            ServiceCheck::Steady if self.began.elapsed() >= STEADY_PERIOD => Ok(()),
            ServiceCheck::Steady => Err("it has just been started".to_owned()),
        };
        match outcome {
            Ok(()) => CheckResult::Well,
            Err(reason) => CheckResult::NotYet(reason),
        }
    }

    async fn page(&self, port: u16, path: &str) -> Result<(), String> {
        let request = async {
            let stream = self.netns.connect(port).await.map_err(|e| format!("port {port}: {e}"))?;
            page(stream, self.service, path).await.map_err(|e| e.to_string())
        };
        tokio::time::timeout(CHECK_TIMEOUT, request).await.unwrap_or_else(|_| Err("no answer".into()))
    }

    async fn connect_imap(&self, check: &ServiceCheck) -> Result<ImapSession, String> {
        let ServiceCheck::Imap { name, tls } = check else { return Err("it speaks no IMAP".into()) };
        let request = async {
            let stream = self.netns.connect(IMAPS_PORT).await.map_err(|e| format!("IMAP: {e}"))?;
            ImapSession::over(stream, name.clone(), tls.clone()).await.map_err(|e| e.to_string())
        };
        tokio::time::timeout(CHECK_TIMEOUT, request).await.unwrap_or_else(|_| Err("IMAP: no greeting".into()))
    }

    /// Logs in to each of these accounts with that password, and returns its number of messages.
    pub async fn count(
        &self,
        check: &ServiceCheck,
        accounts: impl Iterator<Item = &String>,
        password: &str,
    ) -> Result<BTreeMap<String, u64>, TestRestoreError> {
        let mut shown = BTreeMap::new();
        for account in accounts {
            let count = self.count_one(check, account, password).await?;
            shown.insert(account.clone(), count);
        }
        Ok(shown)
    }

    async fn count_one(
        &self,
        check: &ServiceCheck,
        account: &str,
        password: &str,
    ) -> Result<u64, TestRestoreError> {
        let mut reason = String::new();
        for _ in 0..COUNT_ATTEMPTS {
            let counting = async {
                let mut imap = self.connect_imap(check).await?;
                imap.log_in(account, password).await.map_err(|e| e.to_string())?;
                mailboxes::count(&mut imap).await.map_err(|e| e.to_string())
            };
            match tokio::time::timeout(COUNT_TIMEOUT, counting).await {
                Ok(Ok(count)) => return Ok(count),
                Ok(Err(error)) => reason = error,
                Err(_) => reason = format!("IMAP takes longer than {} s", COUNT_TIMEOUT.as_secs()),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }

        let status = self
            .engine
            .find_test_restore(self.service)
            .await
            .map_err(|e| TestRestoreError::inconclusive(e.to_string()))?;
        match status {
            None => Err(removed_error(self.service)),
            Some(status) if !status.running => Err(exit_error(self.engine, self.service, &status).await),
            Some(_) => {
                Err(TestRestoreError::bad_backup(format!("can't count the messages of {account}: {reason}")))
            }
        }
    }
}

/// Evaluates the health check. If the engine has not run it within the time limit, it counts as passed.
fn healthy(health: Option<bool>, is_late: bool) -> CheckResult {
    match health {
        Some(true) => CheckResult::Well,
        // With little processor time it may fail for long before it passes.
        Some(false) => CheckResult::NotYet("its health check fails".into()),
        None if is_late => CheckResult::Well,
        None => CheckResult::NotYet("its health check has not been run yet".into()),
    }
}

fn removed_error(service: &ServiceName) -> TestRestoreError {
    TestRestoreError::inconclusive(format!("the container of the restored {service} was removed"))
}

/// Returns the error for a service that has ended, with its exit code and its last output.
async fn exit_error(engine: &Engine, service: &ServiceName, status: &ContainerStatus) -> TestRestoreError {
    let lines = match engine.test_restore_logs(service, QUOTED_LINES).await {
        Ok(lines) => lines,
        Err(e) => vec![e.to_string()],
    };
    TestRestoreError::bad_backup(format!("the restored {service} {}", describe_exit(status, &lines)))
}

fn describe_exit(status: &ContainerStatus, lines: &[String]) -> String {
    let how = match (status.oom, status.exit_code) {
        (true, _) => "ran out of memory, its mem_limit or the radiator's".to_owned(),
        (false, Some(code)) => format!("exited with code {code}"),
        (false, None) => "never ran".to_owned(),
    };

    let lines: Vec<String> =
        lines.iter().chain(Some(&status.error)).map(|w| w.chars().take(QUOTED_CHARS_MAX).collect()).collect();
    let lines: Vec<String> = lines.into_iter().filter(|word: &String| !word.is_empty()).collect();
    if lines.is_empty() { how } else { format!("{how}; its last output: {}", lines.join(" | ")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::spec::{HealthSpec, YacySpec};
    use thermidor_model::testing::{box_volume, mail, service_on};

    fn stopped_container(exit_code: Option<i64>) -> ContainerStatus {
        ContainerStatus { exit_code, ..ContainerStatus::new(mail(), "id".into()) }
    }

    #[test]
    fn a_service_that_ended_is_reported_with_its_exit_code_and_last_output() {
        let lines = ["cd: /srv/mail/queue: Not a directory".to_owned(), "x".repeat(1000)];
        let message = describe_exit(&stopped_container(Some(1)), &lines);
        let begins = "exited with code 1; its last output: cd: /srv/mail/queue: Not a directory | xxx";
        assert!(message.starts_with(begins) && message.len() < 400, "{message}");

        assert_eq!(describe_exit(&stopped_container(Some(0)), &[]), "exited with code 0");
        let refused = ContainerStatus { error: "no such program".into(), ..stopped_container(None) };
        assert_eq!(describe_exit(&refused, &[]), "never ran; its last output: no such program");
        let hungry = ContainerStatus { oom: true, ..stopped_container(Some(137)) };
        assert!(describe_exit(&hungry, &[]).contains("mem_limit"));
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
        let ServiceCheck::Health { timeout } = ServiceCheck::of(&spec) else {
            panic!("it has a health check")
        };
        assert_eq!(timeout, Duration::from_secs(60 + 20 + 4 * 6));

        let off = HealthSpec {
            test: vec!["NONE".into()],
            interval_ms: 0,
            timeout_ms: 0,
            start_period_ms: 0,
            retries: 0,
        };
        spec.healthcheck = Some(HealthSpec { test: vec![], ..off.clone() });
        let ServiceCheck::Health { timeout } = ServiceCheck::of(&spec) else {
            panic!("its image may have a health check")
        };
        assert_eq!(timeout, Duration::from_secs(60 + 4 * 60), "Docker's defaults");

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
