//! Every port at which the ingress takes clients for a service or an app.

use thermidor_model::spec::{PartName, RecipeSpec, ServiceSpec, WEB_HTTPS};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PortKind {
    Tcp,
    Udp,
    /// TCP, for the home's web server only.
    Inner,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Publication<'a> {
    pub kind: PortKind,
    pub published: u16,
    pub target: u16,
    /// The part that has the network in which `target` is; `None` for a service.
    pub part: Option<&'a PartName>,
}

pub fn publications(spec: &ServiceSpec) -> Vec<Publication<'_>> {
    let mut all = Vec::new();
    if let Some(app) = &spec.app {
        all.extend(app.ports().map(|(part, port)| Publication {
            kind: if port.udp { PortKind::Udp } else { PortKind::Tcp },
            published: port.published,
            target: port.target,
            part: Some(app.network_owner(part)),
        }));
    } else {
        for port in super::ports(spec) {
            let publication =
                |kind| Publication { kind, published: port.published, target: port.target, part: None };
            all.push(publication(PortKind::Tcp));
            if is_web_server(spec) && port.target == WEB_HTTPS {
                all.push(publication(PortKind::Udp));
            }
        }
    }

    all.extend(spec.web.iter().map(|site| Publication {
        kind: PortKind::Inner,
        published: site.inner_port,
        target: super::yacy::target(spec, site.port),
        part: spec.app.as_ref().zip(site.part.as_ref()).map(|(app, part)| app.network_owner(part)),
    }));
    all
}

pub fn is_web_server(spec: &ServiceSpec) -> bool {
    matches!(spec.recipe, Some(RecipeSpec::Web(_)))
}

/// Whether a service's connections come from the clients' own addresses.
pub fn sees_clients(spec: &ServiceSpec) -> bool {
    // YaCy lets private addresses search without a limit.
    let is_yacy = spec.own_network && matches!(spec.recipe, Some(RecipeSpec::Yacy(_)));
    spec.app.is_some() || is_web_server(spec) || is_yacy
}
