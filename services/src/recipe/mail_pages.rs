//! What the web server shows for mail: the files by which programs set themselves up, and a page for people. Each is a
//! file `KIND_NAME`, which `web/mail/routes.json` finds. Caddy fills the address into the page and into Apple's
//! profile.

use super::mail::PROXY_OFFSET;
use std::collections::BTreeMap;
use thermidor_model::ServiceName;
use thermidor_model::spec::mail_sites::WEBMAIL_PATH;
use thermidor_model::spec::{HomeSpec, MailSite, MailSiteRole, MailSpec, ServiceSpec, WEB_HTTPS};

/// The socket in the web server's folder at which the daemon takes the page's forms.
pub const FORM_SOCKET: &str = "pages.sock";

/// In a template, what stands between two of these lines is left out without calendars.
const CALENDARS_MARKER: &str = "@CALENDARS@\n";

/// Where programs reach a mail service.
pub struct ProgramSettings<'a> {
    mail: &'a MailSpec,
    imap: u16,
    smtp: u16,
    sieve: u16,
    https: u16,
}

impl<'a> ProgramSettings<'a> {
    /// Finds the ports of a mail service. A public name has the usual ports, which the router forwards. A name of the
    /// LAN has those that are published.
    pub fn of(home: &HomeSpec, service: &ServiceName, mail: &'a MailSpec) -> Self {
        let web = home.web_server();
        let is_in_lan = thermidor_model::spec::is_lan_name(&mail.hostname);
        let port = |spec: Option<&ServiceSpec>, usual: u16| {
            if !is_in_lan {
                return usual;
            }
            let mut ports = spec.into_iter().flat_map(|spec| &spec.ports);
            let declared = ports.find(|port| [usual, usual + PROXY_OFFSET].contains(&port.target));
            declared.map_or(usual, |port| port.published)
        };

        let own = home.services.get(service);
        let https = port(web.map(|(_, server, _)| server), WEB_HTTPS);
        Self { mail, imap: port(own, 993), smtp: port(own, 465), sieve: port(own, 4190), https }
    }

    /// The address of a path at the mail server's name.
    pub fn url(&self, path: &str) -> String {
        let port = if self.https == WEB_HTTPS { String::new() } else { format!(":{}", self.https) };
        format!("https://{}{port}{path}", self.mail.hostname)
    }

    /// What a person types into a program, each with its label.
    pub fn rows(&self) -> Vec<(&'static str, String)> {
        let labels = ["Incoming (IMAP)", "Outgoing (SMTP)", "Filters (Sieve)"];
        let servers = labels.into_iter().zip(self.servers());
        let servers = servers
            .map(|(label, (port, tls))| (label, format!("{}, port {port}, {tls}", self.mail.hostname)));
        let calendars = self.calendars_url().map(|url| ("Calendars, contacts", url));
        servers.chain(calendars).chain(self.webmail_url().map(|url| ("Webmail", url))).collect()
    }

    /// The port and the kind of TLS of IMAP, of SMTP, and of Sieve if it is on.
    pub fn servers(&self) -> Vec<(u16, &'static str)> {
        let sieve = self.mail.features.sieve.then_some((self.sieve, "STARTTLS"));
        [(self.imap, "SSL/TLS"), (self.smtp, "SSL/TLS")].into_iter().chain(sieve).collect()
    }

    pub fn calendars_url(&self) -> Option<String> {
        self.mail.features.calendars.then(|| self.url("/dav/"))
    }

    pub fn webmail_url(&self) -> Option<String> {
        self.mail.features.webmail.then(|| self.url(&format!("{WEBMAIL_PATH}/")))
    }

    /// Fills the settings into a template. Host names and domains need no escaping.
    fn fill(&self, template: &str, domain: &str) -> String {
        let parts = template.split(CALENDARS_MARKER).enumerate();
        let kept: String = parts
            .filter(|(index, _)| index % 2 == 0 || self.mail.features.calendars)
            .map(|(_, part)| part)
            .collect();

        kept.replace("@HOST@", &self.mail.hostname)
            .replace("@DOMAIN@", domain)
            .replace("@IMAP@", &self.imap.to_string())
            .replace("@SMTP@", &self.smtp.to_string())
            .replace("@HTTPS@", &self.https.to_string())
            .replace("@DAV@", &self.url("/dav/"))
    }

    /// The page that shows a person the settings for their programs.
    fn page(&self, domain: &str) -> String {
        let rows: String =
            self.rows().iter().map(|(label, value)| format!("<tr><th>{label}<td>{value}\n")).collect();
        let body = include_str!("../../web/mail/page.html").replace("@SETTINGS@", &rows);
        let link = self.webmail_url().map(|url| format!("<p><a href=\"{url}\">Open webmail</a>\n"));
        let body = [link.unwrap_or_default(), body].concat();
        framed(&format!("Mail at {domain}"), &body)
    }
}

pub fn escaped_html(text: &str) -> String {
    html_escape::encode_double_quoted_attribute(text).into_owned()
}

/// A whole page around a body in HTML.
pub fn framed(title: &str, body: &str) -> String {
    include_str!("../../web/mail/frame.html").replace("@TITLE@", &escaped_html(title)).replace("@BODY@", body)
}

/// Returns the files of one name. `policy` is the MTA-STS policy of its service.
pub(super) fn files(home: &HomeSpec, site: &MailSite<'_>, policy: &str) -> BTreeMap<String, String> {
    if !site.settings.features.pages {
        return BTreeMap::new();
    }

    let programs = ProgramSettings::of(home, site.service, site.settings);
    let domain = match (site.role, site.name.split_once('.')) {
        (MailSiteRole::Host, _) | (_, None) => site.settings.domain.as_str(),
        (_, Some((_, domain))) => domain,
    };

    let fill = |template: &str| programs.fill(template, domain);
    let autoconfig = ("autoconfig", fill(include_str!("../../web/mail/autoconfig.xml")));
    let autodiscover = ("autodiscover", fill(include_str!("../../web/mail/autodiscover.xml")));
    let kinds = match site.role {
        MailSiteRole::Autoconfig => vec![autoconfig],
        MailSiteRole::Autodiscover => vec![autodiscover],
        MailSiteRole::Policy => vec![("policy", policy.to_owned())],
        MailSiteRole::Host => {
            let page = ("page", programs.page(domain));
            // Outlook may be led here by a SRV record.
            vec![page, ("apple", fill(include_str!("../../web/mail/apple.xml"))), autoconfig, autodiscover]
        }
    };
    kinds.into_iter().map(|(kind, text)| (format!("{kind}_{}", site.name), text)).collect()
}
