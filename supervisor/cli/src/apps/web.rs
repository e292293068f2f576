//! `thermidor web`: lists the sites, their certificates and the DNS entries to make.

use crate::arguments::{refused, runtime};
use crate::console::output::{Format, local_time, print, print_line};
use qrcode::QrCode;
use qrcode::render::unicode::Dense1x2;
use serde::Serialize;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use thermidor_api::status::VERSION;
use thermidor_api::{CommandError, client, request};
use thermidor_host::clock::unix_ms;
use thermidor_host::paths::Paths;
use thermidor_model::spec::{WEB_HTTP, WEB_HTTPS};
use thermidor_model::state::Role;
use thermidor_model::{ServiceName, State};
use thermidor_services::probe::web::{SiteCertificate, certificate, fault};
use thermidor_services::recipe::web_authority::WebRoot;

/// How long a TLS handshake with a site may take.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Default, Serialize)]
struct WebReport {
    version: u32,
    /// Where clients in the LAN reach the web server.
    address: Option<IpAddr>,
    http_port: Option<u16>,
    https_port: Option<u16>,
    sites: Vec<SiteReport>,
    root: Option<RootReport>,
    /// The friend that passes the web server's ports on.
    #[serde(skip_serializing_if = "Option::is_none")]
    gateway: Option<String>,
    #[serde(skip)]
    router_forwards: bool,
    /// The mail hosts whose certificates the home's root signs.
    #[serde(skip)]
    mail_hosts: Vec<String>,
}

#[derive(Debug, Serialize)]
struct SiteReport {
    name: String,
    service: ServiceName,
    signed_at_home: bool,
    #[serde(skip)]
    is_for_lan_only: bool,
    /// Whether the home writes the site's DNS record.
    #[serde(skip)]
    is_kept: bool,
    certificate: Option<SiteCertificate>,
    #[serde(rename = "trouble")]
    problem: Option<String>,
}

#[derive(Debug, Serialize)]
struct RootReport {
    name: String,
    fingerprint: String,
    pem: String,
}

pub fn main(paths: &Paths, format: Format) -> Result<(), CommandError> {
    let report = report(paths)?;
    if format != Format::Table {
        return print(&report, format);
    }
    print_line(&text(&report)?);
    Ok(())
}

fn report(paths: &Paths) -> Result<WebReport, CommandError> {
    let state: State = client::call(paths, request::State)?;
    let mut report = WebReport { version: VERSION, ..WebReport::default() };
    let Some(home) = state.spec() else { return Ok(report) };

    for (service, settings) in state.mail_services() {
        report
            .mail_hosts
            .extend(state.own_certificate_hosts(service, settings).into_iter().map(String::from));
    }
    report.mail_hosts.retain(|host| state.mail_certificates.get(host).is_some_and(|it| it.root_id.is_some()));

    let Some((_, server, settings)) = home.web_server() else {
        if !report.mail_hosts.is_empty() {
            report.root = root(paths)?;
        }
        return Ok(report);
    };

    let published =
        |target| server.ports.iter().find(|port| port.target == target).map(|port| port.published);
    let radiator = state.members.values().find(|member| member.role == Role::Radiator);
    report.address = home.address.map(|floating| floating.ip).or(radiator.map(|member| member.address.ip()));
    report.http_port = published(WEB_HTTP);
    report.https_port = published(WEB_HTTPS);
    report.router_forwards = home.router_forwards;
    if let Some(gateway) = &home.gateway
        && state.gateway_passes_web() == Some(true)
    {
        report.gateway = Some(gateway.via.to_string());
    }
    let Some(address) = report.address.zip(report.https_port).map(SocketAddr::from) else {
        return Ok(report);
    };

    let names = home.web_names();
    let kept = home.kept_sites();
    let handshakes = names.iter().map(|(_, name)| certificate(address, name, HANDSHAKE_TIMEOUT));
    let shown = runtime()?.block_on(futures::future::join_all(handshakes));
    for ((service, name), shown) in names.iter().zip(shown) {
        let problem = match &shown {
            Ok(shown) => fault(shown.as_ref(), unix_ms()),
            Err(e) => Some(format!("does not answer ({e})")),
        };
        report.sites.push(SiteReport {
            name: name.clone(),
            service: (*service).clone(),
            signed_at_home: settings.is_signed_at_home(name),
            is_for_lan_only: settings.is_for_lan_only(name),
            is_kept: kept.iter().any(|site| site.name == *name),
            certificate: shown.ok().flatten(),
            problem,
        });
    }

    // The root is requested last, because it may be made while the sites are tried.
    report.root = root(paths)?;
    Ok(report)
}

