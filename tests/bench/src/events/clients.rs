//! Events at the holder of the floating address, timed as its clients notice them.

use super::home::EventHome;
use anyhow::{Result, ensure};
use rustix::process::Signal;
use std::io::ErrorKind;
use std::time::{Duration, Instant};
use thermidor_lab::Radiator;
use thermidor_lab::client::line_protocol::Lines;
use thermidor_tests::homes::three_radiators::SERVICE;

/// How long the client has been connected before the power cut.
const CONNECTED_DURATION: Duration = Duration::from_secs(2);

/// Measures the time from the power cut until a client that only listens is reset.
pub fn idle_client_reset(home: &EventHome) -> Result<f64> {
    let holder = holder(home)?;
    let to = home.record.service_address().parse()?;
    let mut client = home.record.home.lab.as_client(|| Lines::greeted_listener(to))??;
    std::thread::sleep(CONNECTED_DURATION);

    let began = Instant::now();
    holder.power_off()?;
    let end = client.read_line();
    let seconds = began.elapsed().as_secs_f64();

    holder.power_on()?;
    holder.engine_ready()?;
    ensure!(end.as_ref().is_err_and(|e| e.kind() == ErrorKind::ConnectionReset), "it was not reset: {end:?}");
    Ok(seconds)
}

/// Measures the time from stopping the ingress with a signal until a client is greeted through the next ingress.
pub fn ingress_hangs(home: &EventHome) -> Result<f64> {
    let holder = holder(home)?;
    let began = Instant::now();
    ensure!(holder.unit("ingress", |ingress| ingress.signal(Signal::STOP))?, "the ingress did not run");
    home.seconds_until_greeted(began)
}

fn holder(home: &EventHome) -> Result<&Radiator> {
    home.wait("the address to follow the service", |s| s.address_holder() == s.runs_on(SERVICE))?;
    home.active()
}
