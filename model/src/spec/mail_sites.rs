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

#[derive(Debug, Clone)]
pub struct MailSite<'a> {
    pub service: &'a ServiceName,
    pub settings: &'a MailSpec,
    pub name: String,
    pub role: MailSiteRole,
}

impl HomeSpec {
    /// A host name with calendars or webmail is also among [`HomeSpec::sites`], for its inner port. One that needs only a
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

pub fn has_content(settings: &MailSpec) -> bool {
    settings.features.pages || settings.features.calendars || settings.features.webmail
}
