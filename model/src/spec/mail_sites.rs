//! The names that the web server answers for mail: for its certificate, its pages and its calendars.

use super::diagnostics::{Findings, Place};
use super::web_sites::SiteDraft;
use super::yaml_tree::Node;
use super::{HomeSpec, MailSpec, RecipeSpec, WebSite};
use crate::name::ServiceName;
use std::collections::BTreeSet;

/// Where the mail container serves calendars and contacts.
const CALENDAR_PORT: u16 = 5232;

/// Files and a secret are named after a site.
const NAME_MAX: usize = 180;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MailSiteRole {
    /// The mail server's own name.
    Host,
    Autoconfig,
    Autodiscover,
    /// MTA-STS.
    Policy,
}

#[derive(Debug, Clone)]
pub struct MailSite<'a> {
    pub service: &'a ServiceName,
    pub settings: &'a MailSpec,
    pub name: String,
    pub role: MailSiteRole,
}

impl HomeSpec {
    /// A host name with calendars is also among [`HomeSpec::sites`], for its inner port. One that needs only a
    /// certificate may be there as another service's site.
    pub fn mail_sites(&self) -> Vec<MailSite<'_>> {
        let mut all = Vec::new();
        for (service, spec) in &self.services {
            let Some(RecipeSpec::Mail(settings)) = &spec.recipe else { continue };
            let mut add = |name, role| all.push(MailSite { service, settings, name, role });
            if settings.features.acme || has_content(settings) {
                add(settings.hostname.clone(), MailSiteRole::Host);
            }
            for domain in settings.all_domains().filter(|_| settings.features.pages) {
                add(format!("autoconfig.{domain}"), MailSiteRole::Autoconfig);
                add(format!("autodiscover.{domain}"), MailSiteRole::Autodiscover);
                add(format!("mta-sts.{domain}"), MailSiteRole::Policy);
            }
        }
        all
    }

    /// Each name that the web server answers, once, with its service.
    pub fn web_names(&self) -> Vec<(&ServiceName, String)> {
        let of_mail = self.mail_sites().into_iter().map(|site| (site.service, site.name));
        let all = self.sites().map(|(service, site)| (service, site.name.clone())).chain(of_mail);
        let mut seen = BTreeSet::new();
        all.filter(|(_, name)| seen.insert(name.clone())).collect()
    }
}

impl MailSpec {
    /// The account that a login means: itself, or the part before the `@` of an address in one of the domains.
    pub fn account_in<'a>(&self, login: &'a str) -> Option<&'a str> {
        match login.split_once('@') {
            Some((account, domain)) => self.all_domains().any(|own| own == domain).then_some(account),
            None => Some(login),
        }
    }
}

fn has_content(settings: &MailSpec) -> bool {
    settings.features.pages || settings.features.calendars
}

fn place_of(root: &Node, service: &ServiceName) -> Place {
    root.key_at(&format!("services.{service}")).unwrap_or(root.place)
}

/// Checks mail's names against those of `web:`, and gives calendars their sites. Returns where the first name comes from.
pub(super) fn add(
    spec: &mut HomeSpec,
    drafts: &[SiteDraft],
    root: &Node,
    findings: &mut Findings,
) -> Option<Place> {
    let sites = spec.mail_sites();
    let first = place_of(root, sites.first()?.service);
    for (index, MailSite { service, settings, name, .. }) in sites.iter().enumerate() {
        let place = place_of(root, service);
        if name.len() > NAME_MAX {
            findings
                .error(place, format!("{name} is too long for the web server"))
                .help(format!("use a name of at most {NAME_MAX} characters"));
        } else if let Some(draft) = drafts.iter().find(|draft| draft.name == *name && has_content(settings)) {
            findings
                .error(draft.place, format!("{service} needs the name {name} for its pages or calendars"))
                .also(place, "declared here")
                .help(format!("give this site another name, such as webmail.{}", settings.domain));
        } else if let Some(other) = sites[..index].iter().find(|other| other.name == *name) {
            findings
                .error(place, format!("{service} needs the name {name}, which {} has", other.service))
                .help("a domain and a host name belong to one mail service");
        }
    }
    for (name, service) in &mut spec.services {
        let Some(RecipeSpec::Mail(settings)) = &service.recipe else { continue };
        if !settings.features.calendars {
            continue;
        }
        if service.ports.iter().any(|port| port.target == CALENDAR_PORT) {
            findings
                .error(place_of(root, name), format!("`services.{name}.ports` can't lead to {CALENDAR_PORT}"))
                .help(format!("leave it out: the calendars are at https://{}/dav/", settings.hostname));
        }
        let name = settings.hostname.clone();
        service.web.push(WebSite { name, part: None, port: CALENDAR_PORT, tls: false, inner_port: 0 });
    }
    Some(first)
}

/// Refuses `certificate: acme` for a name that the home signs.
pub(super) fn check_authority(spec: &HomeSpec, root: &Node, findings: &mut Findings) {
    let Some((_, _, web)) = spec.web_server() else { return };
    for MailSite { service, settings, name, role } in spec.mail_sites() {
        if role == MailSiteRole::Host && settings.features.acme && web.is_signed_at_home(&name) {
            findings
                .error(
                    place_of(root, service),
                    format!("`certificate: acme`: no ACME authority signs {name}"),
                )
                .help("give the service a public `hostname`, or leave `certificate` out");
        }
    }
}
