//! A container like the greeter, on a network of its own, that Docker alone starts and stops.

use anyhow::Result;
use std::time::Instant;
use thermidor_lab::Radiator;

const NAME: &str = "plain";
const CODE: &str =
    "$s=IO::Socket::INET->new(LocalPort=>7002,Listen=>128) or die; close $c while $c=$s->accept";

/// Returns the seconds that `docker start` and `docker stop` take. A first, untimed start fills the caches.
pub fn start_and_stop(radiator: &Radiator) -> Result<(f64, f64)> {
    let docker = |args: &[&str]| -> Result<f64> {
        let began = Instant::now();
        radiator.run("docker", args)?;
        Ok(began.elapsed().as_secs_f64())
    };

    docker(&["network", "create", NAME])?;
    let run = ["run", "--detach", "--name", NAME, "--network", NAME, "--stop-signal", "KILL"];
    docker(&[&run[..], &["thermidor/record:1", "perl", "-MIO::Socket::INET", "-e", CODE]].concat())?;

    let stop = docker(&["stop", NAME])?;
    let start = docker(&["start", NAME])?;

    docker(&["rm", "--force", NAME])?;
    docker(&["network", "rm", NAME])?;
    Ok((start, stop))
}
