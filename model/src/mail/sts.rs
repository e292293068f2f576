//! The MTA-STS policy (RFC 8461): to which hosts others may deliver, and whether they insist on a valid certificate.

use crate::name::ServiceName;
use crate::state::State;

/// How long senders keep the policy. A friend without a public certificate gets mail once they have forgotten it.
const KEPT_S: u32 = 86_400;

/// The text of `/.well-known/mta-sts.txt`.
pub fn policy(state: &State, service: &ServiceName) -> String {
    let own = state.mail_settings(service).map(|settings| settings.hostname.clone());
    let friends = state.mail.get(service).map(|records| records.holding.backup_hosts()).unwrap_or_default();
    let all = own.into_iter().chain(state.former_mail_hosts(service).into_iter().cloned()).chain(friends);
    let hosts: String = all.flat_map(|host| ["mx: ".into(), host, "\r\n".into()]).collect();
    let mode = if has_public_certificate(state, service) { "enforce" } else { "testing" };
    format!("version: STSv1\r\nmode: {mode}\r\n{hosts}max_age: {KEPT_S}\r\n")
}

/// The `id` of the record `_mta-sts`. It changes when the policy does.
pub fn policy_id(state: &State, service: &ServiceName) -> String {
    blake3::hash(policy(state, service).as_bytes()).to_hex()[..20].to_owned()
}

/// Returns for how many seconds senders keep this policy, if it forbids them to deliver to the host.
pub(super) fn forbids_for_s(policy: &str, hostname: &str) -> Option<u64> {
    let policy = policy.to_ascii_lowercase();
    let values = |wanted: &str| -> Vec<&str> {
        let fields = policy.lines().filter_map(|line| line.split_once(':'));
        fields.filter(|(name, _)| name.trim() == wanted).map(|(_, value)| value.trim()).collect()
    };

    let parent = hostname.split_once('.').map(|(_, parent)| parent);
    let is_named = values("mx").into_iter().any(|mx| match mx.strip_prefix("*.") {
        Some(domain) => Some(domain) == parent,
        None => mx == hostname,
    });

    let kept_s = values("max_age").first()?.parse().ok()?;
    (values("mode").first() == Some(&"enforce") && !is_named).then_some(kept_s)
}

/// Whether the certificates are known to be public ones. The signer of a certificate from files is not known, and
/// another ACME directory may be a private or a staging one.
fn has_public_certificate(state: &State, service: &ServiceName) -> bool {
    let web = state.spec().and_then(|home| home.web_server());
    let certified = state.former_acme_hosts(service);
    let mut former = state.mail.get(service).into_iter().flat_map(|records| records.former_hosts.used());
    former.all(|name| certified.contains(&name))
        && state.acme_chain(service).is_some()
        && web.is_some_and(|(_, _, settings)| settings.acme.is_none())
}
