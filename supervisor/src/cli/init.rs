//! `thermidor init`: creates a home with this machine as its first radiator.

use crate::api::CommandError;
use crate::cli::arguments::{duration_s, listen_address, name_here, refused};
use crate::cli::{invite, join_code, processes};
use crate::paths::Paths;
use clap::Args;
use std::time::{Duration, Instant};
use thermidor_model::RadiatorName;
use thermidor_model::name::HomeName;
use thermidor_model::timing::Timing;
use thermidor_raft::{Identity, InitError};

/// How long the invitation that `init` prints is valid, s.
const INVITATION_S: u64 = 3600;

/// How long a new home may take to elect its leader.
const LEADER_MAX: Duration = Duration::from_secs(20);

#[derive(Debug, Args)]
pub struct InitArgs {
    /// Name of the new home.
    #[arg(value_parser = crate::cli::arguments::home_name)]
    home: HomeName,
    /// Name of this radiator; the machine's host name if omitted.
    #[arg(long, value_name = "NAME")]
    radiator: Option<RadiatorName>,
    /// Address of this radiator in the home's network, with an optional port; detected if omitted.
    #[arg(long, value_name = "IP[:PORT]")]
    listen: Option<String>,
    /// How long a member that does not answer keeps its vote.
    #[arg(long, value_name = "DURATION", default_value = "10m", hide = true)]
    forget_after: String,
    /// How many times slower than usual this home's machines are, such as emulated ones: leases last so much longer.
    #[arg(long, value_name = "TIMES", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=100), hide = true)]
    slow: u64,
}

pub fn init(paths: &Paths, args: InitArgs) -> Result<(), CommandError> {
    if Identity::exists(&paths.data) {
        return Err(refused(InitError::Already(paths.data.clone())));
    }
    let radiator = name_here(args.radiator)?;
    let listen = listen_address(args.listen.as_deref())?;
    let forget_after_ms = duration_s(&args.forget_after)? * 1000;
    let timing = Timing { forget_after_ms, ..Timing::default().slower(args.slow) };
    timing.check().map_err(CommandError::new)?;
    paths.create().map_err(|e| CommandError::new(format!("can't create {}: {e}", paths.data.display())))?;
    let options = thermidor_raft::InitOptions {
        data: paths.data.clone(),
        home: args.home.clone(),
        radiator: radiator.clone(),
        listen,
        advertise: Some(listen),
        timing,
    };
    let awaited = processes::daemon_is_waiting(paths);
    processes::save_listen_address(paths, listen)?;
    thermidor_raft::init(&options).map_err(refused)?;
    eprintln!("Created the home {} with {radiator} as its first radiator, at {listen}.", args.home);
    match processes::wait_for_daemon(paths, awaited, "run `thermidor invite` for each further machine") {
        Some(words) => eprintln!("{words}"),
        None => invite_the_next(paths),
    }
    Ok(())
}

/// Prints the command with which the second machine joins, as the last line.
fn invite_the_next(paths: &Paths) {
    eprintln!("It is running. `thermidor add mail` gives it a mail server.");
    let began = Instant::now();
    let token = loop {
        // The new home first has to elect its leader.
        match invite::token(paths, INVITATION_S) {
            Err(_) if began.elapsed() < LEADER_MAX => std::thread::sleep(Duration::from_millis(200)),
            Err(refused) => {
                eprintln!(
                    "It has no invitation yet: {refused}. `thermidor invite` prints one for each further machine."
                );
                return;
            }
            Ok(token) => break token,
        }
    };
    eprintln!("To add a second machine, install Thermidor there and run this within an hour:\n");
    println!("thermidor join {token}");
    if let Some(words) = join_code::join_hint(paths) {
        eprintln!("\n{words}");
    }
}
