//! CAA records that allow certificates to the home's ACME account only (RFC 8657). Without them, whoever receives the
//! connections to ports 80 and 443, as a gateway does, can get a certificate for the home's names.

/// The secret with the account's files. It is part of the home's own backup, so a recovered home has the same account.
pub const ACCOUNT_SECRET: &str = "web/acme-account";

pub(crate) const LETS_ENCRYPT: &str = "letsencrypt.org";

/// The names that only the home's account is to get certificates for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CaaBinding {
    /// The account's URL.
    pub account: String,
    /// The authority's name in CAA records. `None` if home.yaml names an authority of its own, whose name is not known.
    pub authority: Option<&'static str>,
    /// The public names of the web server.
    pub names: Vec<String>,
}

/// What the records that apply to a name allow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CaaStanding {
    OnlyOurs,
    /// Any account may get a certificate.
    Open,
    /// The records name this other account. The flag is `true` if they don't allow the home's account.
    Other(String, bool),
}

/// Whether a URL is safe to put into a record and into a message.
pub fn is_account_url(url: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._~:/%".contains(c);
    url.len() <= 200 && url.starts_with("https://") && url.chars().all(is_plain)
}

/// The authority and the account of a record that allows or forbids certificates; `None` for any other record.
pub(super) fn issuer(value: &str) -> Option<(&str, Option<&str>)> {
    let (tag, text) = value.split_once(' ')?.1.split_once(' ')?;
    let mut parts = text.trim_matches('"').split(';').map(str::trim);
    let authority = parts.next()?;
    if !tag.eq_ignore_ascii_case("issue") {
        return None;
    }

    let account = parts.filter_map(|part| part.split_once('=')).find(|(key, _)| key.trim() == "accounturi");
    Some((authority, account.map(|(_, url)| url.trim())))
}

/// Whether these records let anybody who answers at the name get a certificate for it.
pub fn is_open(values: &[String]) -> bool {
    let issuers = Vec::from_iter(values.iter().filter_map(|value| issuer(value)));
    issuers.is_empty()
        || issuers.iter().any(|(authority, account)| !authority.is_empty() && account.is_none())
}

impl CaaBinding {
    /// The record that each name is to have.
    pub fn value(&self) -> String {
        format!("0 issue \"{};accounturi={}\"", self.authority.unwrap_or("AUTHORITY"), self.account)
    }

    /// Returns what `values` allow. They are the records of a name, or else of the nearest name above it that has any.
    pub fn standing(&self, values: &[String]) -> CaaStanding {
        let issuers = Vec::from_iter(values.iter().filter_map(|value| issuer(value)));
        // A record without an authority allows nothing.
        let accounts =
            || issuers.iter().filter(|(authority, _)| !authority.is_empty()).map(|(_, account)| *account);
        let allows_ours = accounts().any(|account| account.is_none_or(|url| url == self.account));

        match accounts().flatten().find(|url| *url != self.account) {
            Some(other) => CaaStanding::Other(other.to_owned(), !allows_ours),
            None if is_open(values) => CaaStanding::Open,
            None => CaaStanding::OnlyOurs,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_record_without_our_account_opens_a_name() {
        let binding = CaaBinding { account: "https://ca/1".into(), authority: Some("ca"), names: Vec::new() };
        let standing =
            |values: &[&str]| binding.standing(&Vec::from_iter(values.iter().map(ToString::to_string)));
        let ours = binding.value();
        let other = "0 issue \"ca; accounturi=https://ca/12\"";
        let by_hand = "128 ISSUE \"ca; validationmethods=http-01; accounturi=https://ca/1\"";

        for closed in [&[ours.as_str(), "0 iodef \"mailto:a@b\"", "0 issue \";\""][..], &[by_hand]] {
            assert_eq!(standing(closed), CaaStanding::OnlyOurs, "{closed:?}");
        }
        for open in [&[][..], &["0 issuewild \";\""], &[ours.as_str(), "0 issue \"sectigo.com\""]] {
            assert_eq!(standing(open), CaaStanding::Open, "{open:?}");
        }
        assert_eq!(standing(&[other]), CaaStanding::Other("https://ca/12".into(), true));
        assert_eq!(standing(&[&ours, other]), CaaStanding::Other("https://ca/12".into(), false));
    }

    #[test]
    fn an_accounts_url_can_not_add_to_its_record() {
        assert!(is_account_url("https://acme-v02.api.letsencrypt.org/acme/acct/123"));
        assert!(
            !is_account_url("https://ca/1;accounturi=https://ca/2") && !is_account_url("https://ca/1\" x")
        );
    }
}
