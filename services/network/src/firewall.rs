//! Keeps the services' firewall rules in the kernel, through the program nft, and reads what they have refused.

use super::return_route;
use super::rules::{FirewallRules, TABLE};
use super::rules_record::{RulesRecord, WantedRules};
use serde::Deserialize;
use serde_json::Value;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use thermidor_host::slowness;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

pub(super) const NFT_TIMEOUT: Duration = Duration::from_secs(5);

/// Why the rules are not in force.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FirewallError {
    #[error("nft is missing; run `apt-get install nftables`")]
    Missing,
    #[error(
        "nft failed ({0}); it needs a kernel with nf_tables, and a reboot after an upgrade of the kernel"
    )]
    Failed(String),
    /// This says nothing about the table: the machine may just be busy.
    #[error("nft did not end in time")]
    Timeout,
    #[error("can't share the rules between daemon and guard: {0}")]
    Record(String),
    #[error("the kernel refused to change its routing rules: {0}")]
    Routing(String),
}

/// What a container has tried to reach in the last ten minutes, and could with `lan: true`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RefusedTarget {
    pub bridge: String,
    pub to: SocketAddrV4,
    /// `tcp` or `udp`.
    pub protocol: String,
}

/// This radiator's table, as far as this process knows it.
#[derive(Debug)]
pub struct Firewall {
    run_dir: PathBuf,
    /// What was last given to nft.
    tried: Option<WantedRules>,
    failure: Option<FirewallError>,
    refused: Vec<RefusedTarget>,
    /// Why the routing rules for apps are not in force.
    routing_failure: Option<String>,
}

impl Firewall {
    /// The rules that the firewall loads are recorded in `run_dir`, from where the guard restores them.
    pub fn new(run_dir: &Path) -> Self {
        Self {
            run_dir: run_dir.to_owned(),
            tried: None,
            failure: None,
            refused: Vec::new(),
            routing_failure: None,
        }
    }

    /// Loads the rules, unless they are those of the last attempt. In that case it starts no program.
    pub async fn update(&mut self, rules: &FirewallRules) {
        let wanted = WantedRules::of(rules);
        if self.tried.as_ref() != Some(&wanted) {
            self.keep_return_route(rules).await;
            let record = RulesRecord::lock(&self.run_dir).await;
            let loaded = load(&record, &wanted).await;
            self.record_outcome(wanted, loaded);
        }
    }

    /// Reads the table from the kernel, and loads the rules if it is gone or was changed.
    pub async fn verify(&mut self, rules: &FirewallRules) {
        self.keep_return_route(rules).await;

        let wanted = WantedRules::of(rules);
        let record = RulesRecord::lock(&self.run_dir).await;
        let verified = match record.read() {
            Ok(Some((recorded, table))) if recorded == wanted => restore(&record, &wanted, &table).await,
            // Loading replaces a record that can't be read.
            _ => load(&record, &wanted).await,
        };
        self.record_outcome(wanted, verified);
    }

    /// Whether this process has ever tried to load rules.
    pub fn is_used(&self) -> bool {
        self.tried.is_some()
    }

    pub fn failure(&self) -> Option<&FirewallError> {
        self.failure.as_ref()
    }

    /// The targets that were refused as of the last [`Firewall::verify`], sorted.
    pub fn refused(&self) -> &[RefusedTarget] {
        &self.refused
    }

    /// Adds the routing rules for apps. Without these rules clients still get through, and the ingress reports that
    /// apps don't see their clients' addresses.
    async fn keep_return_route(&mut self, rules: &FirewallRules) {
        if rules.apps.is_none() {
            return;
        }

        let failure = return_route::ensure().await.err().map(|e| e.to_string());
        if let Some(error) = &failure
            && failure != self.routing_failure
        {
            tracing::warn!(
                "can't add the routing rules with which apps see their clients' addresses: {error}"
            );
        }
        self.routing_failure = failure;
    }

    fn record_outcome(&mut self, tried: WantedRules, outcome: Result<Vec<RefusedTarget>, FirewallError>) {
        if let Err(error) = &outcome
            && self.failure.as_ref() != Some(error)
        {
            tracing::warn!("can't load the firewall rules of the services: {error}");
        }

        self.failure = outcome.as_ref().err().cloned();
        self.refused = outcome.unwrap_or_default();
        self.tried = Some(tried);
    }
}

/// Loads the rules again unless the kernel still has `table`. Returns what they have refused.
pub(super) async fn restore(
    record: &RulesRecord,
    rules: &WantedRules,
    table: &[Value],
) -> Result<Vec<RefusedTarget>, FirewallError> {
    if let Ok((listed, refused)) = list().await
        && listed == table
    {
        return Ok(refused);
    }

    let refused = load(record, rules).await?;
    tracing::warn!("loaded the firewall rules of the services again, because they were removed or changed");
    Ok(refused)
}

