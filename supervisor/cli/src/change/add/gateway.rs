//! `thermidor add gateway`: lets this home's vault pass connections on to a closed home.

use super::new_service::with_comment;
use crate::console::question::{answer, answer_or_default};
use clap::Args;
use std::collections::BTreeSet;
use std::path::Path;
use thermidor_api::CommandError;
use thermidor_model::ServiceName;
use thermidor_model::gateway::{SMTP_PORT, is_public};
use thermidor_model::name::HomeName;
use thermidor_model::spec::{HomeSpec, RecipeSpec, VaultSpec};
use thermidor_model::state::State;
use thermidor_services::recipe;
use thermidor_transport::are_private;
use thermidor_yaml::NewKey;

/// The ports of mail and of the web.
const USUAL_PORTS: [u16; 7] = [25, 80, 443, 465, 587, 993, 4190];

/// The flags that answer what `add gateway` would ask.
#[derive(Debug, Default, PartialEq, Args)]
pub struct GatewayAnswers {
    /// The closed home whose gateway this one becomes; asked for if omitted.
    #[arg(long = "for", value_name = "HOME")]
    home: Option<String>,
    /// The name or address at which the internet reaches this gateway or vault; asked for if it is not known.
    #[arg(long, value_name = "HOST")]
    pub public: Option<String>,
    /// The ports to pass on besides the vault's, such as `80,443`, or `none`; asked for if omitted. With port 25 the
    /// gateway also sends that home's mail.
    #[arg(long, value_name = "LIST")]
    ports: Option<String>,
}

/// What home.yaml gets for one closed home.
pub struct NewPassage {
    home: HomeName,
    /// The closed home's entry in `passes:`, as YAML on one line.
    terms: String,
    /// The vault's public address, or `None` if the vault has `addresses:` already.
    public: Option<String>,
}

/// The home's vault and its settings.
pub fn vault_in(spec: &HomeSpec) -> Option<(&ServiceName, &VaultSpec)> {
    spec.services.iter().find_map(|(name, service)| match &service.recipe {
        Some(RecipeSpec::Vault(settings)) => Some((name, settings)),
        _ => None,
    })
}

impl NewPassage {
    pub fn ask_for(answers: &GatewayAnswers, spec: &HomeSpec, state: &State) -> Result<Self, CommandError> {
        let vault = vault_in(spec).map(|(_, settings)| settings.clone()).unwrap_or_default();
        let home = answer("add", "Name of the closed home", "--for", answers.home.as_deref(), |given| {
            match HomeName::new(given)? {
                home if home == spec.home => Err(CommandError::advised(
                    format!("{home} is this home"),
                    ": ",
                    "run this command at its gateway",
                )),
                home if vault.passes.contains_key(&home) => {
                    Err(format!("this home is the gateway of {home} already, and home.yaml has the terms")
                        .into())
                }
                home => Ok(home),
            }
        })?;

        let public = match (&answers.public, vault.addresses.first()) {
            (None, Some(_)) => None,
            (Some(_), Some(known)) => {
                let text =
                    format!("--public: the vault has the address {known} already; nothing was changed");
                return Err(CommandError::new(text)
                    .with_hint("leave the flag out, or change `addresses:` in home.yaml"));
            }
            (given, None) => Some(public_address(given.as_deref(), spec, state)?),
        };

        let ports = ports(answers.ports.as_deref(), &home, spec)?;
        let list = format!("[{}]", Vec::from_iter(ports.iter().map(u16::to_string)).join(", "));
        let terms =
            if ports.contains(&SMTP_PORT) { format!("{{ ports: {list}, sends: true }}") } else { list };
        Ok(Self { home, terms, public })
    }

    /// The entry of a new vault.
    pub fn vault_lines(&self, name: &str) -> Vec<String> {
        let mut lines = vec![
            format!("{name}:"),
            with_comment("  recipe: vault", "friends connect to port 7746"),
            "  settings:".into(),
            with_comment("    lend: 256m", "for each friend's backups"),
        ];
        lines.extend(self.addresses().map(|key| format!("    {}", key.line())));
        lines.extend(["    passes:".into(), format!("      {}: {}", self.home, self.terms)]);
        lines.push(format!("  volumes: [ \"{name}:{}\" ]", recipe::vault::DATA));
        lines
    }

