//! What `mail setup` can't know, from flags or from a person: who writes the DNS records, and a relay.

use crate::arguments::usage_error;
use crate::change::add::home_file::quoted;
use crate::change::add::new_service::FirstLogin;
use crate::change::add::password::Password;
use crate::console::question::{answer, can_ask};
use crate::console::secret_input::read_secret;
use clap::Args;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use thermidor_api::CommandError;
use thermidor_dns::public_address::is_private;
use thermidor_model::State;
use thermidor_model::mail::dns_providers::{self, PROVIDERS, Provider};
use thermidor_model::spec::nearest;
use thermidor_yaml::{NewKey, relay_address};

pub const COMMAND: &str = "mail setup";

const MANUAL: &str = "manual";
const RELAY_SECRET: &str = "mail/relay";

#[derive(Debug, Default, PartialEq, Args)]
pub struct DnsFlags {
    /// Provider at which the home writes the DNS records, such as `cloudflare`, or `manual`; asked for if omitted.
    #[arg(long, value_name = "PROVIDER")]
    dns: Option<String>,
    /// One of the provider's keys, such as `user=marie` or `token=secret:NAME`; repeat for several.
    #[arg(long, value_name = "KEY=VALUE")]
    dns_set: Vec<String>,
    /// An address of the home in the internet; found out if omitted.
    #[arg(long, value_name = "IP")]
    address: Vec<IpAddr>,
    /// Resolver that the checks ask; this machine's if omitted.
    #[arg(long, value_name = "HOST[:PORT]")]
    resolver: Option<String>,
}

#[derive(Debug, Default, PartialEq, Args)]
pub struct RelayFlags {
    /// Server that sends in the home's place; asked for if omitted and this line can't send.
    #[arg(long, value_name = "HOST[:PORT]")]
    relay: Option<String>,
    /// Login at the relay; its password is the secret mail/relay.
    #[arg(long, value_name = "USER", requires = "relay")]
    relay_user: Option<String>,
    /// What the SPF record needs for the relay, such as `include:spf.example.net`.
    #[arg(long, value_name = "TERM", requires = "relay")]
    relay_spf: Option<String>,
    /// What the relay sends: `all`, `refused`, or recipients' domains with commas; all if omitted.
    #[arg(long, value_name = "MAIL", requires = "relay", value_delimiter = ',')]
    relay_for: Vec<String>,
    /// PEM file with the root of the relay's certificate, if that is not a public one.
    #[arg(long, value_name = "FILE", requires = "relay")]
    relay_root: Option<PathBuf>,
    /// Do not ask for a relay.
    #[arg(long, conflicts_with = "relay")]
    no_relay: bool,
}

/// A key for home.yaml, and the secrets to which it refers.
pub struct AnsweredKey {
    pub key: NewKey,
    pub secrets: Vec<FirstLogin>,
}

fn listed<T: ToString>(values: &[T]) -> String {
    format!("[ {} ]", values.iter().map(|value| quoted(&value.to_string())).collect::<Vec<_>>().join(", "))
}

fn usage(text: String) -> CommandError {
    usage_error(format!("{text}; nothing was changed"))
}

/// Returns the flag's value. Without one, and if `asks` is set, it asks a person, who may leave the answer empty.
fn optional(
    question: &str,
    flag: &str,
    given: Option<&str>,
    asks: bool,
) -> Result<Option<String>, CommandError> {
    if given.is_none() && !asks {
        return Ok(None);
    }
    answer(COMMAND, question, flag, given, |text| {
        Ok::<_, CommandError>(Some(text.to_owned()).filter(|text| !text.is_empty()))
    })
}

fn provider_of(given: &str) -> Result<Option<&'static Provider>, CommandError> {
    let given = given.to_ascii_lowercase();
    if let Some(reason) = dns_providers::withdrawal_reason(&given) {
        return Err(CommandError::new(format!(
            "{reason}: move the domain's DNS to another provider, or answer `{MANUAL}`"
        )));
    }

    let found = dns_providers::provider(&given);
    if found.is_some() || given == MANUAL {
        return Ok(found);
    }
    let hint = match nearest(&given, PROVIDERS.iter().map(|provider| provider.name).chain([MANUAL])) {
        Some(near) => format!("did you mean `{near}`?"),
        None => format!("write `{MANUAL}`, or one of {}", provider_names()),
    };
    Err(CommandError::advised(format!("`{given}` is no known provider"), ": ", hint))
}

fn provider_names() -> String {
    PROVIDERS.iter().map(|provider| provider.name).collect::<Vec<_>>().join(", ")
}

