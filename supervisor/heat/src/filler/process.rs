//! `thermidor filler`, the dead man's switch for filler, which is work that runs only for its heat. The process obeys
//! the daemon's orders on its standard input. When they stop, it ends the filler and switches the heating element off.

use super::load::PlainLoad;
use crate::element::Switch;
use anyhow::{Context as _, bail};
use serde::{Deserialize, Serialize};
use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;
use std::time::Duration;
use thermidor_host::durable_file;
use thermidor_machine::filler_floors;
use thermidor_machine::filler_floors::{Floor, SILENCE_TIMEOUT};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

/// Runs until the input ends or is silent, or a signal comes. Only with `makes_load` does it make plain load.
pub fn run(makes_load: bool) -> anyhow::Result<()> {
    if io::stdin().is_terminal() {
        bail!("only the daemon runs this command");
    }

    let load = makes_load.then(PlainLoad::at_lowest_priority).transpose().context("lowering the priority")?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let mut order = FillerOrder::default();
        let obeyed = obey(&mut order, load).await;
        end(order).await.and(obeyed)
    })
}

/// Carries out orders until they stop, and leaves the last one in `order`.
async fn obey(order: &mut FillerOrder, mut load: Option<PlainLoad>) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;

    let (sender, mut lines) = mpsc::channel(1);
    // A plain thread reads the input, because the runtime would wait for its own reader when it ends.
    std::thread::Builder::new()
        .spawn(move || io::stdin().lines().all(|line| sender.blocking_send(line).is_ok()))?;

    loop {
        let line = tokio::select! {
            line = lines.recv() => line,
            () = tokio::time::sleep(order.silence_max()) => bail!("filler has ended, because the daemon is silent"),
            _ = terminate.recv() => None,
            _ = interrupt.recv() => None,
        };
        let Some(line) = line.transpose().context("reading an order")? else { return Ok(()) };

        // The parser's message might quote a secret.
        *order =
            serde_json::from_str(&line).ok().context("filler has ended, because it got an invalid order")?;

        if let Some(load) = &mut load {
            load.make(order.load_cores, order.silence_max()).context("making plain load")?;
        }
        match io::stdout().write_all(b"\n") {
            Err(e) if e.kind() == io::ErrorKind::BrokenPipe => return Ok(()),
            written => written.context("answering the daemon")?,
        }
    }
}

/// Ends all that the order names, even if a part fails.
async fn end(order: FillerOrder) -> anyhow::Result<()> {
    let mut failures = Vec::new();
    if let Some(Err(e)) = order.lease.as_deref().map(durable_file::remove_if_there) {
        failures.push(format!("can't remove BOINC's lease: {e}"));
    }
    failures.extend(filler_floors::throttle(order.floors));
    if let Some(switch) = order.element
        && let Err(error) = switch.switch_off().await
    {
        failures.push(format!("can't switch the element off: {error:#}"));
    }

    if !failures.is_empty() {
        bail!("{}", failures.join("; "));
    }
    Ok(())
}

/// What the daemon sends to `thermidor filler` in each round, as one line of JSON. The response is an empty line.
/// An order replaces the previous one. All fields but the load say what to do when no further order comes.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct FillerOrder {
    /// The plain load to make.
    pub load_cores: f64,
    /// The cgroups to throttle, each with the cores that it keeps.
    pub floors: Vec<Floor>,
    /// BOINC's lease, which is removed.
    pub lease: Option<PathBuf>,
    /// The element to switch off.
    pub element: Option<Switch>,
    /// A shorter time than [`SILENCE_TIMEOUT`].
    pub silence_ms: Option<u64>,
}

impl FillerOrder {
    pub fn silence_max(&self) -> Duration {
        self.silence_ms.map_or(SILENCE_TIMEOUT, Duration::from_millis).min(SILENCE_TIMEOUT)
    }
}
