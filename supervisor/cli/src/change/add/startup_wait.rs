//! Waits until a new service answers, and shows each step on the way.

use super::new_service::Endpoint;
use crate::arguments::runtime;
use crate::console::outcome::service_line;
use crate::console::output::print_line;
use crate::every_day::checks::{print_obstacle, print_step};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};
use thermidor_api::states::{ServiceState, VolumeState};
use thermidor_api::status::{HomeStatus, VolumeLine};
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::spec::JOBS_PORT;
use thermidor_model::{ProblemCode, ServiceName};
use thermidor_services::probe::{ProbeError, greet, greet_imap, page};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long the service may wait for the same thing until that is shown.
const WAIT_NOTICE_DELAY: Duration = Duration::from_secs(5);

/// How long an obstacle may last that does not pass by itself. The home tries again every ten seconds.
const LASTING_OBSTACLE_TIMEOUT: Duration = Duration::from_secs(120);

/// How long a service that was started may take to answer: a search engine on a small machine needs minutes.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(600);

/// How long the other replicas of the volume may follow after the service was started.
const REPLICA_SYNC_TIMEOUT: Duration = Duration::from_secs(30);

/// How long one attempt to get the service's greeting may take.
const GREETING_TIMEOUT: Duration = Duration::from_secs(10);

/// The wait for a service that was declared.
pub struct StartupWait<'a> {
    pub paths: &'a Paths,
    pub service: &'a ServiceName,
    pub endpoint: &'a Endpoint,
    /// Who can log in first; empty if the service has no logins.
    pub user: &'a str,
    /// The password of its first login, if that is known.
    pub password: Option<&'a str>,
    pub limit: Duration,
}

