//! `thermidor doctor`: what this machine lacks, and the command that fixes it.

use super::checks::{self, Finding, clock, firewall};
use crate::console::output::{Format, Output, print_rows};
use crate::console::terminal::Terminal;
use crate::every_day::status_screen;
use crate::machines::listen_address::saved_address;
use crate::standard_streams::print_styled;
use serde::Serialize;
use std::collections::BTreeMap;
use thermidor_api::ports::NeededPorts;
use thermidor_api::verdict::Verdict;
use thermidor_api::{CommandError, client, request, status};
use thermidor_host::clock::unix_ms;
use thermidor_host::paths::{HOME_PORT, Paths};
use thermidor_ingress::{IngressStatus, LastBeat, Routes, SILENT_INGRESS};
use thermidor_machine::replaced_program::{NO_INGRESS, running_process};
use thermidor_model::spec::units::{duration_text, rounded_duration};
use thermidor_worker::WorkerStatus;

#[derive(Serialize)]
struct Findings {
    version: u32,
    findings: Vec<Finding>,
    /// The verdict on the whole home, as in `status`. It does not count for the exit code.
    #[serde(skip_serializing_if = "Option::is_none")]
    verdict: Option<Verdict>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct DoctorArgs {
    /// List the workers of this machine's daemon instead, each with its last error.
    #[arg(long)]
    workers: bool,
    #[command(flatten)]
    output: Output,
}

pub(crate) fn main(paths: &Paths, args: &DoctorArgs) -> Result<(), CommandError> {
    client::ensure_readable(paths)?;
    if args.workers { list_workers(paths, args.output.format) } else { check(paths, args.output.format) }
}

fn list_workers(paths: &Paths, format: Format) -> Result<(), CommandError> {
    let workers = client::call(paths, request::Workers)?;
    let now_ms = unix_ms();
    let header = ["WORKER", "INTERVAL", "ROUNDS", "STATE", "LAST ERROR"];
    print_rows(workers, format, header, |worker| worker_row(worker, now_ms))
}

fn worker_row(worker: WorkerStatus, now_ms: u64) -> [String; 5] {
    let time_since = |at_ms: u64| rounded_duration(now_ms.saturating_sub(at_ms));
    let state = match worker.busy_since_ms {
        _ if worker.failures > 0 => format!("failing ({} in a row)", worker.failures),
        Some(since_ms) => format!("busy for {}", time_since(since_ms)),
        None => "waiting".to_owned(),
    };
    let interval = worker.interval_ms.map_or("-".to_owned(), duration_text);
    let last_error = match worker.last_error {
        Some(error) => format!("{} ago: {}", time_since(error.at_ms), error.text),
        None => "-".to_owned(),
    };
    [worker.name, interval, worker.rounds.to_string(), state, last_error]
}

fn check(paths: &Paths, format: Format) -> Result<(), CommandError> {
    let is_witness = checks::is_witness(paths);
    let mut findings = checks::machine(paths, (!is_witness).then(checks::own_engine).as_deref());
    findings.extend(check_member(paths, is_witness));

    // If the status can't be fetched, the findings already give the reason.
    let home = client::call(paths, request::Status).ok();
    findings.extend(home.as_ref().and_then(|home| firewall::closed_way_out(paths, home)));
    let verdict = home.as_ref().map(|home| Verdict::in_status(home, unix_ms()));

    let all = Findings { version: status::VERSION, findings, verdict };
    let failed_count = all.findings.iter().filter(|f| f.problem.is_some()).count();
    match format {
        Format::Table => all.findings.iter().for_each(|finding| match &finding.problem {
            None => println!("ok  {}", finding.what),
            Some(message) => println!("!!  {}: {message}", finding.what),
        }),
        format => crate::console::output::print(&all, format)?,
    }

    if let Some(home) = &home
        && let Some(verdict) = &all.verdict
        && format == Format::Table
    {
        let terminal = Terminal::of_output();
        let problems = status_screen::problems(verdict, terminal, unix_ms());
        let head = status_screen::headline(home, verdict, terminal);
        let parts = [head].into_iter().chain(problems).chain(status_screen::to_do(verdict, terminal));
        for part in parts {
            print_styled(&format!("\n{part}"));
        }
    }

    match failed_count {
        0 => Ok(()),
        n => Err(CommandError::new(format!("{n} of {} checks failed", all.findings.len()))),
    }
}

/// The checks of this machine as a member.
fn check_member(paths: &Paths, is_witness: bool) -> Vec<Finding> {
    let port = saved_address(paths).map_or(HOME_PORT, |address| address.port());
    // If the state can't be fetched, the findings give the reason.
    let needed = client::call(paths, request::State)
        .ok()
        .map(|state| NeededPorts::of_member(&state, port, is_witness));
    let peers =
        needed.as_ref().and_then(|it| checks::query_peers(paths, &it.to_try())).unwrap_or_default().peers;

    let mut findings = vec![
        Finding::new("this radiator", home(paths)),
        Finding::new("run folder", run_folder(paths)),
        Finding::new("ports", ports(paths, port)),
        clock::check(&peers),
    ];
    if let Some((needed, own)) = needed.zip(firewall::own_address(paths)) {
        findings.extend(firewall::check(&needed, own, &peers));
    }

    match Routes::read(&paths.run) {
        _ if is_witness => {}
        Some(Ok(table)) if table.has_ports() => {
            let ingress = running_process(paths, "ingress");
            let heartbeat = ingress.and_then(|pid| LastBeat::of(&paths.run, pid.as_raw_nonzero().get()));
            let is_silent = heartbeat.is_some_and(LastBeat::is_overdue);
            let problem =
                if ingress.is_none() { Some(NO_INGRESS) } else { is_silent.then_some(SILENT_INGRESS) };
            findings.push(Finding::new("ingress", problem.map(str::to_owned)));
        }
        Some(Err(e)) => {
            findings.push(Finding::new("ingress", Some(format!("{e}; run `systemctl restart thermidor`"))))
        }
        _ => {}
    }
    findings
}

fn home(paths: &Paths) -> Option<String> {
    if !paths.data.join("identity").exists() {
        return Some(
            "it belongs to no home yet; create one with `thermidor init HOME`, \
             or join one with `thermidor join TOKEN`"
                .into(),
        );
    }
    match client::call(paths, request::Status) {
        Err(CommandError { text, hint: Some(hint), .. }) => Some(format!("{text}; {hint}")),
        Err(CommandError { text, .. }) => Some(text),
        Ok(home) if !home.quorum => {
            Some("the home has no majority; `thermidor status` shows which radiators do not answer".into())
        }
        Ok(_) => None,
    }
}

/// Reports the home's port if another program holds it, and the ports that the ingress can't open. The ingress records
/// those within a second.
fn ports(paths: &Paths, home_port: u16) -> Option<String> {
    let status = IngressStatus::read(&paths.run).unwrap_or_default();
    let udp: BTreeMap<u16, String> =
        status.failed_udp.iter().map(|(at, reason)| (at.port(), reason.clone())).collect();
    let mut failed = status.failed_ports();
    failed.extend(checks::other_holder(home_port).map(|holder| (home_port, holder.to_string())));

    let tcp = failed.iter().map(|(port, reason)| format!("port {port} is not open: {reason}"));
    let messages: Vec<String> = tcp
        .chain(udp.iter().map(|(port, reason)| format!("port {port}/udp is not open: {reason}")))
        .collect();
    (!messages.is_empty()).then(|| messages.join("; "))
}

/// The lease file must never wait for a disk, so it needs a file system in memory.
fn run_folder(paths: &Paths) -> Option<String> {
    const TMPFS_MAGIC: u64 = 0x0102_1994;
    match rustix::fs::statfs(&paths.run) {
        Err(_) => None,
        Ok(fs) if fs.f_type as u64 == TMPFS_MAGIC => None,
        Ok(_) => Some(format!(
            "{} is not on a file system in memory; set THERMIDOR_RUN to a folder under /dev/shm",
            paths.run.display()
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_worker::LoggedError;

    #[test]
    fn a_workers_row_tells_its_state_and_the_age_of_its_last_error() {
        let waiting = WorkerStatus { name: "routes".into(), rounds: 7, ..WorkerStatus::default() };
        assert_eq!(worker_row(waiting.clone(), 0), ["routes", "-", "7", "waiting", "-"]);

        let busy = WorkerStatus { interval_ms: Some(5000), busy_since_ms: Some(0), ..waiting };
        assert_eq!(worker_row(busy.clone(), 3000), ["routes", "5s", "7", "busy for 3 s", "-"]);

        let last_error = Some(LoggedError { at_ms: 1000, text: "no room".into() });
        let failing = WorkerStatus { failures: 2, last_error, ..busy };
        assert_eq!(worker_row(failing, 3000)[3..], ["failing (2 in a row)", "2 s ago: no room"]);
    }

    #[test]
    fn a_missing_ingress_is_reported_once_a_port_is_published() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths { data: dir.path().into(), run: dir.path().into() };
        let ingress_problem =
            || check_member(&paths, false).into_iter().find(|f| f.what == "ingress").and_then(|f| f.problem);
        assert_eq!(ingress_problem(), None);

        let route = serde_json::json!({
            "name": "mail", "epoch": 1, "ports": [{ "published": 25, "target": 25, "proxy_protocol": false }],
        });
        let services = vec![serde_json::from_value(route).unwrap()];
        Routes { services, ..Routes::default() }.save(&paths.run).unwrap();
        assert_eq!(ingress_problem().as_deref(), Some(NO_INGRESS));
    }

    #[test]
    fn a_machine_without_a_home_is_reported_with_the_commands_that_give_it_one() {
        let dir = tempfile::tempdir().unwrap();
        let findings = check_member(&Paths::of(dir.path()), false);
        let home = findings.iter().find(|f| f.what == "this radiator").unwrap();
        let message = home.problem.as_ref().unwrap();
        assert!(message.contains("thermidor init") && message.contains("thermidor join"), "{message}");
    }
}
