//! The home's root vouches for mail, and a failover does not change mail's certificate.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::process::Stdio;
use std::time::Duration;
use thermidor_lab::command::{output, until};
use thermidor_lab::home::Home;
use thermidor_lab::{Lab, home_images};
use thermidor_tests::homes::mail_clients::{MAIL_SERVICE, MAIL_VOLUME, set_password};

const RADIATORS: [&str; 3] = ["salon", "bureau", "cave"];
const HOST: &str = "mail.maison.example";

const TIMEOUT: Duration = Duration::from_secs(120);

/// Returns the root certificate as `thermidor web` gives it, once it differs from `old`.
fn root_after(home: &Home, old: &str) -> Result<String> {
    let root = until(TIMEOUT, "a root certificate", || {
        let report = home.run_here(&["web", "-o", "json"]).ok();
        let report: Option<Value> = report.and_then(|text| serde_json::from_str(&text).ok());
        let pem = report.and_then(|report| Some(report["root"]["pem"].as_str()?.to_owned()));
        Ok(pem.filter(|pem| pem != old))
    });
    Ok(root?)
}

/// The certificate that a client gets who trusts only this root. It is the same on each port, by name and by address.
fn verified_certificate(home: &Home, root_pem: &str) -> Result<String> {
    let root = home.lab.dir().join("root.pem");
    let floating = home.lab.floating().to_string();
    std::fs::write(&root, root_pem)?;
    let by_name = ["-servername", HOST, "-verify_hostname", HOST];
    let by_address = ["-noservername", "-verify_ip", &floating];

    let mut shown = Vec::new();
    for port in [993, 465, 587, 25] {
        let start: &[&str] = if matches!(port, 587 | 25) { &["-starttls", "smtp"] } else { &[] };
        for name in [&by_name[..], &by_address] {
            let mut client = home.lab.client("timeout");
            client.args(["20", "openssl", "s_client", "-connect", &format!("{floating}:{port}")]);
            client.args(["-verify_return_error", "-CAfile"]).arg(&root).args(start).args(name);
            let printed =
                output(client.stdin(Stdio::null())).with_context(|| format!("port {port}, {name:?}"))?;
            shown.push(printed.split("-----").nth(2).context("it shows no certificate")?.to_owned());
        }
    }

    shown.dedup();
    ensure!(shown.len() == 1, "there are several certificates: {shown:?}");
    Ok(shown.remove(0))
}

fn wait_for_certificate(home: &Home, root_pem: &str) -> Result<String> {
    let mut failure = String::new();
    let shown = until(TIMEOUT, "a certificate that the root vouches for", || {
        Ok(verified_certificate(home, root_pem).inspect_err(|error| failure = format!("{error:#}")).ok())
    });
    shown.context(failure)
}

#[test]
fn the_homes_root_vouches_for_one_certificate_on_every_radiator() -> Result<()> {
    let name = format!("mail-certificate-{}", std::process::id());
    let lab = Lab::new(&name, &RADIATORS, thermidor_tests::options(&home_images())?)?;
    let mut home = Home::new(lab, RADIATORS[0]);
    home.form()?;
    set_password(&home)?;

    let radiators = RADIATORS.map(|name| format!("  {name}: {{ heats: room, power: 250 }}\n")).concat();
    let floating = home.lab.floating();
    home.apply(&format!(
        "home: maison\naddress: {floating}/24\nradiators:\n{radiators}services:\n{MAIL_SERVICE}volumes:\n{MAIL_VOLUME}"
    ))?;
    let status = home.wait(180, "mail to have three copies and voters", |s| {
        s.runs_on("mail").is_some() && s.voters() == 3 && RADIATORS.iter().all(|name| s.in_sync(name))
    })?;

    let root = root_after(&home, "")?;
    let pinned = wait_for_certificate(&home, &root)?;

    let active = status.runs_on("mail").context("mail runs nowhere")?;
    home.switch_to(RADIATORS.iter().find(|name| **name != active).context("no other radiator")?);
    home.lab.radiator(active)?.power_off()?;
    home.wait(120, "a failover", |s| s.runs_on("mail").is_some_and(|now| now != active))?;
    ensure!(wait_for_certificate(&home, &root)? == pinned, "the failover has changed the certificate");

    // The manual advises this step after a theft.
    home.run_here(&["secret", "rm", "web/authority"])?;
    ensure!(wait_for_certificate(&home, &root_after(&home, &root)?)? != pinned);
    Ok(home.lab.ensure_no_panic()?)
}
