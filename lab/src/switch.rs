//! The switch between the lab's machines: a bridge in its own network namespace. Cables are cut here, so that a cut
//! affects all packets including ARP, and neither end notices it.

use super::cgroup::Cgroup;
use super::command::{LabError, output};
use super::namespaces::{Machine, OwnNamespaces};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::net::Ipv4Addr;
use std::process::Stdio;

/// The lab's network. It is the same in every lab, since labs are isolated from one another.
pub const NETWORK: [u8; 3] = [10, 77, 0];
/// Bits of the network's prefix.
pub const PREFIX: u8 = 24;

/// A port of the switch: the last byte of the connected machine's address.
pub type Port = u8;

/// A radiator's other address is that of the port this far above its own, where no machine is.
pub const OTHER_PORT: Port = 50;

/// The address of the machine at a port.
pub fn address(port: Port) -> Ipv4Addr {
    Ipv4Addr::new(NETWORK[0], NETWORK[1], NETWORK[2], port)
}

/// The packets that the switch drops.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Rules {
    /// Cut directions: from, to.
    cuts: BTreeSet<(Port, Port)>,
    /// Ports that are cut off from all others.
    isolated: BTreeSet<Port>,
    /// Percentage of the frames from a port that are dropped.
    lossy: BTreeMap<Port, u8>,
}

impl Rules {
    /// The rules as one nft transaction, which replaces the previous rules.
    fn script(&self) -> String {
        let mut lines = vec![
            "table bridge lab".to_owned(),
            "delete table bridge lab".to_owned(),
            "table bridge lab {".to_owned(),
            "chain forward {".to_owned(),
            "type filter hook forward priority 0; policy accept;".to_owned(),
        ];

        for port in &self.isolated {
            lines.push(format!("iifname \"p{port}\" drop"));
            lines.push(format!("oifname \"p{port}\" drop"));
        }
        for (from, to) in &self.cuts {
            lines.push(format!("iifname \"p{from}\" oifname \"p{to}\" drop"));
        }
        for (port, percent) in &self.lossy {
            // nft refuses a comparison that is always true.
            let chance =
                if *percent < 100 { format!("numgen random mod 100 < {percent} ") } else { String::new() };
            lines.push(format!("iifname \"p{port}\" {chance}drop"));
        }

        lines.extend(["}".to_owned(), "}".to_owned()]);
        lines.join("\n") + "\n"
    }
}

#[derive(Debug)]
pub struct Switch {
    hub: Mutex<Option<Machine>>,
    rules: Mutex<Rules>,
}

impl Switch {
    /// Starts a switch without machines.
    pub fn start(group: Cgroup) -> Result<Self, LabError> {
        let hub = Machine::start(group, OwnNamespaces::Network)?;
        hub.script(
            "ip link add br0 type bridge forward_delay 0 mcast_snooping 0\n\
             ip link set br0 up",
        )?;
        let switch = Self { hub: Mutex::new(Some(hub)), rules: Mutex::default() };
        switch.enforce(&Rules::default())?;
        Ok(switch)
    }

    /// Connects a machine: it gets `eth0` with the port's address. Its hardware address is always the same, as on a
    /// real computer.
    pub fn plug(&self, port: Port, machine: &Machine) -> Result<(), LabError> {
        let pid = machine.pid();
        self.on_hub(&format!(
            "ip link del p{port} 2>/dev/null || :\n\
             ip link add p{port} type veth peer name eth0 address 02:00:0a:4d:00:{port:02x} netns {pid}\n\
             ip link set p{port} master br0 up"
        ))?;
        machine.script(&format!("ip addr add {}/{PREFIX} dev eth0\nip link set eth0 up", address(port)))?;
        Ok(())
    }

    /// Takes a port's link down.
    pub fn unplug(&self, port: Port) -> Result<(), LabError> {
        self.on_hub(&format!("ip link set p{port} down"))
    }

    /// Takes the links of these ports up or down, all at once.
    pub fn set_links(&self, ports: &[Port], is_up: bool) -> Result<(), LabError> {
        let state = if is_up { "up" } else { "down" };
        let lines: Vec<String> = ports.iter().map(|port| format!("link set p{port} {state}")).collect();
        self.on_hub(&format!("echo '{}' | ip -batch -", lines.join("\n")))
    }

    /// Cuts one direction: nothing that `from` sends reaches `to`.
    pub fn cut(&self, from: Port, to: Port) -> Result<(), LabError> {
        self.change(|rules| {
            rules.cuts.insert((from, to));
        })
    }

    /// Cuts a port off from all others, in both directions; the link stays up.
    pub fn cut_all(&self, port: Port) -> Result<(), LabError> {
        self.change(|rules| {
            rules.isolated.insert(port);
        })
    }

    /// Drops this percentage of the frames that `from` sends.
    pub fn drop_percent(&self, from: Port, percent: u8) -> Result<(), LabError> {
        self.change(|rules| {
            rules.lossy.insert(from, percent.min(100));
            rules.lossy.retain(|_, percent| *percent > 0);
        })
    }

    pub fn heal(&self) -> Result<(), LabError> {
        self.change(|rules| *rules = Rules::default())
    }

    fn change(&self, edit: impl FnOnce(&mut Rules)) -> Result<(), LabError> {
        let mut rules = self.rules.lock();
        let mut next = rules.clone();
        edit(&mut next);
        self.enforce(&next)?;
        *rules = next;
        Ok(())
    }

    fn enforce(&self, rules: &Rules) -> Result<(), LabError> {
        let guard = self.hub.lock();
        let hub = guard.as_ref().ok_or_else(|| LabError::NoPower("the switch".into()))?;

        let mut command = hub.command("nft");
        command.args(["-f", "-"]).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
        let command_line = super::command::line(&command);
        let start_error = |source| LabError::Start { command: command_line.clone(), source };
        let mut child = command.spawn().map_err(start_error)?;
        if let Some(mut stdin) = child.stdin.take() {
            stdin.write_all(rules.script().as_bytes()).map_err(start_error)?;
        }

        let output = child.wait_with_output().map_err(start_error)?;
        if output.status.success() {
            return Ok(());
        }
        let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        Err(LabError::Failed { command: command_line, status: output.status, stderr })
    }

    fn on_hub(&self, script: &str) -> Result<(), LabError> {
        let guard = self.hub.lock();
        let hub = guard.as_ref().ok_or_else(|| LabError::NoPower("the switch".into()))?;
        output(hub.command("sh").args(["-ec", script])).map(|_| ())
    }

    pub fn end(&self) -> Result<(), LabError> {
        match self.hub.lock().take() {
            Some(hub) => hub.end(),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_replace_those_before_in_one_transaction() {
        let mut rules = Rules::default();
        let nothing = rules.script();
        assert!(nothing.starts_with("table bridge lab\ndelete table bridge lab\n"));
        assert!(!nothing.contains("drop"));

        rules.cuts.insert((11, 12));
        rules.isolated.insert(13);
        rules.lossy.insert(12, 10);
        rules.lossy.insert(14, 100);

        let script = rules.script();
        let lines: Vec<&str> = script.lines().filter(|l| l.ends_with("drop")).collect();
        assert_eq!(
            lines,
            [
                "iifname \"p13\" drop",
                "oifname \"p13\" drop",
                "iifname \"p11\" oifname \"p12\" drop",
                "iifname \"p12\" numgen random mod 100 < 10 drop",
                "iifname \"p14\" drop",
            ]
        );
    }
}
