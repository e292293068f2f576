//! `thermidor init`: creates a home with this machine as its first radiator.

use crate::arguments::{duration_s, refused, runtime};
use crate::every_day::checks;
use crate::every_day::checks::{clock, firewall, print_obstacle, print_step};
use crate::machines::earlier_home::{EarlierHome, choose_name, confirm_start_over, take_identity};
use crate::machines::join_code;
use crate::machines::listen_address::{choose_address, print_ports, try_address};
use clap::Args;
use std::io::IsTerminal;
use std::time::{Duration, Instant};
use thermidor_api::ports::NeededPorts;
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::RadiatorName;
use thermidor_model::name::HomeName;
use thermidor_model::timing::Timing;
use thermidor_raft::{
    Identity, IdentityStatus, InitError, InitOptions, Token, identity_status, last_known_members,
};

/// How long the invitation that `init` prints is valid.
const INVITATION_TTL_S: u64 = 3600;

/// How long a new home may take to elect its leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Debug, Args)]
pub struct InitArgs {
    /// Name of the new home.
    home: HomeName,
    /// Name of this radiator; the machine's host name if omitted.
    #[arg(long, value_name = "NAME")]
    radiator: Option<RadiatorName>,
    /// Address of this radiator in the home's network, with an optional port; detected if omitted.
    #[arg(long, value_name = "IP[:PORT]")]
    listen: Option<String>,
    /// Replace the home of which this machine is the only member, or which refuses it. Its services end, and its data is
    /// kept aside.
    #[arg(long)]
    start_over: bool,
    /// Do not ask before `--start-over` ends services or friendships.
    #[arg(long, short, requires = "start_over")]
    yes: bool,
    /// How long a member that does not answer keeps its vote.
    #[arg(long, value_name = "DURATION", default_value = "10m", hide = true)]
    forget_after: String,
    /// How many times slower than usual this home's machines are, such as emulated ones: leases last so much longer.
    #[arg(long, value_name = "TIMES", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=100), hide = true)]
    slow: u64,
}

pub fn init(paths: &Paths, args: InitArgs) -> Result<(), CommandError> {
    let earlier = EarlierHome::of(paths)?;
    if let Some(earlier) = &earlier {
        check_start_over(paths, earlier, &args)?;
    }

    let radiator = choose_name(args.radiator, earlier.as_ref())?;
    let earlier_listen = earlier.as_ref().and_then(|earlier| earlier.listen);
    let listen = choose_address(args.listen.as_deref(), earlier_listen)?;
    let forget_after_ms = duration_s(&args.forget_after)? * 1000;
    let timing = Timing { forget_after_ms, ..Timing::default().slower(args.slow) };
    timing.check().map_err(refused)?;
    try_address(listen, earlier_listen)?;
    if earlier.is_some() {
        confirm_start_over(paths, args.yes)?;
    }

    checks::machine(paths, Some(&checks::own_engine())).iter().for_each(checks::Finding::print);
    clock::check(&[]).print();
    print_ports(listen, false);
    if !listen.ip().is_loopback() {
        let needed = NeededPorts::of_new_member(listen.port(), false);
        firewall::check(&needed, listen.ip(), &[]).iter().for_each(checks::Finding::print);
    }

    let home = args.home;
    let awaited = take_identity(paths, listen, earlier.is_some(), |data| {
        let data = data.to_owned();
        let home = home.clone();
        let radiator = radiator.clone();
        let options = InitOptions { data, home, radiator, listen, advertise: Some(listen), timing };
        thermidor_raft::init(&options).map_err(CommandError::from)
    })?;
    print_step(&format!("created the home {home} with {radiator} as its first radiator, at {listen}"));

    match crate::machines::waiting_daemon::wait_for_daemon(
        paths,
        awaited,
        "run `thermidor invite` for each further machine",
    ) {
        Some(text) => eprintln!("{text}"),
        None => invite_second_machine(paths),
    }
    Ok(())
}

/// A machine that others count on does not get another home.
fn check_start_over(paths: &Paths, earlier: &EarlierHome, args: &InitArgs) -> Result<(), CommandError> {
    let already = CommandError::from(InitError::Already(paths.data.clone()));
    let is_alone = || last_known_members(&paths.data).map(|members| members.len() <= 1).map_err(refused);
    let may_start_over = earlier.is_refused() || is_alone()?;

    match (may_start_over, args.start_over) {
        (true, true) => Ok(()),
        (true, false) => Err(already.with_hint(format!(
            "`thermidor init {} --start-over` ends that home's services and creates a new home; the old data is kept aside",
            args.home
        ))),
        (false, true) => {
            Err(already.with_hint("that home has other members: run `thermidor leave` here first"))
        }
        (false, false) => Err(already),
    }
}

/// Prints the command with which the second machine joins, and tries the address in it.
fn invite_second_machine(paths: &Paths) {
    print_step("its daemon runs");

    let began = Instant::now();
    let token: String = loop {
        // The new home first has to elect its leader.
        match client::call(paths, request::Invite { ttl_s: INVITATION_TTL_S }) {
            Err(_) if began.elapsed() < ELECTION_TIMEOUT => std::thread::sleep(Duration::from_millis(200)),
            Err(refused) => {
                return print_obstacle(&format!(
                    "it has no invitation yet: {refused}. `thermidor invite` prints one for each further machine"
                ));
            }
            Ok(token) => break token,
        }
    };

    eprintln!(
        "\n`thermidor add mail` gives it a mail server, `thermidor mail setup DOMAIN` one for the internet."
    );
    match join_code::join_hint(paths) {
        // The long token would bury the code.
        Some(text) if std::io::stdout().is_terminal() => {
            eprintln!("To add a second machine, install Thermidor on it.\n\n{text}");
            eprintln!("It works once, for an hour. For another network, `thermidor invite` prints a token.");
        }
        text => {
            eprintln!("To add a second machine, install Thermidor there and run this within an hour:\n");
            println!("thermidor join {token}");
            text.iter().for_each(|text| eprintln!("\n{text}"));
        }
    }

    eprintln!();
    match probe_address(paths, &token) {
        Ok(text) => print_step(&text),
        Err(e) => print_obstacle(&format!("its address does not answer: {e}; run `thermidor doctor`")),
    }
}

/// Connects to the home as a machine with this token would.
fn probe_address(paths: &Paths, token: &str) -> anyhow::Result<String> {
    let token: Token = token.parse()?;
    let status = runtime()?.block_on(identity_status(&Identity::load(&paths.data)?, &token))?;
    match (status, token.addresses.first()) {
        (IdentityStatus::Member, Some(address)) => Ok(format!("{} answers at {address}", token.home)),
        _ => anyhow::bail!("what listens there does not know this radiator"),
    }
}