impl DnsFlags {
    pub fn answered(&self) -> Result<AnsweredKey, CommandError> {
        if let Some(address) = self.address.iter().find(|address| is_private(**address)) {
            return Err(usage(format!("--address {address} is not an address of the internet")).with_hint(
"give the public address that the router's own page shows, or leave `--address` out: the home finds it"));
        }

        let is_asked = self.dns.is_none() && can_ask();
        if is_asked {
            eprintln!("The home can write the DNS records at {}.", provider_names());
        }
        let question = "Your DNS provider, or `manual` to write them yourself";
        let provider = answer(COMMAND, question, "--dns", self.dns.as_deref(), provider_of)?;
        let set = self.keys_of(provider)?;

        let mut pairs = Vec::new();
        let mut secrets = Vec::new();
        if let Some(Provider { name, keys }) = provider {
            pairs.push(format!("provider: {name}"));
            for key in *keys {
                let given = set.get(key.name).copied();
                let flag = format!("--dns-set {}", key.name);
                let question = format!("The {} at {name}, such as {}", key.name, key.example);
                let value = if key.secret {
                    let value = given.or(key.required.then_some(key.example));
                    let secret = value.and_then(|value| value.strip_prefix("secret:")).map(str::to_owned);
                    secrets.extend(
                        secret.map(|secret| FirstLogin { user: format!("{} at {name}", key.name), secret }),
                    );
                    value.map(str::to_owned)
                } else if key.required {
                    Some(answer(COMMAND, &question, &flag, given, |text| match text {
                        "" => Err(CommandError::new("it is empty")),
                        text => Ok(text.to_owned()),
                    })?)
                } else {
                    optional(&format!("{question} (Enter for the usual one)"), &flag, given, is_asked)?
                };
                pairs.extend(value.map(|value| format!("{}: {}", key.name, quoted(&value))));
            }
        }

        if !self.address.is_empty() {
            pairs.push(format!("addresses: {}", listed(&self.address)));
        }
        pairs.extend(self.resolver.iter().map(|resolver| format!("resolver: {}", quoted(resolver))));
        let value = if pairs.is_empty() { MANUAL.to_owned() } else { format!("{{ {} }}", pairs.join(", ")) };
        Ok(AnsweredKey { key: NewKey { key: "dns".into(), value, comment: "checked every night" }, secrets })
    }

    /// Parses `--dns-set`. No error repeats a value, because it may be a token.
    fn keys_of(&self, provider: Option<&Provider>) -> Result<BTreeMap<&str, &str>, CommandError> {
        let keys = provider.map(|provider| provider.keys).unwrap_or_default();
        let mut set = BTreeMap::new();
        for pair in &self.dns_set {
            let (name, value) = pair.split_once('=').unwrap_or_default();
            let Some(key) = keys.iter().find(|key| key.name == name) else {
                let known: Vec<String> =
                    keys.iter().map(|key| format!("`{}={}`", key.name, key.example)).collect();
                return Err(usage("--dns-set names no key of this provider".into()).with_hint(
                    if known.is_empty() {
                        "it is of no use with `manual`".to_owned()
                    } else {
                        format!("it has {}", known.join(", "))
                    },
                ));
            };
            if key.secret && !value.starts_with("secret:") {
                let secret = key.example.trim_start_matches("secret:");
                return Err(usage(format!(
                    "the {name} must not be an argument, which every user of the machine can see"
                ))
                .with_hint(format!(
                    "leave it out and type it when asked, or run `thermidor secret set {secret}` first"
                )));
            }
            if set.insert(name, value).is_some() {
                return Err(usage(format!("--dns-set names {name} twice")));
            }
        }
        Ok(set)
    }
}

impl RelayFlags {
    pub fn is_relay_given(&self) -> bool {
        self.relay.is_some()
    }

    /// Returns the key `relay`, if a flag or a person names one. `is_needed` means that this line can't send.
    pub fn answered(&self, is_needed: bool, home_file: &Path) -> Result<Option<AnsweredKey>, CommandError> {
        let asks = self.relay.is_none() && is_needed && !self.no_relay && can_ask();
        if asks {
            eprintln!(
                "Mail from this line would be refused. A relay sends it for you, such as your provider's server."
            );
        } else if self.relay.is_none() {
            return Ok(None);
        }

        let question = "The relay, such as smtp.example.net:587 (Enter for none)";
        let address = answer(COMMAND, question, "--relay", self.relay.as_deref(), |text| match text {
            "" if asks => Ok(None),
            text => relay_address(text).map(Some).ok_or_else(|| {
                CommandError::advised("this is not a host", ": ", "write it as in smtp.example.net:587")
            }),
        })?;
        let Some((host, port)) = address else { return Ok(None) };

        let mut pairs = vec![format!("host: \"{host}:{port}\"")];
        let mut secrets = Vec::new();
        if let Some(user) =
            optional("Your login there (Enter for none)", "--relay-user", self.relay_user.as_deref(), asks)?
        {
            pairs.push(format!("user: {}, password: \"secret:{RELAY_SECRET}\"", quoted(&user)));
            secrets.push(FirstLogin { user: format!("password at {host}"), secret: RELAY_SECRET.into() });
        }

        let question = "Its term for SPF records, such as include:spf.example.net (Enter for none)";
        let spf = optional(question, "--relay-spf", self.relay_spf.as_deref(), asks)?;
        pairs.extend(spf.map(|spf| format!("spf: {}", quoted(&spf))));
        match self.relay_for.as_slice() {
            [] => {}
            [one] => pairs.push(format!("for: {}", quoted(one))),
            domains => pairs.push(format!("for: {}", listed(domains))),
        }
        if let Some(root) = &self.relay_root {
            pairs.push(format!("root: {}", quoted(&seen_from(home_file, root)?.to_string_lossy())));
        }

        let value = format!("{{ {} }}", pairs.join(", "));
        Ok(Some(AnsweredKey { key: NewKey { key: "relay".into(), value, comment: "" }, secrets }))
    }
}

