//! The shapes of the settings of the recipe `mail`.

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::json;
use std::collections::BTreeMap;
use thermidor_model::mail::dns_providers::PROVIDERS;

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
pub(super) struct MailSettings {
    /// The mail domain.
    domain: String,
    /// The server's host name. Default: `mail.` and the domain.
    hostname: Option<String>,
    /// Accounts, by the part of the address before the @.
    accounts: Option<BTreeMap<String, Account>>,
    /// Size limit of a message. Default: 50m.
    message_max: Option<String>,
    /// `acme`: from the authority of the recipe `web`. `home`: signed by the home. Or one of your own. Default: `home`.
    certificate: Option<MailCertificate>,
    /// How often the probe sends a test message. Default: 1h.
    probe_every: Option<String>,
    /// More domains. Each account has its name in all of them.
    domains: Option<OneOrMany<String>>,
    /// By a name or a whole address, the accounts that get its mail.
    aliases: Option<BTreeMap<String, OneOrMany<String>>>,
    /// The account that gets what is for nobody else: one for all domains, or by domain.
    catch_all: Option<CatchAll>,
    /// Space for each account: `10g`. Default: no limit.
    quota: Option<String>,
    /// To how many recipients in other domains each account may write in an hour, or `none`. Default: 200.
    send_limit: Option<SendLimit>,
    /// Whether folder names may contain dots. Mail programs then see `/` between their levels. Default: false.
    dots_in_folders: Option<bool>,
    /// Whether people manage their filters by ManageSieve, on port 4190. Default: false.
    sieve: Option<bool>,
    /// Whether searches use an index on the volume. Default: true.
    search_index: Option<bool>,
    /// Whether outgoing mail is signed. Default: false.
    dkim: Option<bool>,
    /// Whether incoming mail is checked for spam. Default: false.
    spam_filter: Option<bool>,
    /// Addresses and domains whose mail is never spam, if it passes SPF or DKIM for that domain, or comes through a trusted forwarder.
    allow_senders: Option<OneOrMany<String>>,
    /// Addresses and domains whose mail is always spam.
    block_senders: Option<OneOrMany<String>>,
    /// Who forwards mail to this home: the envelope sender's address or domain, or an IP address or network.
    trusted_forwarders: Option<OneOrMany<String>>,
    /// When messages in Junk and Trash are deleted. Default: never.
    expire: Option<MailExpiry>,
    /// Servers that send in this home's place.
    relay: Option<OneOrMany<Relay>>,
    /// Who writes the DNS records. With it they are checked every night.
    dns: Option<MailDns>,
    /// Whether the pages for mail programs, MTA-STS and passwords are served. Default: false.
    pages: Option<bool>,
    /// Whether the accounts have calendars and contacts. Default: false.
    calendars: Option<bool>,
    /// Whether people can use their mail in a browser, at `/webmail/` on the host name. Default: false.
    webmail: Option<bool>,
    /// Friends whose homes take this one's mail in while it is off the net.
    held_by: Option<OneOrMany<String>>,
    /// Friends for whom this home does so.
    holds_for: Option<OneOrMany<String>>,
    /// Whether the image gets Debian's security updates by itself. Default: true.
    auto_update: Option<bool>,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct MailExpiry {
    /// How long a message stays in Junk: `30d`.
    junk: Option<String>,
    /// How long a message stays in Trash: `30d`.
    trash: Option<String>,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct CertificateSettings {
    /// A PEM file beside this one, with the server's certificate and its issuers.
    chain: String,
    /// `secret:NAME`, or a PEM file beside this one, which `apply` seals.
    key: String,
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct Account {
    /// `secret:NAME`, set with `thermidor secret set NAME`.
    #[schemars(regex(pattern = "^secret:"))]
    password: String,
    /// Other addresses of the account: the part before the @, or a whole address.
    aliases: Option<Vec<String>>,
    /// Its own space, in place of the service's `quota`.
    quota: Option<String>,
    /// Its own limit, in place of the service's `send_limit`.
    send_limit: Option<SendLimit>,
    /// Whether it may have the mailbox of a removed account with this name. Default: false.
    reopen: Option<bool>,
}

#[derive(JsonSchema)]
#[schemars(untagged)]
enum SendLimit {
    Recipients(#[schemars(range(min = 1, max = 1_000_000))] u32),
    Off(NoSendLimit),
}

#[derive(JsonSchema)]
#[schemars(rename_all = "lowercase")]
enum NoSendLimit {
    None,
}

#[derive(JsonSchema)]
#[schemars(untagged, inline)]
enum OneOrMany<T> {
    One(T),
    Many(Vec<T>),
}

#[derive(JsonSchema)]
#[schemars(untagged)]
enum MailCertificate {
    Signer(CertificateSigner),
    Own(CertificateSettings),
}

#[derive(JsonSchema)]
#[schemars(rename_all = "lowercase")]
enum CertificateSigner {
    Acme,
    Home,
}

#[derive(JsonSchema)]
#[schemars(untagged)]
enum CatchAll {
    Account(String),
    ByDomain(BTreeMap<String, String>),
}

#[derive(JsonSchema)]
#[schemars(deny_unknown_fields)]
struct Relay {
    /// `smtp.example.net:587`. TLS from the start on port 465, STARTTLS on any other. Default port: 587.
    host: String,
    /// The login there.
    user: Option<String>,
    /// `secret:NAME`, set with `thermidor secret set NAME`.
    #[schemars(regex(pattern = "^secret:"))]
    password: Option<String>,
    /// `all`, `refused` (servers that refuse this home), or the recipients' domains. Default: `all`.
    #[schemars(rename = "for")]
    used_for: Option<OneOrMany<String>>,
    /// What the SPF record needs for it: `include:spf.example.net`.
    spf: Option<String>,
    /// A PEM file beside this one, with the root of its certificate if Debian does not know that.
    root: Option<String>,
}

#[derive(JsonSchema)]
#[schemars(untagged)]
pub(super) enum MailDns {
    Manual(ManualDns),
    Long(#[schemars(schema_with = "dns_by_provider")] BTreeMap<String, String>),
}

#[derive(JsonSchema)]
#[schemars(rename_all = "lowercase")]
pub(super) enum ManualDns {
    Manual,
}

/// Returns a schema with one shape for each provider, because each has keys of its own.
fn dns_by_provider(_: &mut SchemaGenerator) -> Schema {
    let shape = |provider: &str| {
        json!({
            "type": "object",
            "additionalProperties": false,
            "required": [],
            "properties": {
                "provider": { "description": "Where the records are written.", "const": provider },
                "addresses": {
                    "description": "The home's addresses in the internet. Default: they are found out.",
                    "type": ["array", "string"],
                    "items": { "type": "string" },
                },
                "resolver": {
                    "description": "The resolver that the checks ask: HOST or HOST:PORT. Default: the radiator's.",
                    "type": "string",
                },
            },
        })
    };

    let mut shapes = vec![shape("manual")];
    for provider in PROVIDERS {
        let mut own = shape(provider.name);
        for key in provider.keys {
            own["properties"][key.name] = if key.secret {
                json!({ "type": "string", "pattern": "^secret:" })
            } else {
                json!({ "type": ["string", "number"], "examples": [key.example] })
            };
        }

        let required = provider.keys.iter().filter(|key| key.required).map(|key| key.name);
        own["required"] = json!(required.chain(["provider"]).collect::<Vec<_>>());
        shapes.push(own);
    }
    json_schema!({ "anyOf": shapes })
}
