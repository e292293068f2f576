//! A home behind a carrier's NAT with one service, and its gateway on a VPS.

use anyhow::{Context, Result};
use std::net::SocketAddr;
use thermidor_lab::home::Home;
use thermidor_lab::images::Image;
use thermidor_lab::internet::{Internet, Line, LineKind};
use thermidor_lab::{Lab, Options, Radiator};

/// The service's port: in its container, at home, and at the gateway.
const PORT: u16 = 2525;
const IMAGE: &str = "thermidor/transfers:1";
const DOCKERFILE: &str =
    "FROM debian:trixie-slim\nRUN perl -e 'print pack(\"H*\", \"@PROGRAM@\")' > /service.pl\n";

pub struct GatewayHomes {
    maison: Home,
    porte: Home,
    pub closed_line: Line,
    public_line: Line,
    pub internet: Internet,
}

impl GatewayHomes {
    pub fn form() -> Result<Self> {
        let image = Image::with_program(IMAGE, DOCKERFILE, include_str!("service.pl"));
        let options = Options { routed: true, ..thermidor_tests::options(&[image])? };
        let name = |part: &str| format!("bench-{part}-{}", std::process::id());
        let internet = Internet::new(&name("internet"), &options)?;

        let home = |home: &str, radiator: &str, kind| -> Result<(Home, Line)> {
            let lab = Lab::new(&name(home), &[radiator], options.clone())?;
            let line = internet.attach(&lab, kind)?;
            lab.engines_ready()?;
            Ok((Home::new(lab, radiator), line))
        };
        let (mut porte, public_line) = home("porte", "vps", LineKind::Public)?;
        let (mut maison, closed_line) = home("maison", "salon", LineKind::Carrier)?;

        let public = public_line.address().to_string();
        let gateway = format!(
            "home: porte\nradiators: {{ vps: {{ heats: room, power: 10 }} }}\nvolumes: {{ vault: {{ size: 128m }} }}\n\
             services:\n  vault:\n    recipe: vault\n    volumes: [ \"vault:/srv/vault\" ]\n    \
             settings: {{ addresses: [ {public} ], lend: 32m, passes: {{ maison: [ {PORT} ] }} }}\n"
        );
        porte.create_and_apply("porte", "vps", &gateway, "vault")?;

        let closed = format!(
            "home: maison\nradiators: {{ salon: {{ heats: room, power: 250 }} }}\nservices:\n  transfers:\n    \
             image: {IMAGE}\n    command: [ perl, /service.pl, \"{PORT}\" ]\n    ports: [ \"{PORT}:{PORT}\" ]\n"
        );
        maison.create_and_apply("maison", "salon", &closed, "transfers")?;

        // The homes become friends, and the closed one names the other as its gateway.
        maison.run_here(&["friend", "accept", &porte.friends_code("vps")?, &public, "--yes"])?;
        porte.run_here(&["friend", "confirm", "maison", "--yes"])?;
        maison.apply(&format!("{closed}gateway: {{ via: porte, ports: [ {PORT} ] }}\n"))?;
        Ok(Self { maison, porte, closed_line, public_line, internet })
    }

    pub fn salon(&self) -> &Radiator {
        &self.maison.lab.radiators()[0]
    }

    pub fn vps(&self) -> &Radiator {
        &self.porte.lab.radiators()[0]
    }

    /// A port at the VPS's public address.
    pub fn public(&self, port: u16) -> SocketAddr {
        (self.public_line.address(), port).into()
    }

    /// Where the internet reaches the service through the gateway.
    pub fn entrance(&self) -> SocketAddr {
        self.public(PORT)
    }

    /// Where its radiator reaches the service's container, without the ingress.
    pub fn container(&self) -> Result<SocketAddr> {
        let format = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
        let ip = self.salon().run("docker", &["inspect", "-f", format, "thermidor.maison.transfers"])?;
        Ok(SocketAddr::new(ip.trim().parse().context("the container's address")?, PORT))
    }
}
