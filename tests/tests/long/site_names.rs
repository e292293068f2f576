//! Sites in the household's own domain, in a home without mail. Knot is the DNS provider, and Pebble the authority.
//! Its certificates last two minutes.

use super::remedies::household::verdict;
use crate::homes::web::PAGE;
use anyhow::{Context, Result, ensure};
use thermidor_api::verdict::Verdict;
use thermidor_api::{client, request};
use thermidor_lab::command::output;
use thermidor_model::{ProblemCode, State};
use thermidor_tests::homes::apps::{eventually, radiator_of};
use thermidor_tests::homes::provider::{DNS_KEY, FILES, ProviderHome};
use thermidor_tests::homes::three_radiators::RADIATORS;
use thermidor_tests::programs::pinned_program;

const VAULT: &str = "vault.example.org";
const PUBLIC_ADDRESS: &str = "203.0.113.10";
const FOREIGN_ADDRESS: &str = "203.0.113.20";
const PEBBLE_ROOT: &str = "/run/internet/pebble-root.crt";

/// Left to itself, Pebble waits, refuses nonces and skips challenges at random.
const START_PEBBLE: &str = "cd /run/internet
    PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0 PEBBLE_AUTHZREUSE=0 \
    \"$1\" -config \"$2\" -dnsserver 203.0.113.53:53 >pebble.log 2>&1 </dev/null &";

struct DomainHome(ProviderHome);

impl DomainHome {
    fn form() -> Result<Self> {
        let domain = Self(ProviderHome::form_patient("site-names")?);
        let mut start = domain.0.home.lab.client("sh");
        start
            .args(["-c", START_PEBBLE, "sh"])
            .arg(pinned_program("pebble")?)
            .arg(format!("{FILES}/pebble.json"));
        output(&mut start)?;

        let root = "https://acme.example.com:15000/roots/0";
        eventually("Pebble's root", || {
            domain.curl(&["--cacert", "/run/internet/root.crt", "-o", PEBBLE_ROOT, root])
        })?;
        Ok(domain)
    }

    /// Each site is its name and whether it answers the internet.
    fn declare(&self, sites: &[(&str, bool)]) -> Result<()> {
        let site =
            |(name, internet): &(&str, bool)| format!("{{ name: {name}, port: 8000, internet: {internet} }}");
        let sites = format!("[ {} ]", Vec::from_iter(sites.iter().map(site)).join(", "));
        let page = PAGE.replace("{ name: page.lan, port: 8000 }", &sites);
        let radiators = RADIATORS.map(|name| format!("  {name}: {{ heats: room, power: 250 }}\n")).concat();
        self.0.home.apply(&format!(
            "home: maison\naddress: {}/24\nradiators:\n{radiators}services:\n{page}  web:\n    recipe: web\n    \
             settings:\n      acme: https://acme.example.com:14000/dir\n      acme_root: root.crt\n      \
             email: marie@example.org\n      \
             dns: {{ provider: rfc2136, server: ns.example.com, key_name: home, key: secret:web/dns }}\n",
            self.0.home.lab.floating()
        ))
    }

    fn curl(&self, args: &[&str]) -> Result<String> {
        Ok(output(
            self.0.home.lab.client("curl").args(["-sS", "--noproxy", "*", "--max-time", "20"]).args(args),
        )?)
    }

    /// The status and the certificate that a phone gets, which knows only the DNS and the authority's root.
    fn visit(&self, more: &[&str]) -> Result<(String, String)> {
        let url = format!("https://{VAULT}/");
        let args = ["--cacert", PEBBLE_ROOT, "-o", "/dev/null", "-w", "%{http_code} %{certs}", &url];
        let shown = self.curl(&[&args[..], more].concat())?;
        let (status, certificates) = shown.split_once(' ').context("the status")?;
        Ok((status.to_owned(), certificates.to_owned()))
    }

    fn await_certificate_after(&self, old: &str) -> Result<String> {
        eventually("the site with a new certificate", || {
            let (status, certificate) = self.visit(&[])?;
            ensure!(status == "200" && certificate != old, "it answers {status}");
            Ok(certificate)
        })
    }

    fn await_record(&self, name: &str, kind: &str, value: &str) -> Result<()> {
        eventually(&format!("{name} {kind} to be `{value}`"), || {
            let record = output(self.0.home.lab.client("kdig").args(["+short", name, kind]))?;
            ensure!(record.trim() == value, "it is `{record}`");
            Ok(())
        })
    }

