//! What a home uses of its gateway: only what its declaration and the gateway's offer both allow.

use crate::friends::Friend;
use crate::gateway::{MailGateway, PASSED_PORT, Passage, SMTP_PORT};
use crate::mail::caa::{CaaBinding, LETS_ENCRYPT};
use crate::name::{HomeName, ServiceName};
use crate::spec::{HomeSpec, PortSpec, RecipeSpec, ServiceSpec, VAULT_PORT};
use crate::state::State;
use std::collections::{BTreeMap, BTreeSet};

/// The gateway of this home, and what both have agreed to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsedGateway<'s> {
    pub name: &'s HomeName,
    pub friend: &'s Friend,
    /// The ports that the gateway passes on and this home accepts. There are none until the gateway has made an offer.
    pub ports: BTreeSet<u16>,
    /// Whether outgoing mail leaves through the gateway.
    pub sends: bool,
}

impl Passage {
    /// How a vault publishes these ports.
    pub fn published(&self) -> impl Iterator<Item = PortSpec> {
        self.ports.iter().map(|&published| PortSpec { published, target: PASSED_PORT, proxy_protocol: true })
    }
}

impl HomeSpec {
    /// The ports at which the gateway's clients are accepted, each with the published port that it leads to. Only the
    /// vault's may differ: all homes share one port at the gateway.
    pub fn ports_for_gateway(&self) -> BTreeMap<u16, u16> {
        let Some(gateway) = &self.gateway else { return BTreeMap::new() };
        let accepted = |service: &ServiceSpec, port: &PortSpec| {
            let is_vault = matches!(service.recipe, Some(RecipeSpec::Vault(_))) && port.target == VAULT_PORT;
            let is_usual =
                is_vault || matches!(service.recipe, Some(RecipeSpec::Mail(_) | RecipeSpec::Web(_)));
            let is_accepted =
                gateway.ports.as_ref().map_or(is_usual, |named| named.contains(&port.published));
            let at_gateway = if is_vault { VAULT_PORT } else { port.published };
            is_accepted.then_some((at_gateway, port.published))
        };

        let all =
            self.services.values().flat_map(|service| service.ports.iter().map(move |port| (service, port)));
        all.filter_map(|(service, port)| accepted(service, port)).collect()
    }
}

impl State {
    /// Returns the gateway in use; `None` without `gateway:`, and while that names no confirmed friend with an
    /// address.
    pub fn gateway(&self) -> Option<UsedGateway<'_>> {
        let spec = self.spec()?;
        let declared = spec.gateway.as_ref()?;
        let friend = self.friends.get(&declared.via).filter(|friend| friend.lends())?;

