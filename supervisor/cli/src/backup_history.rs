//! `backup ls SERVICE`: all backups of one service.

use crate::output::{Format, local_time, print_line, print_list, table};
use thermidor_api::format::bytes;
use thermidor_api::restores::{BackupHistory, StoredBackupLine};
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::backup::Subject;

pub fn list(paths: &Paths, subject: Subject, format: Format) -> Result<(), CommandError> {
    let request = request::BackupHistory { subject: subject.clone() };
    let history: BackupHistory = client::wait_for(paths, request)?;
    for warning in &history.warnings {
        eprintln!("warning: {warning}");
    }
    if format != Format::Table {
        return print_list(history.items, format);
    }
    if history.items.is_empty() {
        eprintln!("No backup of {subject} was found. `thermidor backup ls` shows where they are to go.");
        return Ok(());
    }
    let header = ["SNAPSHOT", "MADE", "AT", "SIZE", "FILES", "CHANGE", "STATE"];
    print_line(&table(header, history.items.iter().map(row)));
    if let Subject::Service(service) = subject {
        eprintln!("`thermidor restore {service} --snapshot SNAPSHOT` restores one of them.");
    }
    Ok(())
}

fn row(line: &StoredBackupLine) -> [String; 7] {
    let change = |change: i64| if change == 0 { "0".into() } else { format!("{change:+}") };
    [
        line.snapshot.chars().take(8).collect(),
        local_time(line.made_ms),
        line.friend.clone(),
        line.bytes.map_or("-".into(), bytes),
        line.files.map_or("-".into(), |files| files.to_string()),
        line.files_change.map_or("-".into(), change),
        if line.complete { "complete" } else { "incomplete" }.into(),
    ]
}
