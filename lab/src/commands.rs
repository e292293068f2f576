//! The commands of `thermidor-lab`.

use crate::{Lab, Options, client, demo, home_images, registry};
use anyhow::Result;
use std::path::PathBuf;
use std::process::ExitCode;
use thermidor_cli::lab::LabCommand;
use thermidor_host::paths::this_program;

/// Runs a command. The radiators run the program `thermidor`, or the one beside this program if that is `None`.
pub fn run(command: LabCommand, thermidor: Option<PathBuf>) -> Result<ExitCode> {
    match command {
        LabCommand::Demo { keep, skip_story } => demo::run(options(thermidor)?, keep, skip_story)?,
        LabCommand::DemoClient { command } => println!("{}", client::run(command)?),
        LabCommand::LabReap { name } => registry::reap(&name)?,
        LabCommand::LabSweep { name: Some(name) } => registry::sweep_one(&name)?,
        LabCommand::LabSweep { name: None } => {
            for name in registry::sweep()? {
                println!("removed the leftovers of the lab {name}");
            }
        }
        LabCommand::LabRun { command } => return lab_run(options(thermidor)?, &command),
    }
    Ok(ExitCode::SUCCESS)
}

/// Options for a lab of this program.
fn options(thermidor: Option<PathBuf>) -> Result<Options> {
    let helper = this_program()?;
    let thermidor = thermidor.unwrap_or_else(|| helper.with_file_name("thermidor"));
    // A radiator's processes start in another folder.
    let thermidor = std::path::absolute(&thermidor)?;
    anyhow::ensure!(
        thermidor.is_file(),
        "there is no program {}; `--thermidor PATH` names the one that the radiators run",
        thermidor.display()
    );
    Ok(Options { helper, ..Options::beside(&thermidor) })
}

fn lab_run(options: Options, command: &[String]) -> Result<ExitCode> {
    let options = options.with_images(&home_images(), &|text| eprintln!("{text}"))?;
    let lab = Lab::new(&format!("run-{}", std::process::id()), &["bench"], options)?;
    lab.engines_ready()?;

    let here = std::env::current_dir()?;
    let mut run = lab.radiator("bench")?.command("sh")?;
    run.args(["-c", r#"mount --make-rshared / && cd "$1" && shift && exec "$@""#, "lab"])
        .arg(here)
        .args(command);

    let status = run.env("THERMIDOR_TEST_DOCKER", "/run/docker.sock").status()?;
    Ok(ExitCode::from(status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1)))
}
