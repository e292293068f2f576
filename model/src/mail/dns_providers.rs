//! The providers at which the home can write DNS records, and the keys that each needs under `dns:`.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Provider {
    pub name: &'static str,
    pub keys: &'static [ProviderKey],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProviderKey {
    pub name: &'static str,
    /// Whether its value is `secret:NAME`.
    pub secret: bool,
    pub required: bool,
    pub example: &'static str,
}

const fn secret(name: &'static str, example: &'static str) -> ProviderKey {
    ProviderKey { name, secret: true, required: true, example }
}

const fn plain(name: &'static str, example: &'static str) -> ProviderKey {
    ProviderKey { name, secret: false, required: true, example }
}

const fn optional(name: &'static str, example: &'static str) -> ProviderKey {
    ProviderKey { name, secret: false, required: false, example }
}

const TOKEN: ProviderKey = secret("token", "secret:mail/dns");
const KEY: ProviderKey = secret("key", "secret:mail/dns-key");
const SECRET: ProviderKey = secret("secret", "secret:mail/dns");
const PASSWORD: ProviderKey = secret("password", "secret:mail/dns");
const USER: ProviderKey = plain("user", "marie");

pub const PROVIDERS: &[Provider] = &[
    Provider { name: "bunny", keys: &[TOKEN] },
    Provider { name: "cloudflare", keys: &[TOKEN] },
    Provider { name: "desec", keys: &[TOKEN] },
    Provider { name: "digitalocean", keys: &[TOKEN] },
    Provider { name: "dnsimple", keys: &[TOKEN, plain("account", "12345")] },
    Provider { name: "domeneshop", keys: &[KEY, SECRET] },
    Provider { name: "dynu", keys: &[TOKEN] },
    Provider { name: "gandi", keys: &[TOKEN] },
    Provider { name: "godaddy", keys: &[KEY, SECRET] },
    Provider { name: "hetzner", keys: &[TOKEN] },
    Provider { name: "hostingde", keys: &[TOKEN] },
    Provider { name: "hostinger", keys: &[TOKEN] },
    Provider { name: "inwx", keys: &[USER, PASSWORD] },
    Provider { name: "ionos", keys: &[TOKEN] },
    Provider { name: "linode", keys: &[TOKEN] },
    Provider { name: "mythicbeasts", keys: &[KEY, SECRET] },
    Provider { name: "namecom", keys: &[USER, TOKEN] },
    Provider { name: "namesilo", keys: &[TOKEN] },
    Provider { name: "netcup", keys: &[plain("customer", "12345"), KEY, PASSWORD] },
    Provider { name: "porkbun", keys: &[KEY, SECRET] },
    Provider { name: "powerdns", keys: &[plain("url", "https://ns.example.org:8081"), TOKEN] },
    Provider {
        name: "rfc2136",
        keys: &[
            plain("server", "ns.example.org"),
            plain("key_name", "thermidor"),
            secret("key", "secret:mail/dns"),
            optional("algorithm", "hmac-sha256"),
        ],
    },
    Provider { name: "scaleway", keys: &[TOKEN] },
    Provider { name: "spaceship", keys: &[KEY, SECRET] },
    Provider { name: "vultr", keys: &[TOKEN] },
];

/// The providers at which the library finds no records at a domain's own name, so that it can't keep MX and SPF right.
/// A home that has such a provider already still gets its address and its DKIM keys written.
const WITHDRAWN: &[Provider] = &[Provider { name: "infomaniak", keys: &[TOKEN] }];

/// What to do in place of naming a withdrawn provider.
pub const WITHDRAWN_ADVICE: &str = "move the domain's DNS to another provider, or write `dns: manual`";

/// Returns what is wrong with a withdrawn provider, or `None` for any other.
pub fn withdrawal_reason(name: &str) -> Option<String> {
    let is_withdrawn = WITHDRAWN.iter().any(|provider| provider.name == name);
    is_withdrawn.then(|| format!("the home can't maintain MX and SPF records at {name}"))
}

/// Finds a provider by its name, even a withdrawn one.
pub fn provider(name: &str) -> Option<&'static Provider> {
    PROVIDERS.iter().chain(WITHDRAWN).find(|provider| provider.name == name)
}
