//! Waits until a new service answers, and shows each step on the way.

use super::new_service::Endpoint;
use crate::arguments::runtime;
use crate::console::outcome::line;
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

const LOOK_EVERY: Duration = Duration::from_millis(500);

/// How long the service may wait for the same thing until that is shown.
const QUIET: Duration = Duration::from_secs(5);

/// How long something may be wrong that does not pass by itself: the home tries again every ten seconds.
const WRONG_MAX: Duration = Duration::from_secs(120);

/// How long a service that was started may take to answer: a search engine on a small machine needs minutes.
const SILENT_MAX: Duration = Duration::from_secs(600);

/// How long the other replicas of the volume may follow after the service was started.
const FOLLOW_MAX: Duration = Duration::from_secs(30);

/// Time limit of one attempt to be greeted.
const GREETING_MAX: Duration = Duration::from_secs(10);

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
        let mut wrong = None;
        let mut waits_for = String::new();
        let mut since = began;
        let mut told = false;
        loop {
            let home: Result<HomeStatus, CommandError> = client::ask(self.paths, request::Status);
            let obstacle = match &home {
                Err(refused) => Obstacle::passing(&refused.text, refused.hint.clone()),
                Ok(home) => {
                    let patient = started.is_none_or(|at: Instant| at.elapsed() < FOLLOW_MAX);
                    let steps = steps(home, service, patient);
                    steps.iter().skip(shown).for_each(|step| print_step(step));
                    shown = shown.max(steps.len());
                    if is_started(home, service) {
                        started.get_or_insert_with(Instant::now);
                    }
                    match steps.len() {
                        3 => match runtime.block_on(self.greeted(home)) {
                            Ok(address) => {
                                if !matches!(self.endpoint, Endpoint::AfterPairing(_)) {
                                    print_step("answers");
                                }
                                troubles(home, service).iter().for_each(|(_, words)| print_obstacle(words));
                                print_line(&address);
                                return Ok(());
                            }
                            Err(why) => Obstacle::silent(home, service, &why),
                        },
                        _ => obstacle(home, service),
                    }
                }
            };
            if obstacle.words != waits_for {
                (waits_for, since, told) = (obstacle.words.clone(), Instant::now(), false);
            }
            if !told && since.elapsed() > QUIET {
                eprintln!("  {waits_for}");
                told = true;
            }
            if !obstacle.passes {
                wrong.get_or_insert_with(Instant::now);
            }
            let is_wrong = !obstacle.passes && wrong.is_some_and(|at| at.elapsed() > WRONG_MAX);
            let is_silent = shown == 3 && started.is_some_and(|at| at.elapsed() > SILENT_MAX);
            if is_wrong || is_silent || began.elapsed() > self.limit {
                return Err(CommandError::new(format!("{service} does not answer yet: {}", obstacle.words))
                    .with_hint(format!("{}; the home keeps trying", obstacle.next)));
            }
            std::thread::sleep(LOOK_EVERY);
        }
    }

    /// Connects to the service as its users do. Returns the address that answered, with what a program needs to know.
    async fn greeted(&self, home: &HomeStatus) -> Result<String, String> {
        if let Some(why) = home.address.as_ref().and_then(|floating| floating.trouble.as_ref()) {
            return Err(format!(
                "the home's address is not there: {why}. `thermidor status` shows what to do"
            ));
        }
        let ip = address(home, self.service).ok_or("its address is not known yet")?;
        let asked = async {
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
                    let state = client::ask(self.paths, request::State).map_err(|e| e.to_string())?;
                    let signers_pem = state.own_certificate_signers(hostname);
                    self.mail(ip, hostname, &signers_pem).await.map_err(|e| e.to_string())
                }
                Endpoint::Submission => self.submission(ip).await.map_err(|e| e.to_string()),
            }
        };
        let limit = GREETING_MAX.as_secs();
        tokio::time::timeout(GREETING_MAX, asked)
            .await
            .unwrap_or_else(|_| Err(format!("{ip} does not answer within {limit} s")))
    }

    async fn mail(&self, ip: IpAddr, hostname: &str, signers_pem: &str) -> Result<String, ProbeError> {
        let mut session = greet_imap(SocketAddr::new(ip, 993), hostname, signers_pem).await?;
        // IMAP has no agreed form for others in a login; mail programs know what to do.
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
    let active = line(home, service.as_str())?.active.as_ref()?;
    let radiator = home.radiators.iter().find(|radiator| radiator.name == *active)?;
    Some(radiator.address.as_ref()?.parse::<SocketAddr>().ok()?.ip())
}