impl StartupWait<'_> {
    /// Ends once the service has answered; its address is then the last line.
    pub fn wait(&self) -> Result<(), CommandError> {
        let service = self.service;
        eprintln!(
            "  Ctrl-C ends only the wait: the home continues, and `thermidor status` shows how far it is."
        );

        let runtime = runtime()?;
        let began = Instant::now();
        let mut shown = 0;
        let mut started = None;
        let mut lasting_since = None;
        let mut waits_for = String::new();
        let mut since = began;
        let mut is_printed = false;

        loop {
            let home: Result<HomeStatus, CommandError> = client::call(self.paths, request::Status);
            let obstacle = match &home {
                Err(refused) => Obstacle::transient(&refused.text, refused.hint.clone()),
                Ok(home) => {
                    let awaits_all_replicas =
                        started.is_none_or(|at: Instant| at.elapsed() < REPLICA_SYNC_TIMEOUT);
                    let steps = steps(home, service, awaits_all_replicas);
                    steps.iter().skip(shown).for_each(|step| print_step(step));
                    shown = shown.max(steps.len());
                    if is_started(home, service) {
                        started.get_or_insert_with(Instant::now);
                    }
                    match steps.len() {
                        3 => match runtime.block_on(self.probe(home)) {
                            Ok(address) => {
                                if !matches!(self.endpoint, Endpoint::AfterPairing(_)) {
                                    print_step("answers");
                                }
                                service_problems(home, service)
                                    .iter()
                                    .for_each(|(_, text)| print_obstacle(text));
                                print_line(&address);
                                return Ok(());
                            }
                            Err(reason) => Obstacle::silent(home, service, &reason),
                        },
                        _ => obstacle(home, service),
                    }
                }
            };

            if obstacle.text != waits_for {
                waits_for = obstacle.text.clone();
                since = Instant::now();
                is_printed = false;
            }
            if !is_printed && since.elapsed() > WAIT_NOTICE_DELAY {
                eprintln!("  {waits_for}");
                is_printed = true;
            }

            if !obstacle.is_transient {
                lasting_since.get_or_insert_with(Instant::now);
            }
            let has_lasted = !obstacle.is_transient
                && lasting_since.is_some_and(|at| at.elapsed() > LASTING_OBSTACLE_TIMEOUT);
            let is_silent = shown == 3 && started.is_some_and(|at| at.elapsed() > FIRST_RESPONSE_TIMEOUT);
            if has_lasted || is_silent || began.elapsed() > self.limit {
                return Err(CommandError::new(format!("{service} does not answer yet: {}", obstacle.text))
                    .with_hint(format!("{}; the home keeps trying", obstacle.next)));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Connects to the service as its users do. Returns the address that answered, with what a program needs to know.
    async fn probe(&self, home: &HomeStatus) -> Result<String, String> {
        if let Some(reason) = home.address.as_ref().and_then(|floating| floating.trouble.as_ref()) {
            return Err(format!(
                "the home's address is not there: {reason}. `thermidor status` shows what to do"
            ));
        }
        let ip = address(home, self.service).ok_or("its address is not known yet")?;

        let attempt = async {
            match self.endpoint {
                Endpoint::Page { port } => {
                    let at = SocketAddr::new(ip, *port);
                    let stream = TcpStream::connect(at).await.map_err(|e| format!("{at}: {e}"))?;
                    page(stream, &at, "/").await.map_err(|e| e.to_string())?;
                    Ok(format!("http://{at}"))
                }
                Endpoint::Jobs => {
                    let mut stream =
                        TcpStream::connect((ip, JOBS_PORT)).await.map_err(|e| format!("{ip}: {e}"))?;
                    stream.read_u8().await.map_err(|e| format!("{ip}: {e}"))?;
                    Ok("`thermidor job run` hands the home a job".to_owned())
                }
                Endpoint::AfterPairing(steps) => Ok(steps.clone()),
                Endpoint::Mail { hostname } => {
                    // The certificate is made after the service is declared.
                    let state = client::call(self.paths, request::State).map_err(|e| e.to_string())?;
                    let signers_pem = state.own_certificate_signers(hostname);
                    self.mail(ip, hostname, &signers_pem).await.map_err(|e| e.to_string())
                }
                Endpoint::Submission => self.submission(ip).await.map_err(|e| e.to_string()),
            }
        };

        let limit = GREETING_TIMEOUT.as_secs();
        tokio::time::timeout(GREETING_TIMEOUT, attempt)
            .await
            .unwrap_or_else(|_| Err(format!("{ip} does not answer within {limit} s")))
    }

    async fn mail(&self, ip: IpAddr, hostname: &str, signers_pem: &str) -> Result<String, ProbeError> {
        let mut session = greet_imap(SocketAddr::new(ip, 993), hostname, signers_pem).await?;
        // IMAP has no agreed form for other characters than ASCII in a login; mail programs know what to do.
        if let Some(password) = self.password.filter(|password| password.is_ascii()) {
            session.log_in(self.user, password).await?;
        }
        self.submission(ip).await
    }

    async fn submission(&self, ip: IpAddr) -> Result<String, ProbeError> {
        greet(SocketAddr::new(ip, 587)).await?;
        Ok(format!("{}: IMAP {ip} port 993 (TLS), SMTP {ip} port 587 (STARTTLS)", self.user))
    }
}

/// Where users reach a service: at the floating address, or else at the radiator that runs it.
pub fn address(home: &HomeStatus, service: &ServiceName) -> Option<IpAddr> {
    if let Some(floating) = &home.address {
        return floating.holder.as_ref().and_then(|_| floating.address.split('/').next()?.parse().ok());
    }
    let active = service_line(home, service.as_str())?.active.as_ref()?;
    let radiator = home.radiators.iter().find(|radiator| radiator.name == *active)?;
    Some(radiator.address.as_ref()?.parse::<SocketAddr>().ok()?.ip())
}

/// What is wrong with the service on any radiator although it answers, such as a port that another program has.
fn service_problems(home: &HomeStatus, service: &ServiceName) -> Vec<(ProblemCode, String)> {
    let all = home.radiators.iter().flat_map(|r| r.problems.iter().map(move |it| (&r.name, it)));
    all.filter(|(_, problem)| problem.service() == Some(service.as_str()))
        .map(|(radiator, problem)| (problem.code.clone(), format!("{radiator}: {problem}")))
        .collect()
}

fn is_started(home: &HomeStatus, service: &ServiceName) -> bool {
    service_line(home, service.as_str())
        .is_some_and(|line| matches!(line.state, ServiceState::Runs | ServiceState::Sick))
}

/// Returns the steps that are done, in their order: image, volume, start. With `awaits_all_replicas` the volume is
/// done only once all its replicas are.
fn steps(home: &HomeStatus, service: &ServiceName, awaits_all_replicas: bool) -> Vec<String> {
    let Some(service_line) = service_line(home, service.as_str()) else { return vec![] };
    let image =
        (!service_line.ready.is_empty()).then(|| format!("image ready on {}", service_line.ready.join(", ")));
    let volumes: Vec<&VolumeLine> = home.volumes.iter().filter(|v| v.service == service_line.name).collect();
    let follows =
        |v: &&VolumeLine| matches!(v.state, VolumeState::New | VolumeState::Behind | VolumeState::Degraded);
    let in_sync = !volumes.is_empty() && (!awaits_all_replicas || !volumes.iter().any(follows));

    let volume = in_sync.then(|| {
        let replicas = || volumes.iter().flat_map(|v| &v.replicas);
        let named = |in_sync: bool| {
            let names = replicas().filter(|r| r.in_sync == in_sync).map(|r| r.radiator.as_str());
            names.collect::<Vec<_>>().join(", ")
        };
        match named(false).as_str() {
            "" => format!("volume in sync on {}", named(true)),
            late => format!("volume in sync on {}, not yet on {late}", named(true)),
        }
    });

    let start = is_started(home, service)
        .then(|| format!("started on {}", service_line.active.as_deref().unwrap_or("a radiator")));
    [image, volume, start].into_iter().map_while(|step| step).collect()
}

/// What a service waits for.
#[derive(Debug, PartialEq, Eq)]
struct Obstacle {
    text: String,
    /// Whether it may pass without a person.
    is_transient: bool,
    /// The hint that says how to learn more about the obstacle, or how to remove it.
    next: String,
}

impl Obstacle {
    fn transient(text: &str, next: Option<String>) -> Self {
        let next = next.unwrap_or_else(|| "`thermidor status` shows how far it is".into());
        Self { text: text.into(), is_transient: true, next }
    }

    /// The service runs, but does not answer. A radiator may know why, as with a port that another program has.
    fn silent(home: &HomeStatus, service: &ServiceName, reason: &str) -> Self {
        match service_problems(home, service).into_iter().find(|(code, _)| *code == ProblemCode::PortBlocked)
        {
            Some((_, text)) => Self { is_transient: false, ..Self::transient(&text, None) },
            None => Self::transient(reason, Some(format!("`thermidor logs {service}` may show why"))),
        }
    }
}

fn obstacle(home: &HomeStatus, service: &ServiceName) -> Obstacle {
    let Some(service_line) = service_line(home, service.as_str()) else {
        return Obstacle::transient("the home has not planned it yet", None);
    };
    // Problems with these codes have the planner's sentence, and what a person can do.
    let explaining = [ProblemCode::ServiceDown, ProblemCode::ServiceWaiting, ProblemCode::DataAwaited];
    let problem = home.problems.iter().find(|problem| {
        problem.service() == Some(service.as_str())
            && (service_line.reason.is_empty() || explaining.contains(&problem.code))
    });

    match (&service_line.state, problem.cloned()) {
        (ServiceState::Down, Some(problem)) if problem.code != ProblemCode::ServiceWaiting => {
            let text = format!("{}{}", problem.text, problem.output_suffix());
            let next = problem.hint.unwrap_or_else(|| "`thermidor status` shows more".into());
            Obstacle { text, is_transient: false, next }
        }
        (ServiceState::Down, _) if !service_line.reason.is_empty() => {
            Obstacle::transient(&service_line.reason, None)
        }
        (_, Some(problem)) => Obstacle::transient(&problem.to_string(), None),
        (_, None) if is_started(home, service) => Obstacle::transient(
            "it runs, and the other replicas of its volume follow",
            Some(format!("`thermidor volume show {service}` shows how far they are")),
        ),
        (state, None) => Obstacle::transient(&format!("it {state}"), None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::Problem;
    use thermidor_model::testing::{mail, serving_home};

    /// A home of three that runs mail on salon.
    fn home() -> HomeStatus {
        let mut home = HomeStatus::of(&serving_home(3, 1), None);
        home.warnings = Default::default();
        home.problems = Default::default();
        home.services[0].ready = vec!["salon".into()];
        home.services[0].state = ServiceState::Runs;
        home
    }

    #[test]
    fn steps_are_shown_in_their_order() {
        let mut home = home();
        let all = ["image ready on salon", "volume in sync on salon, bureau, cave", "started on salon"];
        assert_eq!(steps(&home, &mail(), true), all);
        home.volumes[0].state = VolumeState::Behind;
        home.volumes[0].replicas[2].in_sync = false;
        assert_eq!(steps(&home, &mail(), true), all[..1]);
        let late = "volume in sync on salon, bureau, not yet on cave";
        assert_eq!(steps(&home, &mail(), false), [all[0], late, all[2]]);
        home.services[0].ready.clear();
        assert_eq!(steps(&home, &mail(), true), [""; 0]);
        assert_eq!(steps(&home, &"yacy".parse().unwrap(), true), [""; 0]);
    }

    #[test]
    fn what_is_in_the_way_comes_with_what_helps() {
        let mut home = home();
        home.services[0].state = ServiceState::Down;
        home.services[0].reason = "mail is down: salon: image is being built".into();
        let down = |code, home: &HomeStatus| Problem::new(code, &home.services[0].reason).about(&mail());
        home.problems = vec![down(ProblemCode::ServiceWaiting, &home)];
        assert!(obstacle(&home, &mail()).is_transient);
        home.services[0].reason = "mail is down: salon: it is being powered off".into();
        home.problems = vec![down(ProblemCode::ServiceDown, &home).advise(". ", "Run `thermidor on salon`")];
        let found = obstacle(&home, &mail());
        assert_eq!((found.is_transient, found.next.as_str()), (false, "run `thermidor on salon`"));
        assert_eq!(found.text, home.services[0].reason);
    }

    #[test]
    fn users_connect_to_the_floating_address_or_to_the_radiator() {
        let mut home = home();
        home.address = None;
        let own = home.radiators[0].address.clone().unwrap();
        assert_eq!(address(&home, &mail()).unwrap().to_string(), own.split(':').next().unwrap());
        let floating = |holder: Option<&str>| {
            let holder = holder.map(str::to_string);
            Some(thermidor_api::status::AddressLine { address: "10.0.0.50/24".into(), holder, trouble: None })
        };
        home.address = floating(Some("bureau"));
        assert_eq!(address(&home, &mail()).unwrap().to_string(), "10.0.0.50");
        home.address = floating(None);
        assert_eq!(address(&home, &mail()), None, "nobody answers there yet");
    }

    #[test]
    fn a_service_that_does_not_answer_is_shown_with_the_program_that_has_its_port() {
        let mut home = home();
        assert!(Obstacle::silent(&home, &mail(), "no greeting").is_transient);
        let text = "port 993 of mail is not open: dovecot (process 7) uses it";
        home.radiators[0].problems = vec![Problem::new(ProblemCode::PortBlocked, text).about(&mail())];
        let found = Obstacle::silent(&home, &mail(), "no greeting");
        assert!(!found.is_transient && found.text.starts_with("salon: port 993 of mail"), "{found:?}");
    }
}