/// Converts a flag's path, which is relative to the working folder, into one that is right in home.yaml.
fn seen_from(home_file: &Path, root: &Path) -> Result<PathBuf, CommandError> {
    let absolute_path = |path: &Path| {
        std::path::absolute(path).map_err(|e| usage(format!("can't find {}: {e}", path.display())))
    };
    let home_file = absolute_path(home_file)?;
    let root = absolute_path(root)?;
    if !root.is_file() {
        return Err(usage(format!("--relay-root: there is no file {}", root.display())));
    }
    Ok(home_file.parent().and_then(|folder| root.strip_prefix(folder).ok()).unwrap_or(&root).to_path_buf())
}

/// Gets a secret that another party has given out, and which therefore can't be generated.
pub fn foreign_secret(login: &FirstLogin, state: &State) -> Result<Password, CommandError> {
    let FirstLogin { user: what, secret } = login;
    if state.secrets.contains_key(secret) {
        eprintln!("The {what} is the secret {secret}, which is set.");
        return Ok(Password::Set);
    }
    if !can_ask() {
        return Err(usage(format!("the {what} is missing"))
            .with_hint(format!("without a terminal, set it first: `thermidor secret set {secret} < FILE`")));
    }
    read_secret(&format!("The {what}: ")).map(Password::Typed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dns(provider: &str, set: &[&str]) -> Result<(String, Vec<String>), CommandError> {
        let dns_set = set.iter().map(ToString::to_string).collect();
        let answered = DnsFlags { dns: Some(provider.into()), dns_set, ..DnsFlags::default() }.answered()?;
        Ok((answered.key.value, answered.secrets.into_iter().map(|login| login.secret).collect()))
    }

    #[test]
    fn a_providers_keys_become_one_line_with_its_secrets_by_name() {
        assert_eq!(dns("manual", &[]).unwrap(), ("manual".to_owned(), Vec::new()));
        let line = r#"{ provider: inwx, user: "ma\"rie$$1", password: "secret:mail/dns" }"#;
        assert_eq!(dns("INWX", &["user=ma\"rie$1"]).unwrap(), (line.to_owned(), vec!["mail/dns".to_owned()]));
        assert_eq!(dns("cloudflare", &["token=secret:cf"]).unwrap().1, ["cf"]);
    }

    #[test]
    fn a_token_in_an_argument_is_refused_and_not_repeated() {
        for set in ["token=hunter2", "tokn=hunter2", "hunter2"] {
            let refused = dns("cloudflare", &[set]).unwrap_err();
            assert!(refused.exit == 2 && !format!("{refused:?}").contains("hunter2"), "{refused:?}");
        }
        assert!(format!("{:?}", dns("cloudflair", &[]).unwrap_err()).contains("`cloudflare`"));
    }

    #[test]
    fn a_relay_is_written_only_if_one_is_named() {
        assert!(RelayFlags::default().answered(false, Path::new("home.yaml")).unwrap().is_none());
        let flags = RelayFlags {
            relay: Some("smtp.example.net".into()),
            relay_user: Some("marie".into()),
            relay_for: vec!["refused".into()],
            ..RelayFlags::default()
        };
        let line = r#"{ host: "smtp.example.net:587", user: "marie", password: "secret:mail/relay", for: "refused" }"#;
        assert_eq!(flags.answered(false, Path::new("home.yaml")).unwrap().unwrap().key.value, line);
    }

    #[test]
    fn a_relays_root_is_written_as_home_yaml_finds_it() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().join("root.crt");
        let flags = RelayFlags {
            relay: Some("relay.lan".into()),
            relay_root: Some(root.clone()),
            ..RelayFlags::default()
        };
        let line =
            |file: &str| flags.answered(false, &folder.path().join(file)).map(|key| key.unwrap().key.value);
        assert!(line("home.yaml").unwrap_err().to_string().contains("there is no file"));
        std::fs::write(&root, "").unwrap();
        assert_eq!(line("home.yaml").unwrap(), r#"{ host: "relay.lan:587", root: "root.crt" }"#);
        assert!(line("below/home.yaml").unwrap().contains(root.to_str().unwrap()));
    }

    #[test]
    fn only_an_address_of_the_internet_is_taken() {
        let is_taken = |address: &str| {
            let address = vec![address.parse().unwrap()];
            DnsFlags { dns: Some(MANUAL.into()), address, ..DnsFlags::default() }.answered().is_ok()
        };
        assert_eq!(["192.168.1.20", "127.0.0.1", "169.254.1.1", "fe80::1"].map(is_taken), [false; 4]);
        assert_eq!(["203.0.113.7", "2001:db8::1"].map(is_taken), [true; 2]);
    }
}