        let offered = self.gateway_offer.as_ref().filter(|offer| offer.via == declared.via);
        let offered = offered.map(|offer| offer.passage.clone()).unwrap_or_default();
        let accepted = spec.ports_for_gateway();
        Some(UsedGateway {
            name: &declared.via,
            friend,
            ports: offered.ports.into_iter().filter(|port| accepted.contains_key(port)).collect(),
            sends: declared.sends.unwrap_or(offered.sends_a_day > 0),
        })
    }

    /// Returns what mail gets from the gateway, or `None` without `gateway:`. This also works before mail is declared,
    /// when the home accepts no port 25 yet.
    pub fn mail_gateway(&self) -> Option<MailGateway> {
        let declared = self.spec()?.gateway.as_ref()?;
        let used = self.gateway();
        let offer = self.gateway_offer.as_ref().filter(|offer| offer.via == declared.via && used.is_some());
        let is_accepted = declared.ports.as_ref().is_none_or(|ports| ports.contains(&SMTP_PORT));

        Some(MailGateway {
            name: declared.via.clone(),
            addresses: used.iter().flat_map(|used| used.friend.identity.addresses.clone()).collect(),
            receives: offer.map(|offer| is_accepted && offer.passage.ports.contains(&SMTP_PORT)),
            sends: used.map_or(declared.sends == Some(true), |used| used.sends),
        })
    }

    /// Whether the gateway passes on a port of the web server; `None` if it passes on no port but the vault's.
    pub fn gateway_passes_web(&self) -> Option<bool> {
        let passed = self.gateway()?.ports;
        if passed.is_empty() {
            return None;
        }

        let (_, web_server, _) = self.spec()?.web_server()?;
        Some(web_server.ports.iter().any(|port| passed.contains(&port.published)))
    }

    /// Returns `None` until the web server has an account, and while no name needs to lead to a gateway. A gateway to
    /// which a name leads can answer a certificate authority itself, whichever ports it passes on.
    pub fn caa_binding(&self) -> Option<CaaBinding> {
        self.gateway_passes_web()?;
        let (.., settings) = self.spec()?.web_server()?;
        let names = self.spec()?.web_names().into_iter().map(|(_, name)| name);
        Some(CaaBinding {
            account: self.acme_account.clone()?,
            authority: settings.acme.is_none().then_some(LETS_ENCRYPT),
            names: names
                .filter(|name| !settings.is_signed_at_home(name) && !settings.is_for_lan_only(name))
                .collect(),
        })
    }

    /// Mail's hosts that lead to the gateway, and that no [`Self::caa_binding`] will cover: their certificates don't
    /// come from the home's ACME account.
    pub fn hosts_without_acme(&self) -> Vec<(&ServiceName, &String)> {
        let receives = self.mail_gateway().is_some_and(|gateway| gateway.receives == Some(true));
        let bound = self.caa_binding().map(|binding| binding.names).unwrap_or_default();
        let others = self
            .mail_services()
            .filter(|(_, mail)| receives && !mail.features.acme && !bound.contains(&mail.hostname));
        others.map(|(service, mail)| (service, &mail.hostname)).collect()
    }

    /// The mail services whose outgoing connections go through the gateway.
    pub fn senders_through_gateway(&self) -> Vec<&ServiceName> {
        let sends = self.mail_gateway().is_some_and(|gateway| gateway.sends);
        if !sends {
            return Vec::new();
        }
        self.mail_services().map(|(name, _)| name).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Command;
    use crate::friends::{FriendIdentity, PublicKey};
    use crate::gateway::{GatewayOffer, GatewaySpec};
    use crate::spec::VaultSpec;
    use crate::testing::{box_volume, done, mail, mail_on, plain_service, serving_home};

    fn porte() -> HomeName {
        "porte".parse().unwrap()
    }

    /// Returns a home with an app on 8080, a web server on 443, and a vault that is published on 17746.
    fn closed_home(ports: Option<&[u16]>, sends: Option<bool>) -> State {
        let service = |recipe, published, target| ServiceSpec {
            recipe,
            ports: vec![PortSpec { published, target, proxy_protocol: false }],
            ..plain_service()
        };

        let mut state = serving_home(3, 1);
        let spec = &mut state.declared.as_mut().unwrap().spec;
        spec.gateway =
            Some(GatewaySpec { via: porte(), ports: ports.map(|it| it.iter().copied().collect()), sends });
        spec.services = [
            (mail(), service(None, 8080, 80)),
            ("web".parse().unwrap(), service(Some(RecipeSpec::Web(Default::default())), 443, 443)),
            (
                "vault".parse().unwrap(),
                service(Some(RecipeSpec::Vault(VaultSpec::default())), 17746, VAULT_PORT),
            ),
        ]
        .into();

        let key = PublicKey([1; 32]);
        let addresses = vec!["porte.example.org".into()];
        let identity = FriendIdentity { key, transport: key, generation: 1, addresses, calls_us: None };
        let friend = Friend {
            identity,
            words: Default::default(),
            confirmed_ms: Some(1),
            claimed_generation: None,
            kit_claims: vec![],
        };
        state.friends.insert(porte(), friend);
        state
    }

    #[test]
    fn an_apps_port_is_open_to_the_gateway_only_if_it_is_named() {
        let accepted = |ports| closed_home(ports, None).spec().unwrap().ports_for_gateway();
        assert_eq!(accepted(None), [(443, 443), (VAULT_PORT, 17746)].into());
        assert_eq!(accepted(Some(&[8080])), [(8080, 8080)].into());
    }

    #[test]
    fn only_what_both_homes_want_is_used() {
        let used = |sends, via: &str| {
            let mut state = closed_home(None, sends);
            let passage = Passage { ports: [443, 8080].into(), sends_a_day: 5 };
            state.gateway_offer = Some(GatewayOffer { via: via.parse().unwrap(), passage, generation: 1 });
            state.gateway().map(|used| (used.ports, used.sends)).unwrap()
        };
        assert_eq!(used(None, "porte"), ([443].into(), true));
        assert_eq!(used(Some(false), "porte"), ([443].into(), false));
        assert_eq!(used(None, "former"), ([].into(), false));
        assert_eq!(used(Some(true), "former"), ([].into(), true), "mail must not leave directly");
    }

    #[test]
    fn a_mail_host_without_acme_is_watched_once_it_leads_to_the_gateway() {
        let mut state = closed_home(None, None);
        state.declared.as_mut().unwrap().spec.services = [(mail(), mail_on(box_volume()))].into();
        assert_eq!(state.hosts_without_acme(), []);
        let passage = Passage { ports: [SMTP_PORT].into(), sends_a_day: 0 };
        state.gateway_offer = Some(GatewayOffer { via: porte(), passage, generation: 1 });
        assert_eq!(state.hosts_without_acme(), [(&mail(), &"mail.example.org".to_owned())]);
    }

    #[test]
    fn a_removed_friend_is_no_gateway_and_its_offer_is_forgotten() {
        let mut state = closed_home(None, Some(true));
        let offer = GatewayOffer { via: porte(), passage: Passage::default(), generation: 1 };
        done(&mut state, Command::RecordGatewayOffer { offer: offer.clone() });
        assert_eq!(state.gateway_offer, Some(offer));
        done(&mut state, Command::RemoveFriend { home: porte(), delete_data: false });
        assert_eq!((state.gateway(), &state.gateway_offer), (None, &None));
        assert!(state.mail_gateway().unwrap().sends, "mail must wait, and not leave directly");
    }
}