    fn add_record(&self, label: &str, address: &str) -> Result<()> {
        for (verb, rest) in
            [("zone-begin", &[][..]), ("zone-set", &[label, "1", "A", address][..]), ("zone-commit", &[][..])]
        {
            let mut knotc = self.0.home.lab.client("knotc");
            output(knotc.args(["-s", "/run/internet/knot.sock", verb, "example.org"]).args(rest))?;
        }
        Ok(())
    }

    /// Waits until `status` has a problem with this code and this text, or has none.
    fn await_problem(&self, code: ProblemCode, text: &str, is_there: bool) -> Result<()> {
        let has_it = |verdict: &Verdict| {
            verdict.problems.iter().any(|it| it.code == code && it.to_string().contains(text))
        };
        let what = format!("the problem {code} to be there: {is_there}");
        verdict(&self.0.home, &what, |it| has_it(it) == is_there).map(drop)
    }

    fn state(&self) -> Result<State> {
        Ok(client::call(&self.0.home.lab.radiator(RADIATORS[0])?.paths()?, request::State)?)
    }

    fn story(&self) -> Result<()> {
        let home = &self.0.home;
        let floating = home.lab.floating().to_string();
        self.add_record("taken", FOREIGN_ADDRESS)?;
        self.add_record("by-hand", PUBLIC_ADDRESS)?;

        // A wrong key is a problem, and its remedy ends it.
        home.set_secret("web/dns", "d3Jvbmc=")?;
        let public = ["www.example.org", "taken.example.org", "by-hand.example.org"].map(|name| (name, true));
        self.declare(&[&[(VAULT, false)][..], &public[..]].concat())?;
        self.await_problem(ProblemCode::SiteCertificate, "refuses the login", true)?;
        home.set_secret("web/dns", DNS_KEY)?;
        self.await_certificate_after("")?;
        self.await_problem(ProblemCode::SiteCertificate, VAULT, false)?;

        self.await_record(VAULT, "A", &floating)?;
        self.await_record("www.example.org", "A", PUBLIC_ADDRESS)?;
        self.await_record(&format!("_acme-challenge.{VAULT}"), "TXT", "")?;
        self.await_problem(ProblemCode::SiteElsewhere, "taken.example.org", true)?;
        self.await_record("taken.example.org", "A", FOREIGN_ADDRESS)?;
        let (status, _) = self.visit(&["--connect-to", &format!("::{PUBLIC_ADDRESS}:")])?;
        ensure!(status == "403", "the internet gets {status}");

        // The next radiator has the certificate, and renews it.
        eventually("a move away from where commands are run", || {
            if radiator_of(home, "web")?.name() != RADIATORS[1] {
                home.run_here(&["move", "web", RADIATORS[1]])?;
            }
            Ok(())
        })?;
        home.wait(120, "web to be ready for a failover", |s| {
            s.runs_on("web") == Some(RADIATORS[1]) && RADIATORS.iter().all(|name| s.in_sync(name))
        })?;

        let active = radiator_of(home, "web")?;
        active.power_off()?;
        home.wait(120, "a failover", |s| s.runs_on("web").is_some_and(|on| on != active.name()))?;
        let after_failover = self.await_certificate_after("")?;
        self.await_certificate_after(&after_failover)?;

        let web = radiator_of(home, "web")?;
        let keys =
            web.run("docker", &["exec", "thermidor.maison.web", "find", "/srv/web", "-name", "*vault*"])?;
        ensure!(keys.trim().is_empty(), "the volume has {keys}");

        // What the home has made goes with its site, and a record beside a wildcard is the home's to make.
        self.add_record("*.lan", FOREIGN_ADDRESS)?;
        self.declare(&[("notes.lan.example.org", false)])?;
        self.await_record("notes.lan.example.org", "A", &floating)?;
        eventually("the home to forget the former sites", || {
            let state = self.state()?;
            ensure!(state.site_records.keys().eq(["notes.lan.example.org"]), "{:?}", state.site_records);
            Ok(())
        })?;

        for (label, address) in [
            ("vault", ""),
            ("www", ""),
            ("taken", FOREIGN_ADDRESS),
            ("by-hand", PUBLIC_ADDRESS),
            ("other.lan", FOREIGN_ADDRESS),
        ] {
            self.await_record(&format!("{label}.example.org"), "A", address)?;
        }
        self.await_problem(ProblemCode::SiteElsewhere, "taken.example.org", false)
    }
}

#[test]
fn a_site_for_the_lan_has_a_public_certificate_and_the_home_keeps_only_its_own_records() -> Result<()> {
    let home = DomainHome::form()?;
    home.story().inspect_err(|_| home.0.print_logs())
}
