//! The names that the web server answers for mail: for its certificate, pages, calendars and webmail.

use super::{HomeSpec, MailSpec, RecipeSpec};
use crate::name::ServiceName;
use std::collections::BTreeSet;

/// Where the mail container serves webmail.
pub const WEBMAIL_PORT: u16 = 5280;
pub const WEBMAIL_PATH: &str = "/webmail";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MailSiteRole {
    /// The mail server's own name.
    Host,
    Autoconfig,
    Autodiscover,
    /// MTA-STS.
    Policy,
}

/// A name that the web server answers for a mail service.
#[derive(Debug, Clone)]
pub struct MailSite<'a> {
    pub service: &'a ServiceName,
    pub settings: &'a MailSpec,
    pub name: String,
    pub role: MailSiteRole,
}

impl HomeSpec {
    /// Returns the sites of all mail services. A host name with calendars or webmail is also among [`HomeSpec::sites`],
    /// for its inner port. A host name that needs only a certificate may be there as another service's site.
    pub fn mail_sites(&self) -> Vec<MailSite<'_>> {
        let mut sites = Vec::new();
        for (service, spec) in &self.services {
            let Some(RecipeSpec::Mail(settings)) = &spec.recipe else { continue };
            let mut add = |name, role| sites.push(MailSite { service, settings, name, role });

            if settings.features.acme || has_content(settings) {
                add(settings.hostname.clone(), MailSiteRole::Host);
            }
            if settings.features.pages {
                for domain in settings.all_domains() {
                    add(format!("autoconfig.{domain}"), MailSiteRole::Autoconfig);
                    add(format!("autodiscover.{domain}"), MailSiteRole::Autodiscover);
                    add(format!("mta-sts.{domain}"), MailSiteRole::Policy);
                }
            }
        }
        sites
    }

    /// Each name that the web server answers, once, with its service.
    pub fn web_names(&self) -> Vec<(&ServiceName, String)> {
        let mail_names = self.mail_sites().into_iter().map(|site| (site.service, site.name));
        let all = self.sites().map(|(service, site)| (service, site.name.clone())).chain(mail_names);
        let mut seen = BTreeSet::new();
        all.filter(|(_, name)| seen.insert(name.clone())).collect()
    }
}

impl MailSpec {
    /// Returns the account that a login means: the login itself, or the part before the `@` of an address in one of the
    /// domains.
    pub fn account_in<'a>(&self, login: &'a str) -> Option<&'a str> {
        match login.split_once('@') {
            Some((account, domain)) => self.all_domains().any(|own| own == domain).then_some(account),
            None => Some(login),
        }
    }
}

/// Whether mail has anything to serve on the web: pages, calendars or webmail.
pub fn has_content(settings: &MailSpec) -> bool {
    settings.features.pages || settings.features.calendars || settings.features.webmail
}
