//! `thermidor radiator disk`: what fills a radiator's disks.

use crate::console::output::{Format, Output, print_line, print_list, table};
use clap::Args;
use std::io::IsTerminal;
use thermidor_api::format::bytes;
use thermidor_api::usage::{DiskContent, SurveyedDisk};
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::RadiatorName;

#[derive(Debug, Args)]
pub struct DiskArgs {
    /// Name of the radiator; this one if omitted.
    name: Option<RadiatorName>,
    #[command(flatten)]
    output: Output,
}

pub fn main(paths: &Paths, args: DiskArgs) -> Result<(), CommandError> {
    if std::io::stderr().is_terminal() {
        eprintln!("Counting files, which may take a few minutes.");
    }

    let survey = client::wait_for(paths, request::Disks { radiator: args.name })?;
    match args.output.format {
        Format::Table => {
            let disks: Vec<_> = survey.disks.iter().map(disk_text).collect();
            print_line(&disks.join("\n\n"));
        }
        format => print_list(survey.disks, format)?,
    }
    survey.warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
    Ok(())
}

fn disk_text(disk: &SurveyedDisk) -> String {
    let row = |mark: &str, content: &DiskContent| {
        let path = content.path.as_ref().map(|path| path.display().to_string());
        [format!("{mark}{}", content.label()), bytes(content.bytes), path.unwrap_or_default()]
    };
    let mut rows = Vec::new();
    for content in &disk.contents {
        rows.push(row("", content));
        rows.extend(content.within.iter().map(|inner| row("- ", inner)));
    }

    let used = bytes(disk.used_bytes);
    let free = bytes(disk.free_bytes);
    let head = format!("The disk at {}: {used} used, {free} free", disk.mount_point.display());
    format!("{head}\n\n{}", table(["WHAT", "SIZE", "WHERE"], rows))
}