    fn addresses(&self) -> Option<NewKey> {
        Some(NewKey {
            key: "addresses".into(),
            value: format!("[ \"{}\" ]", self.public.as_ref()?),
            comment: "",
        })
    }

    /// Adds the passage to the vault in a home.yaml. Returns the new text, and a description of the added lines.
    pub fn added_to(
        &self,
        file: &Path,
        text: &str,
        vault: &ServiceName,
    ) -> Result<(String, String), CommandError> {
        let settings = ["services", vault.as_str(), "settings"];
        let passes = "passes";
        let own = NewKey { key: self.home.to_string().into(), value: self.terms.clone(), comment: "" };
        let first = NewKey { key: passes.into(), value: format!("{{ {} }}", own.line()), comment: "" };
        let lines = Vec::from_iter(self.addresses().iter().chain([&first]).map(NewKey::line)).join("\n");

        let grown = if thermidor_yaml::written_keys(text, &settings).contains(passes) {
            thermidor_yaml::with_keys(text, &[&settings[..], &[passes]].concat(), &[own])
        } else {
            thermidor_yaml::with_keys(text, &settings, &[first])
        };
        let grown =
            grown.and_then(|text| thermidor_yaml::with_keys(&text, &settings, self.addresses().as_slice()));

        let name = file.display();
        let hint =
            format!("add this to the settings of {vault}, and run `thermidor apply {name}`:\n\n{lines}");
        let grown = grown.ok_or_else(|| super::home_file::unsafe_form(file, hint))?;
        Ok((grown, format!("The settings of {vault} in {name} would get:\n\n{lines}\n")))
    }

    pub fn next_steps(&self, state: &State) -> String {
        let home = &self.home;
        let here = state.name_at(home).map(ToString::to_string).unwrap_or_default();
        let pairing = if state.friends.contains_key(home) {
            String::new()
        } else {
            format!("`thermidor friend invite` pairs this home with {home}. ")
        };
        format!("{pairing}The home.yaml of {home} then needs `gateway: {here}`.")
    }
}

/// Asks for the gateway's public address, unless the home has one itself, as a rented machine does.
fn public_address(given: Option<&str>, spec: &HomeSpec, state: &State) -> Result<String, CommandError> {
    let only_member = if state.members.len() == 1 { state.members.values().next() } else { None };
    let own = spec.address.map(|it| it.ip).or(only_member.map(|member| member.address.ip()));
    let own = own.filter(|ip| is_public(*ip)).map(|ip| ip.to_string());

    answer("add", "Public name or address of this gateway", "--public", given.or(own.as_deref()), |given| {
        if are_private(&[host(given)?]) {
            Err(CommandError::advised(
                format!("the internet does not reach {given}"),
                ": ",
                "give the router's public name or address",
            ))
        } else {
            Ok(given.to_owned())
        }
    })
}

/// Asks for the ports to pass on. A script that gives no answer gets the usual ports, as far as they are free.
fn ports(given: Option<&str>, home: &HomeName, spec: &HomeSpec) -> Result<BTreeSet<u16>, CommandError> {
    let taken =
        BTreeSet::from_iter(spec.services.values().flat_map(recipe::ports).map(|port| port.published));
    let free = &BTreeSet::from(USUAL_PORTS) - &taken;
    let proposed = Vec::from_iter(free.iter().map(u16::to_string)).join(",");
    let proposed = if free.is_empty() { "none" } else { &proposed };

    let question = format!("Ports that lead to {home} besides the vault's, or `none` (Enter for {proposed})");
    answer_or_default("add", &question, "--ports", given, |given| match given {
        "" => Ok(free.clone()),
        "none" => Ok(BTreeSet::new()),
        _ => Result::from_iter(given.split([',', ' ']).filter(|it| !it.is_empty()).map(|port| {
            match port.parse() {
                Ok(port) if taken.contains(&port) => {
                    Err(format!("port {port} is in use here, or is passed on already"))
                }
                Ok(port) if port > 0 => Ok(port),
                _ => Err(format!("`{port}` is not a port: write them as in 80,443")),
            }
        })),
    })
}

pub(super) fn host(given: &str) -> Result<String, CommandError> {
    if !given.is_empty() && given.chars().all(|c| c.is_ascii_alphanumeric() || "-._:[]".contains(c)) {
        Ok(given.to_owned())
    } else {
        Err(CommandError::advised(
            format!("`{given}` is not a host"),
            ": ",
            "write it as in porte.example.org",
        ))
    }
}
