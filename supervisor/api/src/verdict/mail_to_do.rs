//! The to-dos for mail settings that an upgraded home has kept, although a new home would not get them.

use thermidor_model::mail::dns_providers::{WITHDRAWN_ADVICE, withdrawal_reason};
use thermidor_model::mail::own_certificate::own_secret;
use thermidor_model::{Problem, ProblemCode, State};

pub(super) fn inherited_certificate(state: &State) -> Option<Problem> {
    let (service, host) = state.inherited_certificates().next()?;
    let text = format!("{service} has a certificate that the home's root does not vouch for");
    Some(Problem::new(ProblemCode::InheritedCertificate, text).with_hint(format!(
        "run `thermidor secret rm {}`, then install the root from `thermidor web` on each device",
        own_secret(host)
    )))
}

pub(super) fn withdrawn_provider(state: &State) -> Option<Problem> {
    let mut providers =
        state.mail_services().filter_map(|(_, it)| it.features.dns.as_ref()?.provider.as_ref());
    let text = providers.find_map(|provider| withdrawal_reason(&provider.name))?;
    Some(Problem::new(ProblemCode::DnsProviderWithdrawn, text).with_hint(WITHDRAWN_ADVICE))
}

#[cfg(test)]
mod tests {
    use super::*;
    use thermidor_model::spec::{DnsProviderSpec, DnsSpec};
    use thermidor_model::testing::home_with_mail_dns;

    #[test]
    fn a_home_at_a_withdrawn_provider_is_reminded() {
        let at = |name: &str| {
            let provider = DnsProviderSpec {
                name: name.into(),
                values: Default::default(),
                secrets: Default::default(),
            };
            let dns = DnsSpec { provider: Some(provider), ..DnsSpec::default() };
            withdrawn_provider(&home_with_mail_dns(Some(dns))).map(|problem| problem.code)
        };
        assert_eq!([at("infomaniak"), at("netcup")], [Some(ProblemCode::DnsProviderWithdrawn), None]);
    }
}
