//! Gives a home of several radiators its floating address: proposes one that is free, and checks one that is given.

use super::home_file::{warn_of_kept_key, with_top_key};
use crate::arguments::runtime;
use crate::change::apply;
use crate::change::apply::Consent;
use crate::console::question::answer;
use clap::Args;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use thermidor_api::CommandError;
use thermidor_model::mail::home_address::LanNetwork;
use thermidor_model::state::{Role, State};
use thermidor_network::floating_address::{AddressError, Netlink, unanswered};
use thermidor_yaml::NewKey;

const FLAG: &str = "--floating-address";

const NO_ADDRESS_WARNING: &str = "the home has no floating address, so clients lose a service while the radiator whose address they \
                       use is off";

#[derive(Debug, Args)]
pub struct AddressFlag {
    /// Address of the home that fails over between its radiators: a free one of their network, `auto` or `none`; asked
    /// for if omitted.
    #[arg(long, value_name = "IP", value_parser = choice_of)]
    floating_address: Option<AddressChoice>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AddressChoice {
    Auto,
    Without,
    This(Ipv4Addr),
}

fn choice_of(given: &str) -> Result<AddressChoice, CommandError> {
    match given {
        "auto" => Ok(AddressChoice::Auto),
        "none" => Ok(AddressChoice::Without),
        // The network's length may follow, as in home.yaml. It is taken from the interface.
        _ => {
            let address = given.split_once('/').map_or(given, |(address, _)| address);
            address.parse().map(AddressChoice::This).map_err(|_| {
                let hint = "write it like 192.168.1.250, or `auto` or `none`";
                CommandError::advised(format!("`{given}` is no IPv4 address"), ": ", hint)
            })
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum UnfitAddress {
    #[error("the radiators are not all in one IPv4 network of this machine")]
    NoLan,
    #[error("{0} is not in the radiators' network, {own}/{prefix}", own = .1.own, prefix = .1.prefix)]
    Outside(Ipv4Addr, LanNetwork),
    #[error("another machine has {0}")]
    Taken(Ipv4Addr),
    #[error("other machines have all the addresses that were tried")]
    AllTaken,
    #[error("can't look for a free address: {0}")]
    Interfaces(#[from] AddressError),
    #[error("can't look for a free address: {0}")]
    Asking(#[from] io::Error),
}

impl AddressFlag {
    /// Returns the text of a home.yaml with `address:`, and that line if it is new. Without the flag only a person at
    /// a terminal is asked; a script gets a warning.
    pub fn add_to(
        &self,
        file: &Path,
        text: String,
        state: &State,
        consent: &Consent,
    ) -> Result<(String, Option<String>), CommandError> {
        let (home, _) = apply::validate(file, &text)?;
        if home.address.is_some() {
            if self.floating_address.is_some() {
                warn_of_kept_key(file, "address");
            }
            return Ok((text, None));
        }

        // The router may forward to the address that an old copy of the file lacks.
        let has_several = home.radiators.len() > 1 || state.radiators().count() > 1;
        let is_needed = has_several && state.spec().is_none_or(|declared| declared.address.is_none());
        let chosen = match self.floating_address {
            Some(AddressChoice::Without) => None,
            Some(choice) => Some(address_from_flag(choice, state)?),
            None if !is_needed => None,
            None if consent.is_interactive() => ask_for_address(state)?,
            None => {
                eprintln!(
                    "warning: {NO_ADDRESS_WARNING}: add `address:` to home.yaml, or pass `{FLAG} auto` to the next `add` or `mail setup`"
                );
                None
            }
        };

        let Some(value) = chosen else { return Ok((text, None)) };
        let key = NewKey { key: "address".into(), value, comment: "fails over; the router forwards to it" };
        let line = key.line();
        let text = with_top_key(file, &text, key)?;
        Ok((text, Some(line)))
    }
}

fn address_from_flag(choice: AddressChoice, state: &State) -> Result<String, CommandError> {
    let chosen = RadiatorLan::of(state).and_then(|lan| match choice {
        AddressChoice::This(address) => lan.checked(address),
        AddressChoice::Auto | AddressChoice::Without => lan.free(),
    });
    let address = chosen.map_err(|error| {
        CommandError::new(format!("{FLAG}: {error}; nothing was changed")).with_hint(
            "give a free address of the radiators' network, or write `address:` in home.yaml yourself",
        )
    })?;
    eprintln!("No machine answers for {address} now. Keep it out of the router's DHCP range.");
    Ok(address)
}

fn ask_for_address(state: &State) -> Result<Option<String>, CommandError> {
    eprintln!(
        "A service fails over only at an address that moves between the radiators. Looking for a free one."
    );
    let (lan, proposed) = match RadiatorLan::of(state).and_then(|lan| Ok((lan.free()?, lan))) {
        Ok((proposed, lan)) => (lan, proposed),
        Err(error) => {
            eprintln!(
                "warning: {NO_ADDRESS_WARNING}, and none can be proposed: {error}. Write `address:` in home.yaml yourself"
            );
            return Ok(None);
        }
    };

    eprintln!("No machine answers for {proposed} now. Choose another if that is in the router's DHCP range.");
    let question = format!("The home's floating address, or `none` (Enter for {proposed})");
    answer("add", &question, FLAG, None, |typed| {
        match choice_of(if typed.is_empty() { "auto" } else { typed })? {
            AddressChoice::Auto => Ok(Some(proposed.clone())),
            AddressChoice::Without => Ok(None),
            AddressChoice::This(address) => {
                lan.checked(address).map(Some).map_err(|error| CommandError::new(error.to_string()))
            }
        }
    })
}

/// The network in which all radiators are.
struct RadiatorLan {
    network: LanNetwork,
    /// The addresses of all members, also of those that are off.
    members: Vec<Ipv4Addr>,
}

impl RadiatorLan {
    fn of(state: &State) -> Result<Self, UnfitAddress> {
        let ipv4 = |ip| if let IpAddr::V4(ip) = ip { Some(ip) } else { None };
        let runtime = runtime().map_err(|e| io::Error::other(e.to_string()))?;
        let interfaces =
            runtime.block_on(async { Ok::<_, UnfitAddress>(Netlink::open()?.interfaces().await?) })?;
        let own =
            interfaces.iter().filter(|interface| interface.mac.is_some()).flat_map(|lan| &lan.addresses);

        let has_all = |network: &LanNetwork| {
            let mut radiators = state.members.values().filter(|member| member.role == Role::Radiator);
            radiators.all(|member| ipv4(member.address.ip()).is_some_and(|ip| network.contains(ip)))
        };
        let network =
            own.filter_map(|own| Some(LanNetwork { own: ipv4(own.ip)?, prefix: own.prefix })).find(has_all);
        let members = state.members.values().filter_map(|member| ipv4(member.address.ip())).collect();
        Ok(Self { network: network.ok_or(UnfitAddress::NoLan)?, members })
    }

    /// Returns an address that no machine has, in the form that home.yaml takes.
    fn free(&self) -> Result<String, UnfitAddress> {
        self.first_free(&self.network.candidates(&self.members))?.ok_or(UnfitAddress::AllTaken)
    }

    /// Returns `address` in the form that home.yaml takes. Fails if it is outside the network, or a machine has it.
    fn checked(&self, address: Ipv4Addr) -> Result<String, UnfitAddress> {
        if !self.network.contains(address) {
            return Err(UnfitAddress::Outside(address, self.network));
        }
        let free = if self.members.contains(&address) { None } else { self.first_free(&[address])? };
        free.ok_or(UnfitAddress::Taken(address))
    }

    fn first_free(&self, addresses: &[Ipv4Addr]) -> io::Result<Option<String>> {
        let free = unanswered(self.network.own, addresses)?;
        Ok(free.first().map(|address| format!("{address}/{}", self.network.prefix)))
    }
}
