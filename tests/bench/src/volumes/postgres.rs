//! PostgreSQL from Debian with its data in one folder, and pgbench against it.

use super::load::wait_until;
use super::tool::tool;
use crate::processes::ChildProcess;
use anyhow::{Context, Result, ensure};
use std::path::Path;
use std::time::Duration;

/// Debian's folder with a folder for each major version.
const VERSIONS: &str = "/usr/lib/postgresql";
/// Options of `setpriv`: the server refuses to run as root. A change of user clears the signal at the parent's end.
const AS_POSTGRES: [&str; 5] =
    ["--reuid=postgres", "--regid=postgres", "--clear-groups", "--pdeathsig=KILL", "--"];
/// A branch for each of the most clients, so that they seldom wait for each other's rows.
const SCALE: &str = "--scale=16";
/// pgbench would take the name of the user who starts it.
const DATABASE: &str = "postgres";
const START_TIMEOUT: Duration = Duration::from_secs(60);
const SUMS: &str = "SELECT (SELECT sum(abalance) FROM pgbench_accounts), (SELECT sum(tbalance) FROM pgbench_tellers), \
    (SELECT sum(bbalance) FROM pgbench_branches), (SELECT sum(delta) FROM pgbench_history), \
    (SELECT count(*) FROM pgbench_history)";

/// A server with pgbench's tables. It stops when this is dropped.
pub struct Postgres {
    programs: String,
    data: String,
    socket_dir: String,
    /// Transactions that pgbench saw committed.
    committed: u64,
    _server: ChildProcess,
}

/// The folder with the programs of the newest installed version.
fn programs() -> Result<String> {
    let folders = std::fs::read_dir(VERSIONS).context("PostgreSQL is not installed")?;
    let versions = folders.flatten().filter(|folder| folder.path().join("bin/postgres").exists());
    let newest = versions.filter_map(|folder| folder.file_name().to_str()?.parse::<u32>().ok()).max();
    Ok(format!("{VERSIONS}/{}/bin", newest.context("PostgreSQL's server is not installed")?))
}

fn as_postgres(program: &str, args: &[&str]) -> Result<String> {
    tool("setpriv", &[&AS_POSTGRES[..], &[program], args].concat())
}

impl Postgres {
    /// PostgreSQL's name and version.
    pub fn version() -> Result<String> {
        tool(&format!("{}/postgres", programs()?), &["--version"])
    }

    /// Makes a database in `data` and fills it. The server listens only on a socket in `socket_dir`.
    pub fn start(data: &Path, socket_dir: &Path, log: &Path) -> Result<Self> {
        let programs = programs()?;
        let data = data.to_string_lossy().into_owned();
        let socket_dir = socket_dir.to_string_lossy().into_owned();
        tool("install", &["-d", "-m", "0700", "-o", "postgres", "-g", "postgres", &data, &socket_dir])?;
        as_postgres(
            &format!("{programs}/initdb"),
            &["--auth=trust", "--locale=C", "--encoding=UTF8", "-D", &data],
        )?;

        let program = format!("{programs}/postgres");
        // Autovacuum would work while another side is measured.
        let command = [
            program.as_str(),
            "-D",
            &data,
            "-k",
            &socket_dir,
            "-c",
            "listen_addresses=",
            "-c",
            "autovacuum=off",
        ];
        let server =
            ChildProcess::start(Path::new("setpriv"), AS_POSTGRES.iter().copied().chain(command), &[], log)?;
        let postgres = Self { programs, data, socket_dir, committed: 0, _server: server };
        let is_ready = wait_until(START_TIMEOUT, || postgres.client("pg_isready", &[]).is_ok());
        ensure!(is_ready, "PostgreSQL does not answer; see {}", log.display());

        postgres.client("pgbench", &["--initialize", "--quiet", SCALE, DATABASE])?;
        postgres.settle()?;
        Ok(postgres)
    }

    fn client(&self, program: &str, args: &[&str]) -> Result<String> {
        let to = ["--host", self.socket_dir.as_str(), "--username=postgres"];
        tool(&format!("{}/{program}", self.programs), &[&to[..], args].concat())
    }

    fn query(&self, sql: &str) -> Result<String> {
        self.client("psql", &["--no-psqlrc", "--no-align", "--tuples-only", "--command", sql, DATABASE])
    }

    /// Leaves the server nothing to write while another one is measured.
    fn settle(&self) -> Result<()> {
        self.query("VACUUM pgbench_branches, pgbench_tellers")?;
        self.query("CHECKPOINT")?;
        Ok(())
    }

    /// Runs the TPC-B-like script; returns transactions/s.
    pub fn pgbench(&mut self, clients: u32, seconds: u32) -> Result<f64> {
        let clients = format!("--client={clients}");
        let time = format!("--time={seconds}");
        // pgbench's own vacuum would empty the history, which is checked at the end.
        let text =
            self.client("pgbench", &["--builtin=tpcb-like", "--no-vacuum", &clients, &time, DATABASE])?;
        let (committed, per_second) = parse(&text).with_context(|| format!("pgbench printed: {text}"))?;
        self.committed += committed;
        self.settle()?;
        Ok(per_second)
    }

    /// Fails unless every committed transaction is in all four tables.
    pub fn check(&self) -> Result<()> {
        check_sums(&self.query(SUMS)?, self.committed)
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        // A killed server would leave its shared memory behind.
        if let Err(e) =
            as_postgres(&format!("{}/pg_ctl", self.programs), &["stop", "--mode=fast", "-D", &self.data])
        {
            eprintln!("left to the lab's end: {e:#}");
        }
    }
}

/// The number of transactions in pgbench's report, and their rate.
fn parse(text: &str) -> Result<(u64, f64)> {
    let after = |label: &str| {
        let rest = text.lines().find_map(|line| line.strip_prefix(label));
        rest.and_then(|rest| rest.split_whitespace().next()).with_context(|| format!("no `{label}`"))
    };
    let committed: u64 = after("number of transactions actually processed:")?.parse()?;
    ensure!(committed > 0, "no transaction was committed");
    Ok((committed, after("tps =")?.parse()?))
}

/// Checks the result of [`SUMS`].
fn check_sums(row: &str, committed: u64) -> Result<()> {
    let numbers = row.split('|').map(str::parse).collect::<Result<Vec<i64>, _>>();
    let numbers = numbers.with_context(|| format!("these are not sums: {row}"))?;
    let (count, sums) = numbers.split_last().context("there are no sums")?;
    ensure!(
        sums.len() == 4 && sums.iter().all(|sum| *sum == sums[0]),
        "the sums of accounts, tellers, branches and history differ: {sums:?}"
    );
    ensure!(
        *count == committed as i64,
        "{committed} transactions were committed, and the history has {count}"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pgbenchs_report_is_read_and_one_without_transactions_is_an_error() {
        let report = |count: u64| {
            format!(
                "number of transactions actually processed: {count}\ntps = 1041.5 (without initial connection time)"
            )
        };
        assert_eq!(parse(&report(3125)).unwrap(), (3125, 1041.5));
        assert!(parse(&report(0)).is_err() && parse("pgbench: error").is_err());
    }

    #[test]
    fn half_a_transaction_and_a_lost_one_are_noticed() {
        assert!(check_sums("-14551|-14551|-14551|-14551|6", 6).is_ok());
        assert!(check_sums("-14551|-14551|-14000|-14551|6", 6).is_err());
        assert!(check_sums("-14551|-14551|-14551|-14551|5", 6).is_err());
        assert!(check_sums("0|0|0||0", 6).is_err());
    }
}