/// What is wrong with the service on any radiator although it answers, such as a port that another program has.
fn troubles(home: &HomeStatus, service: &ServiceName) -> Vec<(ProblemCode, String)> {
    let all = home.radiators.iter().flat_map(|r| r.problems.iter().map(move |it| (&r.name, it)));
    all.filter(|(_, problem)| problem.service() == Some(service.as_str()))
        .map(|(radiator, problem)| (problem.code.clone(), format!("{radiator}: {problem}")))
        .collect()
}

fn is_started(home: &HomeStatus, service: &ServiceName) -> bool {
    line(home, service.as_str())
        .is_some_and(|line| matches!(line.state, ServiceState::Runs | ServiceState::Sick))
}

/// The steps that are done, in their order: image, volume, start. With patience all replicas of the volume count.
fn steps(home: &HomeStatus, service: &ServiceName, patient: bool) -> Vec<String> {
    let Some(found) = line(home, service.as_str()) else { return vec![] };
    let image = (!found.ready.is_empty()).then(|| format!("image ready on {}", found.ready.join(", ")));
    let volumes: Vec<&VolumeLine> = home.volumes.iter().filter(|v| v.service == found.name).collect();
    let follows =
        |v: &&VolumeLine| matches!(v.state, VolumeState::New | VolumeState::Behind | VolumeState::Degraded);
    let in_sync = !volumes.is_empty() && (!patient || !volumes.iter().any(follows));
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
        .then(|| format!("started on {}", found.active.as_deref().unwrap_or("a radiator")));
    [image, volume, start].into_iter().map_while(|step| step).collect()
}

/// What a service waits for.
#[derive(Debug, PartialEq, Eq)]
struct Obstacle {
    words: String,
    /// Whether it may pass without a person.
    passes: bool,
    /// What shows more of it, or fixes it.
    next: String,
}

impl Obstacle {
    fn passing(words: &str, next: Option<String>) -> Self {
        let next = next.unwrap_or_else(|| "`thermidor status` shows how far it is".into());
        Self { words: words.into(), passes: true, next }
    }

    /// The service runs, but does not answer. A radiator may know why, as with a port that another program has.
    fn silent(home: &HomeStatus, service: &ServiceName, why: &str) -> Self {
        match troubles(home, service).into_iter().find(|(code, _)| *code == ProblemCode::PortBlocked) {
            Some((_, words)) => Self { passes: false, ..Self::passing(&words, None) },
            None => Self::passing(why, Some(format!("`thermidor logs {service}` may show why"))),
        }
    }
}

fn obstacle(home: &HomeStatus, service: &ServiceName) -> Obstacle {
    let Some(found) = line(home, service.as_str()) else {
        return Obstacle::passing("the home has not planned it yet", None);
    };
    // These have the planner's sentence, and what a person can do.
    let explaining = [ProblemCode::ServiceDown, ProblemCode::ServiceWaiting, ProblemCode::DataAwaited];
    let problem = home.problems.iter().find(|problem| {
        problem.service() == Some(service.as_str())
            && (found.reason.is_empty() || explaining.contains(&problem.code))
    });
    match (&found.state, problem.cloned()) {
        (ServiceState::Down, Some(problem)) if problem.code != ProblemCode::ServiceWaiting => {
            let words = format!("{}{}", problem.text, problem.output_suffix());
            let next = problem.hint.unwrap_or_else(|| "`thermidor status` shows more".into());
            Obstacle { words, passes: false, next }
        }
        (ServiceState::Down, _) if !found.reason.is_empty() => Obstacle::passing(&found.reason, None),
        (_, Some(problem)) => Obstacle::passing(&problem.to_string(), None),
        (_, None) if is_started(home, service) => Obstacle::passing(
            "it runs, and the other replicas of its volume follow",
            Some(format!("`thermidor volume show {service}` shows how far they are")),
        ),
        (state, None) => Obstacle::passing(&format!("it {state}"), None),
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
        (home.warnings, home.problems) = Default::default();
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
        assert!(obstacle(&home, &mail()).passes);
        home.services[0].reason = "mail is down: salon: it is being powered off".into();
        home.problems = vec![down(ProblemCode::ServiceDown, &home).advise(". ", "Run `thermidor on salon`")];
        let found = obstacle(&home, &mail());
        assert_eq!((found.passes, found.next.as_str()), (false, "run `thermidor on salon`"));
        assert_eq!(found.words, home.services[0].reason);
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
        assert!(Obstacle::silent(&home, &mail(), "no greeting").passes);
        let text = "port 993 of mail is not open: dovecot (process 7) uses it";
        home.radiators[0].problems = vec![Problem::new(ProblemCode::PortBlocked, text).about(&mail())];
        let found = Obstacle::silent(&home, &mail(), "no greeting");
        assert!(!found.passes && found.words.starts_with("salon: port 993 of mail"), "{found:?}");
    }
}
