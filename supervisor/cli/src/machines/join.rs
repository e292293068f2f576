//! `thermidor join`: makes this machine a member of a home.

use crate::arguments::{refused, runtime};
use crate::every_day::checks;
use crate::every_day::checks::{clock, firewall, print_obstacle, print_step};
use crate::machines::earlier_home::{
    EarlierHome, LocalMembership, choose_name, confirm_start_over, take_identity,
};
use crate::machines::join_code;
use crate::machines::listen_address::{choose_address, is_own_port, print_ports, try_address};
use clap::Args;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use thermidor_api::ports::NeededPorts;
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::RadiatorName;
use thermidor_model::state::Role;
use thermidor_raft::{
    Identity, IdentityStatus, JoinError, JoinOptions, Token, identity_status, join_on_own_port,
    last_known_members,
};

/// How long a new member may take to receive the home's state.
const STATE_TIMEOUT: Duration = Duration::from_secs(10);

const START_OVER_HINT: &str = "`thermidor join --start-over` gives that home up, and keeps its data aside";

#[derive(Debug, Args)]
pub struct JoinArgs {
    /// Token that `thermidor invite` printed on a radiator of the home. Without it, the home is looked for in the local
    /// network, and its code is asked for.
    token: Option<String>,
    /// Name of this radiator; if omitted, the one that it had before, or the machine's host name.
    #[arg(long, value_name = "NAME")]
    radiator: Option<RadiatorName>,
    /// Address of this radiator in the home's network, with an optional port; detected if omitted.
    #[arg(long, value_name = "IP[:PORT]")]
    listen: Option<String>,
    /// Join as a witness, which only votes: it needs no Docker and gets no keys. A token from `thermidor invite
    /// --witness` implies this.
    #[arg(long)]
    witness: bool,
    /// Give up this machine's present home, if it is the only member or reaches no majority. Its data are kept aside.
    #[arg(long)]
    start_over: bool,
    /// Do not ask before `--start-over` ends services or friendships.
    #[arg(long, short, requires = "start_over")]
    yes: bool,
}

pub fn join(paths: &Paths, args: JoinArgs) -> Result<(), CommandError> {
    let earlier = EarlierHome::of(paths)?;
    let is_member = earlier.as_ref().is_some_and(|earlier| earlier.membership == LocalMembership::Member);
    let starts_over = args.start_over && (!is_member || is_alone(paths));
    if is_member && !starts_over && args.token.is_none() {
        return Err(already_member_error(paths));
    }

    let radiator = choose_name(args.radiator, earlier.as_ref())?;
    let earlier_listen = earlier.as_ref().and_then(|earlier| earlier.listen);
    let listen = choose_address(args.listen.as_deref(), earlier_listen)?;
    let token_text = match args.token {
        Some(text) => Ok(text),
        None => join_code::token(),
    };
    let token = token_text.and_then(|text| parse_token(&text));
    let token = match &earlier {
        Some(earlier) if !starts_over => token_for_refused_machine(paths, earlier, token)?,
        _ => token?,
    };
    let witness = args.witness || token.role == Role::Witness;
    try_address(listen, earlier_listen)?;
    if starts_over && earlier.is_some() {
        confirm_start_over(paths, args.yes)?;
    }

    let engine = (!witness).then(checks::own_engine);
    checks::machine(paths, engine.as_deref()).iter().for_each(checks::Finding::print);
    print_ports(listen, witness);

    let awaited = take_identity(paths, listen, earlier.is_some(), |data| {
        let data = data.to_owned();
        let name = radiator.clone();
        let options =
            JoinOptions { data, token: token.text(), name, listen, advertise: Some(listen), witness };
        let joined = if is_own_port(listen, earlier_listen) {
            runtime()?.block_on(join_on_own_port(&options))
        } else {
            runtime()?.block_on(thermidor_raft::join(&options))
        };
        joined.map(drop).map_err(|e| not_joined(e, &token))
    })?;

    let role = if witness { " as a witness" } else { "" };
    print_step(&format!("{radiator} has joined the home {}{role}, at {listen}", token.home));
    match crate::machines::waiting_daemon::wait_for_daemon(paths, awaited, "see `thermidor status`") {
        Some(message) => {
            clock::check(&[]).print();
            eprintln!("{message}");
        }
        None => print_arrival(paths, &radiator, listen, witness),
    }
    Ok(())
}

fn parse_token(text: &str) -> Result<Token, CommandError> {
    let is_code = text.chars().all(|c| c.is_ascii_digit() || c == '-');
    text.parse::<Token>().map_err(|e| {
        if is_code {
            CommandError::from(e).with_hint("if this is a code, run `thermidor join` alone: it asks for one")
        } else {
            e.into()
        }
    })
}

