//! The link to one address on the loopback of the lab's machine: its limit, and `dd` over it.

use super::load::wait_until;
use super::tool::tool;
use anyhow::{Context, Result, ensure};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

pub const GIGABIT_MB_PER_S: f64 = 125.0;
const PORT: u16 = 47_114;
const LISTEN_TIMEOUT: Duration = Duration::from_secs(10);

/// While this is kept, 1 Gbit/s reaches an address. Responses, and other addresses, have no limit.
pub struct GigabitLimit;

fn tc(line: &str) -> Result<String> {
    tool("tc", &line.split(' ').collect::<Vec<_>>())
}

impl GigabitLimit {
    pub fn to(ip: IpAddr) -> Result<Self> {
        tc("qdisc add dev lo root handle 1: htb")?;
        let limit = Self;
        tc("class add dev lo parent 1: classid 1:1 htb rate 1gbit burst 256k cburst 256k quantum 65536")?;
        tc(&format!("filter add dev lo parent 1: protocol ip u32 match ip dst {ip}/32 flowid 1:1"))?;
        Ok(limit)
    }

    /// How much was sent to the address so far, with the headers of the packets.
    pub fn sent_bytes(&self) -> Result<u64> {
        let counters = tc("-s class show dev lo classid 1:1")?;
        let mut words = counters.split_whitespace().skip_while(|word| *word != "Sent");
        Ok(words.nth(1).with_context(|| format!("tc counts no bytes: {counters}"))?.parse()?)
    }
}

impl Drop for GigabitLimit {
    fn drop(&mut self) {
        if let Err(e) = tc("qdisc del dev lo root") {
            eprintln!("left to the lab's end: {e:#}");
        }
    }
}

/// Waits until a program listens at that address.
pub fn wait_for_listener(address: SocketAddr) -> Result<()> {
    let address = address.to_string();
    let listens = wait_until(LISTEN_TIMEOUT, || {
        tool("ss", &["-Hltn", "src", &address]).is_ok_and(|text| !text.is_empty())
    });
    ensure!(listens, "nothing listens on {address}");
    Ok(())
}

/// Resets the connections to that address, so that what is under way is lost. Returns whether there was one.
pub fn cut_connections(ip: IpAddr) -> Result<bool> {
    let cut = tool("ss", &["-HKtn", "state", "established", "dst", &ip.to_string()])?;
    Ok(!cut.is_empty())
}

/// Copies a file with `dd` through `socat` to that address, over what `to` holds. Returns the time until it is fsynced.
pub fn time_dd(from: &Path, ip: IpAddr, to: &Path) -> Result<Duration> {
    let address = SocketAddr::new(ip, PORT);
    let receive = format!(
        r#"socat -u -b 1048576 TCP-LISTEN:{PORT},bind={ip},reuseaddr STDOUT |
           dd of="$0" bs=1M iflag=fullblock conv=notrunc,fsync status=none"#
    );
    let send = format!(r#"dd if="$0" bs=1M status=none | socat -u -b 1048576 STDIN TCP:{address}"#);

    // After an error the receiver ends with the lab.
    let mut receiver = Command::new("bash")
        .args(["-o", "pipefail", "-c", &receive])
        .arg(to)
        .spawn()
        .context("start bash")?;
    wait_for_listener(address)?;

    let began = Instant::now();
    tool("bash", &["-o", "pipefail", "-c", &send, &from.to_string_lossy()])?;
    let status = receiver.wait().context("wait for dd")?;
    ensure!(status.success(), "the receiving dd failed: {status}");
    Ok(began.elapsed())
}