async fn load(record: &RulesRecord, rules: &WantedRules) -> Result<Vec<RefusedTarget>, FirewallError> {
    nft(&["-f", "-"], &rules.text).await?;
    let (table, refused) = list().await?;
    record.write(rules, &table).map_err(|e| FirewallError::Record(e.to_string()))?;
    Ok(refused)
}

/// Removes the table and the routing rules, if there are any. A guard does not bring them back.
pub async fn remove_rules(run_dir: &Path) -> Result<(), FirewallError> {
    let record = RulesRecord::lock(run_dir).await;
    record.remove().map_err(|e| FirewallError::Record(e.to_string()))?;
    match nft(&["-f", "-"], &format!("table {TABLE}\ndelete table {TABLE}\n")).await {
        Ok(_) | Err(FirewallError::Missing) => {
            return_route::remove().await.map_err(|e| FirewallError::Routing(e.to_string()))
        }
        Err(e) => Err(e),
    }
}

async fn list() -> Result<(Vec<Value>, Vec<RefusedTarget>), FirewallError> {
    let listing = nft(&["--json", &format!("list table {TABLE}")], "").await?;
    parse_listing(&listing).map_err(|e| FirewallError::Failed(format!("its listing is invalid: {e}")))
}

/// Returns the objects of the table, and apart from them the elements of the set `refused`.
fn parse_listing(listing: &[u8]) -> serde_json::Result<(Vec<Value>, Vec<RefusedTarget>)> {
    #[derive(Deserialize)]
    struct NftListing {
        nftables: Vec<Value>,
    }

    let objects = serde_json::from_slice::<NftListing>(listing)?.nftables;
    let (sets, table): (Vec<Value>, Vec<Value>) =
        objects.into_iter().partition(|object| object["set"]["name"] == "refused");

    let mut refused = Vec::new();
    for element in sets.iter().filter_map(|set| set["set"]["elem"].as_array()).flatten() {
        let key = element["elem"]["val"]["concat"].clone();
        // An element that can't be read costs a hint; the rules are in force all the same.
        match serde_json::from_value::<(String, Ipv4Addr, String, u16)>(key) {
            Ok((bridge, ip, protocol, port)) => {
                refused.push(RefusedTarget { bridge, to: SocketAddrV4::new(ip, port), protocol });
            }
            Err(e) => tracing::debug!(%element, "can't read what the firewall has refused: {e}"),
        }
    }

    refused.sort();
    Ok((table, refused))
}

/// Runs nft with `input` on its standard input, and returns its standard output.
pub(super) async fn nft(arguments: &[&str], input: &str) -> Result<Vec<u8>, FirewallError> {
    let failed = |e: io::Error| match e.kind() {
        io::ErrorKind::NotFound => FirewallError::Missing,
        _ => FirewallError::Failed(e.to_string()),
    };
    let mut command = Command::new("nft");
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.kill_on_drop(true).spawn().map_err(failed)?;

    let run = async move {
        let written = match child.stdin.take() {
            Some(mut stdin) => stdin.write_all(input.as_bytes()).await,
            None => Ok(()),
        };
        let output = child.wait_with_output().await.map_err(failed)?;
        if output.status.success() {
            written.map_err(failed)?;
            return Ok(output.stdout);
        }

        let stderr = String::from_utf8_lossy(&output.stderr);
        let message = stderr.lines().next().map_or_else(|| output.status.to_string(), str::to_owned);
        Err(FirewallError::Failed(message))
    };

    let ended = tokio::time::timeout(slowness::stretched(NFT_TIMEOUT), run).await;
    ended.unwrap_or(Err(FirewallError::Timeout))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_are_read_and_are_no_change_of_the_table() {
        let listing = |handle: u32, elements: &str| {
            let text = format!(
                r#"{{"nftables": [{{"table": {{"family": "inet", "name": "thermidor", "handle": {handle}}}}},
                {{"set": {{"name": "refused", "timeout": 600{elements}}}}}]}}"#
            );
            parse_listing(text.as_bytes()).unwrap()
        };
        let element = r#", "elem": [{"elem": {"val": {"concat": ["br-thm1", "192.168.1.9", "tcp", 445]}, "expires": 599}}]"#;

        let (table, refused) = listing(1, element);
        let to = "192.168.1.9:445".parse().unwrap();
        assert_eq!(refused, [RefusedTarget { bridge: "br-thm1".into(), to, protocol: "tcp".into() }]);
        assert_eq!(listing(1, ""), (table.clone(), vec![]));
        assert_ne!(listing(2, "").0, table, "somebody has loaded a copy, which may be old");
    }
}
