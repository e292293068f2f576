//! Waits until the standbys' networks are ready, as they are in a home at rest.

use super::apps::eventually;
use anyhow::{Result, ensure};
use jiff::Timestamp;
use thermidor_lab::{Lab, Radiator};

/// Waits until each standby has containers with holders, and each holder is running and has not been used yet.
pub fn wait_for_holders(lab: &Lab, radiators: &[&str], active: &str) -> Result<()> {
    for name in radiators.iter().filter(|name| **name != active) {
        eventually("a standby's network holders", || check(lab.radiator(name)?))?;
    }
    Ok(())
}

fn check(radiator: &Radiator) -> Result<()> {
    let started = |id: &str, is_running: bool| -> Result<Timestamp> {
        let state =
            radiator.run("docker", &["inspect", "-f", "{{.State.Running}} {{.State.StartedAt}}", id])?;
        Ok(state.trim().trim_start_matches(&format!("{is_running} ")).parse()?)
    };

    let format = r#"{{.ID}} {{.Label "thermidor.held-by"}}"#;
    let held = radiator
        .run("docker", &["ps", "--all", "--filter", "label=thermidor.held-by", "--format", format])?;
    ensure!(!held.trim().is_empty(), "no container on {} has a holder", radiator.name());
    for (container, holder) in held.lines().filter_map(|line| line.split_once(' ')) {
        ensure!(started(holder, true)? > started(container, false)?, "{container} has used its holder");
    }
    Ok(())
}
