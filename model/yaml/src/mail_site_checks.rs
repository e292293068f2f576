//! Checks the names that the web server answers for mail, and gives calendars their sites.

use crate::diagnostics::{Findings, Place};
use crate::web_sites::SiteDraft;
use crate::yaml_tree::Node;
use thermidor_model::ServiceName;
use thermidor_model::spec::mail_sites::has_content;
use thermidor_model::spec::{HomeSpec, MailSite, MailSiteRole, RecipeSpec, WebSite};

/// Where the mail container serves calendars and contacts.
const CALENDAR_PORT: u16 = 5232;

/// Files and a secret are named after a site.
const NAME_MAX: usize = 180;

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
        service.web.push(WebSite { name, port: CALENDAR_PORT, ..WebSite::default() });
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
