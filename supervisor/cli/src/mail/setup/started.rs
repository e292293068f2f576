//! The second half of `mail setup`: waits for the service, sees to its records, and says what is left to do.

use crate::change::add::new_service::Endpoint;
use crate::change::add::startup_wait;
use crate::change::add::startup_wait::StartupWait;
use crate::every_day::checks::print_step;
use crate::mail::dns;
use std::time::{Duration, Instant};
use thermidor_api::mail::dns::Write;
use thermidor_api::status::HomeStatus;
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::mail::home_address::lacks_floating_address;
use thermidor_model::spec::{HomeSpec, MailSpec};
use thermidor_model::{ServiceName, State};

/// A small machine may have to build the image first.
const START_TIMEOUT: Duration = Duration::from_secs(45 * 60);

/// A small machine needs a while for an RSA key.
const KEYS_TIMEOUT: Duration = Duration::from_secs(300);

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A mail service that is declared.
pub struct StartedMail<'a> {
    pub paths: &'a Paths,
    pub service: &'a ServiceName,
    pub spec: &'a HomeSpec,
    pub settings: &'a MailSpec,
    /// The account that examples name.
    pub account: &'a str,
}

impl StartedMail<'_> {
    /// Finishes the setup. What the checks find is no failure, because new records take a while to be seen.
    pub fn finish(&self) -> Result<(), CommandError> {
        self.wait_for_answer()?;
        self.wait_for_keys()?;
        let gateway = super::gateway::wait_for_offer(self.paths)?.filter(|it| it.receives == Some(true));
        let home: HomeStatus = client::call(self.paths, request::Status)?;
        let to =
            startup_wait::address(&home, self.service).map_or_else(|| "the home".into(), |ip| ip.to_string());

        eprintln!(
            "\nThe DNS records. Take mail from an old provider only once port 25 leads to the home and every address \
             has its account: mail to any other is returned.\n"
        );
        let writes = self.settings.features.dns.as_ref().is_some_and(|dns| dns.provider.is_some());
        let write = writes.then_some(Write { turn_mx: false });
        let done = dns::records(self.paths, self.service, write).and_then(|()| {
            eprintln!("\nChecking again. A new record may take some minutes to be seen.");
            dns::check_again(self.paths, self.service)
        });

        eprintln!("\n{}", self.next_steps(&to, writes, gateway.is_some()));
        done
    }

    fn wait_for_answer(&self) -> Result<(), CommandError> {
        let Self { paths, service, .. } = *self;
        let endpoint = &Endpoint::Submission;
        let user = &format!("{}@{}", self.account, self.settings.domain);
        StartupWait { paths, service, endpoint, user, password: None, limit: START_TIMEOUT }.wait()
    }

    fn wait_for_keys(&self) -> Result<(), CommandError> {
        if !self.settings.features.dkim {
            return Ok(());
        }

        let began = Instant::now();
        while began.elapsed() < KEYS_TIMEOUT {
            let state: State = client::call(self.paths, request::State)?;
            if state.mail.get(self.service).is_some_and(|records| !records.dkim.published().is_empty()) {
                print_step("has its DKIM keys");
                return Ok(());
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Err(CommandError::new(format!(
            "{} runs, but has no DKIM keys yet, so no record was written",
            self.service
        ))
        .with_hint("`journalctl -u thermidor` on its radiator shows why; then run this command again"))
    }

    /// Lists what a person still has to do. `to` is where the router should forward to.
    fn next_steps(&self, to: &str, writes: bool, has_gateway: bool) -> String {
        let Self { service, spec, settings, account, .. } = *self;
        let features = &settings.features;
        let has_sites = features.acme || features.pages || features.calendars || features.webmail;
        let web = spec.web_server().filter(|_| has_sites).map(|(_, web, _)| web);
        let declared = spec.services.get(service).into_iter().chain(web).flat_map(|service| &service.ports);
        let mut ports: Vec<u16> = declared.map(|port| port.published).collect();
        ports.sort_unstable();
        let ports = ports.iter().map(u16::to_string).collect::<Vec<_>>().join(", ");

        let mail = match service.as_str() {
            "mail" => "thermidor mail".to_owned(),
            other => format!("thermidor mail --service {other}"),
        };

        let mut steps = Vec::new();
        if !has_gateway {
            steps.push(if spec.router_forwards {
                format!("See with `thermidor status` whether the router refuses to forward any of the TCP ports {ports}.")
            } else {
                format!("On the router, forward the TCP ports {ports} to {to}.")
            });
        }
        if lacks_floating_address(spec) && !has_gateway {
            steps.push(format!(
                "{to} is one radiator, and mail can't be reached while that is off. Give the home an address that \
                 fails over, and forward the ports to that: {mail} setup {} --floating-address auto",
                settings.domain
            ));
        }
        if !writes {
            steps.push("Enter the missing records at your DNS provider.".to_owned());
        }
        steps.extend([
            format!("Give everybody an account: {mail} account add NAME"),
            format!("Bring the old mail along: {mail} import {account} --from imap.example.net"),
            format!("Set up phones and mail programs: {mail} profile {account}"),
            format!("See what is still missing: {mail} check"),
        ]);
        if writes {
            steps.push(format!("If an old provider still gets the mail: {mail} dns --write --turn-mx"));
        }
        if spec.notify.is_none() {
            steps.push("Add `notify:` to home.yaml, so that you hear of problems.".to_owned());
        }

        let numbered = steps.iter().zip(1..).map(|(step, number)| format!("\n  {number}. {step}"));
        format!("What to do next:{}", numbered.collect::<Vec<_>>().concat())
    }
}
