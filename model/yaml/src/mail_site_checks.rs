//! Checks the names that the web server answers for mail, and gives calendars and webmail their sites.

use crate::diagnostics::{Findings, Place};
use crate::web_sites::SiteDraft;
use crate::yaml_tree::Node;
use thermidor_model::ServiceName;
use thermidor_model::spec::mail_sites::{WEBMAIL_PATH, WEBMAIL_PORT, has_content};
use thermidor_model::spec::{HomeSpec, MailSite, MailSiteRole, RecipeSpec, WebSite};

/// Where the mail container serves calendars and contacts.
const CALENDAR_PORT: u16 = 5232;

/// The longest name of a site. It is limited because files and a secret are named after a site.
const NAME_MAX: usize = 180;

fn place_of(root: &Node, service: &ServiceName) -> Place {
    root.key_at(&format!("services.{service}")).unwrap_or(root.place)
}

/// Checks mail's names against those of `web:`, and gives calendars and webmail their sites. Returns the position of
/// the service that has the first name.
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
                .error(
                    draft.place,
                    format!("{service} needs the name {name} for its pages, calendars or webmail"),
                )
                .also(place, "declared here")
                .help(format!("give this site another name, such as webmail.{}", settings.domain));
        } else if let Some(other) = sites[..index].iter().find(|other| other.name == *name) {
            findings
                .error(place, format!("{service} needs the name {name}, which {} has", other.service))
                .help("a domain and a host name belong to one mail service");
        }
    }

    add_sites(spec, root, findings);
    Some(first)
}

/// Gives calendars and webmail their sites, and refuses to publish their ports directly.
fn add_sites(spec: &mut HomeSpec, root: &Node, findings: &mut Findings) {
    for (name, service) in &mut spec.services {
        let Some(RecipeSpec::Mail(settings)) = &service.recipe else { continue };
        let host = &settings.hostname;
        let calendars = (CALENDAR_PORT, "", format!("the calendars are at https://{host}/dav/"));
        let webmail = (WEBMAIL_PORT, WEBMAIL_PATH, format!("webmail is at https://{host}{WEBMAIL_PATH}/"));
        let wanted =
            [settings.features.calendars.then_some(calendars), settings.features.webmail.then_some(webmail)];

        for (port, path, whereabouts) in wanted.into_iter().flatten() {
            // On a published port, clients could name any address as theirs.
            if service.ports.iter().any(|published| published.target == port) {
                findings
                    .error(place_of(root, name), format!("`services.{name}.ports` can't lead to {port}"))
                    .help(format!("leave it out: {whereabouts}"));
            }
            service.web.push(WebSite { name: host.clone(), path: path.into(), port, ..WebSite::default() });
        }
    }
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