fn root(paths: &Paths) -> Result<Option<RootReport>, CommandError> {
    let pem: Option<String> = client::call(paths, request::WebAuthority)?;
    let root = pem.as_deref().map(WebRoot::read).transpose().map_err(refused)?;
    Ok(root.map(|root| RootReport { name: root.name, fingerprint: root.fingerprint, pem: root.pem }))
}

fn text(report: &WebReport) -> Result<String, CommandError> {
    let mut lines = site_lines(report);
    lines.extend(root_lines(report)?);
    Ok(lines.join("\n"))
}

fn site_lines(report: &WebReport) -> Vec<String> {
    let (Some(ip), Some(https), false) = (report.address, report.https_port, report.sites.is_empty()) else {
        return vec!["The home has no sites. Write `web: NAME` at a service or an app in home.yaml.".into()];
    };

    let port = if https == WEB_HTTPS { String::new() } else { format!(":{https}") };
    let mut lines = Vec::new();
    for site in &report.sites {
        let state = match (&site.problem, &site.certificate) {
            (None, Some(shown)) => {
                format!("certificate of {} until {}", shown.issuer, local_time(shown.ends_ms))
            }
            (trouble, _) => {
                format!("it {}; see `thermidor status`", trouble.as_deref().unwrap_or("has none"))
            }
        };
        lines.push(format!("https://{}{port} ({}): {state}", site.name, site.service));
    }

    let (own, public): (Vec<_>, Vec<_>) = report.sites.iter().partition(|site| site.signed_at_home);
    let kind = if ip.is_ipv4() { "A" } else { "AAAA" };
    if !public.is_empty() {
        lines.push("\nIn the public DNS:".into());
    }
    for site in &public {
        let record = match &report.gateway {
            _ if site.is_for_lan_only => format!("{kind}  the home's address in the LAN"),
            Some(gateway) => format!("A  the address of the gateway {gateway}"),
            None => format!("{kind}  your public address"),
        };
        let kept = if site.is_kept { " (the home writes it)" } else { "" };
        lines.push(format!("  {}  {record}{kept}", site.name));
    }

    if report.gateway.is_none() && public.iter().any(|site| !site.is_for_lan_only) {
        lines.push(if report.router_forwards {
            "The home asks the router for these forwards; `thermidor status` names any that it refuses:"
                .into()
        } else {
            "In the router, forward:".into()
        });
        lines.extend(report.http_port.map(|http| format!("  80/tcp to {}", SocketAddr::new(ip, http))));
        lines.push(format!("  443/tcp and 443/udp to {}", SocketAddr::new(ip, https)));
    }

    // The radiators answer for NAME.local themselves, but many devices do not ask them for longer names.
    let needs_record = |name: &str| name.strip_suffix(".local").is_none_or(|rest| rest.contains('.'));
    let unknown = Vec::from_iter(own.iter().filter(|site| needs_record(&site.name)));
    if !unknown.is_empty() {
        lines.push("\nIn the DNS of the LAN, usually the router's:".into());
        lines.extend(unknown.iter().map(|site| format!("  {}  {kind}  {ip}", site.name)));
    }
    lines
}