fn already_member_error(paths: &Paths) -> CommandError {
    let error = CommandError::from(JoinError::Already(paths.data.clone()));
    if is_alone(paths) {
        error.with_hint(START_OVER_HINT)
    } else {
        error.with_hint(
            "if that is the home to join, nothing is left to do. It has other members, so only `thermidor leave` frees \
             this machine for another one",
        )
    }
}

fn is_alone(paths: &Paths) -> bool {
    last_known_members(&paths.data).is_ok_and(|members| members.len() <= 1)
}

/// Passes the token on if this machine's identity no longer counts. The machine may not know that yet, or be wrong about
/// it, so the home of the token is asked too.
fn token_for_refused_machine(
    paths: &Paths,
    earlier: &EarlierHome,
    token: Result<Token, CommandError>,
) -> Result<Token, CommandError> {
    let response = token.and_then(|token| {
        // An identity that can't be read counts for nobody.
        let Ok(identity) = Identity::load(&paths.data) else { return Ok((IdentityStatus::Unknown, token)) };
        let status = runtime()?.block_on(identity_status(&identity, &token));
        Ok((status.map_err(|e| not_joined(e, &token))?, token))
    });

    let (reason, token) = match (response, &earlier.membership) {
        (Ok((IdentityStatus::Refused(reason), token)), _) => (reason.to_string(), token),
        (Ok((IdentityStatus::Unknown, token)), LocalMembership::Refused(reason)) => (reason.clone(), token),
        (Err(e), LocalMembership::Refused(_)) => return Err(e),
        (Err(e), LocalMembership::Unknown) => {
            return Err(already_member_error(paths)
                .with_hint(format!("the home could not be asked whether that is still so: {e}")));
        }
        (Ok((IdentityStatus::Unknown, _)), LocalMembership::Unknown) => {
            return Err(already_member_error(paths).with_hint(START_OVER_HINT));
        }
        _ => return Err(already_member_error(paths)),
    };
    print_step(&format!("this machine may join again: {reason}"));
    Ok(token)
}

fn not_joined(error: JoinError, token: &Token) -> CommandError {
    match (&error, token.addresses.first()) {
        _ if error.is_name_taken() => {
CommandError::from(error).with_hint("`--radiator NAME` gives it one")
        }
        (JoinError::Unreachable(_), Some(address)) => refused(error).with_hint(format!(
            "check that the radiator at {} is on, and that no firewall there blocks TCP {1}: with ufw, run `ufw allow \
             {1}/tcp` on it",
            address.ip(),
            address.port()
        )),
        _ => error.into(),
    }
}

/// Prints the steps of a new member whose daemon runs. The last line says whether the home reaches its address.
fn print_arrival(paths: &Paths, radiator: &RadiatorName, listen: SocketAddr, witness: bool) {
    print_step("its daemon runs");
    let began = Instant::now();
    // The leader sends the state to this address.
    let arrived = loop {
        let state = client::call(paths, request::State).ok();
        let address =
            state.as_ref().and_then(|state| Some(state.members.get(&state.node(radiator)?)?.address));
        match state.zip(address) {
            None if began.elapsed() < STATE_TIMEOUT => std::thread::sleep(Duration::from_millis(200)),
            arrived => break arrived,
        }
    };

    let address = arrived.as_ref().map_or(listen, |(_, address)| *address);
    let needed = match &arrived {
        Some((state, _)) => NeededPorts::of_member(state, address.port(), witness),
        None => NeededPorts::of_new_member(address.port(), witness),
    };
    let peers = checks::query_peers(paths, &needed.to_try()).unwrap_or_default().peers;
    clock::check(&peers).print();
    firewall::check(&needed, address.ip(), &peers).iter().for_each(checks::Finding::print);

    let next = match &arrived {
        Some((state, _)) if !witness && state.spec().is_none() => {
            "`thermidor add ./PROJECT` takes a Compose project into the home, and `thermidor add mail` gives it a mail server"
        }
        _ => "see `thermidor status`",
    };
    eprintln!("\nNext: {next}.\n");
    if arrived.is_some() || peers.iter().any(|peer| !peer.blocked.contains(&address.port())) {
        print_step(&format!("the home reaches {radiator} at {address}"))
    } else {
        print_obstacle(&format!(
            "the home has not reached {radiator} at {address} yet; it keeps trying, and `thermidor doctor` checks again"
        ))
    }
}