/// Explains how devices get the home's root certificate, if it signs anything for them.
fn root_lines(report: &WebReport) -> Result<Vec<String>, CommandError> {
    let mut signed = Vec::from_iter(report.mail_hosts.iter().map(|host| format!("mail at {host}")));
    if report.sites.iter().any(|site| site.signed_at_home) {
        signed.insert(0, "these names".into());
    }
    let Some(root) = &report.root else { return Ok(Vec::new()) };
    if signed.is_empty() {
        return Ok(Vec::new());
    }

    let mut lines = vec![
        format!("\nDevices trust {} once they have the certificate \"{}\".", signed.join(" and "), root.name),
        format!("SHA-256: {}", root.fingerprint),
    ];
    match report.address.zip(report.http_port) {
        Some(address) => {
            let page = format!("http://{}/", SocketAddr::from(address)).replace(":80/", "/");
            lines.extend([format!("Install it from {page}"), qr_code(&page)?]);
        }
        None => lines.push(root.pem.trim_end().to_owned()),
    }
    Ok(lines)
}

/// Renders a QR code for a terminal with light text on a dark background.
pub(crate) fn qr_code(text: &str) -> Result<String, CommandError> {
    let code = QrCode::new(text).map_err(refused)?;
    Ok(code.render::<Dense1x2>().dark_color(Dense1x2::Light).light_color(Dense1x2::Dark).build())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_name_is_listed_with_what_it_needs() {
        let site = |name: &str, signed_at_home| SiteReport {
            name: name.into(),
            service: ServiceName::new("notes").unwrap(),
            signed_at_home,
            is_for_lan_only: signed_at_home,
            is_kept: false,
            certificate: None,
            problem: fault(None, 0),
        };
        let report = WebReport {
            version: VERSION,
            address: Some([192, 168, 1, 50].into()),
            http_port: Some(80),
            https_port: Some(443),
            gateway: None,
            router_forwards: false,
            mail_hosts: Vec::new(),
            sites: vec![site("notes.example.org", false), site("notes.lan", true), site("notes.local", true)],
            root: Some(RootReport {
                name: "Thermidor maison".into(),
                fingerprint: "AB CD".into(),
                pem: "".into(),
            }),
        };
        let shown = text(&report).unwrap();
        let (words, code) = shown.split_once("http://192.168.1.50/\n").unwrap();
        assert_eq!(
            words,
            "https://notes.example.org (notes): it has no certificate; see `thermidor status`
https://notes.lan (notes): it has no certificate; see `thermidor status`
https://notes.local (notes): it has no certificate; see `thermidor status`

In the public DNS:
  notes.example.org  A  your public address
In the router, forward:
  80/tcp to 192.168.1.50:80
  443/tcp and 443/udp to 192.168.1.50:443

In the DNS of the LAN, usually the router's:
  notes.lan  A  192.168.1.50

Devices trust these names once they have the certificate \"Thermidor maison\".
SHA-256: AB CD
Install it from "
        );
        assert_eq!(code, qr_code("http://192.168.1.50/").unwrap());

        let closed = SiteReport { is_for_lan_only: true, is_kept: true, ..site("vault.example.org", false) };
        let address = report.address;
        let https_port = report.https_port;
        let shown =
            text(&WebReport { address, https_port, sites: vec![closed], ..WebReport::default() }).unwrap();
        assert!(
            shown.ends_with("vault.example.org  A  the home's address in the LAN (the home writes it)"),
            "{shown}"
        );

        let asking = text(&WebReport { router_forwards: true, ..report }).unwrap();
        assert!(asking.contains("asks the router for these forwards") && !asking.contains("In the router"));
        assert!(text(&WebReport::default()).unwrap().starts_with("The home has no sites"));
    }

    #[test]
    fn a_home_with_mail_and_no_sites_prints_its_root() {
        let root =
            RootReport { name: "Thermidor maison".into(), fingerprint: "AB".into(), pem: "PEM\n".into() };
        let mail_hosts = vec!["mail.example.org".into()];
        let shown = text(&WebReport { root: Some(root), mail_hosts, ..WebReport::default() }).unwrap();
        let end = "trust mail at mail.example.org once they have the certificate \"Thermidor maison\".\nSHA-256: AB\nPEM";
        assert!(shown.ends_with(end), "{shown}");
    }
}
