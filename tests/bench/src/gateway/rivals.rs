//! `ssh -R` and rathole between the same two machines. They lead straight to the service's container, and end with
//! their machines.

use super::homes::GatewayHomes;
use anyhow::{Context, Result};
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use thermidor_host::priority;
use thermidor_lab::Radiator;
use thermidor_lab::command::output;
use thermidor_tests::homes::apps::eventually;
use thermidor_tests::programs::pinned_program;

/// The port to which each rival's home end connects, and that for its clients.
const SSH_PORTS: [u16; 2] = [2200, 2201];
const RATHOLE_PORTS: [u16; 2] = [2300, 2301];
/// sshd needs a user for its unprivileged part, and one to log in. Only the VPS sees them.
const SSH_USERS: &str = "sshd:*:64998:65534::/run/sshd:/bin/false\ntunnel:*:64999:65534::/:/bin/false\n";

/// Starts `ssh -R` with OpenSSH's default cipher. Returns where the internet reaches the service.
pub fn start_ssh(homes: &GatewayHomes) -> Result<SocketAddr> {
    let vps = homes.vps();
    let salon = homes.salon();
    let [control, entrance] = SSH_PORTS.map(|port| homes.public(port));
    let dir = vps.dir().display();

    let prepare = format!(
        "for key in host user; do ssh-keygen -q -t ed25519 -N '' -f {dir}/$key; done\n\
         mkdir /run/sshd; cp {dir}/user.pub /run/sshd.keys; chmod 644 /run/sshd.keys\n\
         (printf '{SSH_USERS}'; cat /etc/passwd) >/run/passwd; chmod 644 /run/passwd\n\
         mount --bind /run/passwd /etc/passwd\n\
         echo \"vps $(cat {dir}/host.pub)\" >{dir}/known_hosts"
    );
    vps.run("sh", &["-ec", &prepare])?;

    let server = format!(
        "-D -e -f /dev/null -h {dir}/host -o ListenAddress={control} -o PidFile=none -o GatewayPorts=yes \
         -o AuthorizedKeysFile=/run/sshd.keys -o StrictModes=no -o PasswordAuthentication=no"
    );
    start(vps, &pinned_program("sshd")?, &server)?;
    wait_for_port(homes, control)?;

    let client = format!(
        "-N -F /dev/null -i {dir}/user -o BatchMode=yes -o HostKeyAlias=vps -o UserKnownHostsFile={dir}/known_hosts \
         -o ExitOnForwardFailure=yes -R {}:{} -p {} tunnel@{}",
        entrance.port(),
        homes.container()?,
        control.port(),
        control.ip()
    );
    start(salon, Path::new("ssh"), &client)?;
    wait_for_port(homes, entrance)?;

    raise_priority(vps, "sshd")?;
    raise_priority(salon, "ssh")?;
    Ok(entrance)
}

/// Starts rathole with its default pattern of Noise. Returns where the internet reaches the service.
pub fn start_rathole(homes: &GatewayHomes) -> Result<SocketAddr> {
    let program = pinned_program("rathole")?;
    let [control, entrance] = RATHOLE_PORTS.map(|port| homes.public(port));
    let keys = output(Command::new(&program).arg("--genkey"))?;
    let key = |title: &str| keys.lines().skip_while(|line| *line != title).nth(1).context("rathole's key");

    let ends = [
        (
            homes.vps(),
            "server",
            "bind_addr",
            ("local_private_key", key("Private Key:")?),
            ("bind_addr", entrance),
        ),
        (
            homes.salon(),
            "client",
            "remote_addr",
            ("remote_public_key", key("Public Key:")?),
            ("local_addr", homes.container()?),
        ),
    ];
    for (machine, end, control_option, (key_option, key), (service_option, service)) in ends {
        let file = machine.dir().join("rathole.toml");
        let settings = format!(
            "[{end}]\n{control_option} = \"{control}\"\ndefault_token = \"lab\"\n[{end}.transport]\ntype = \"noise\"\n\
             [{end}.transport.noise]\n{key_option} = \"{key}\"\n[{end}.services.transfers]\n{service_option} = \"{service}\"\n"
        );
        std::fs::write(&file, settings)?;
        start(machine, &program, &file.to_string_lossy())?;
    }

    wait_for_port(homes, entrance)?;
    for machine in [homes.vps(), homes.salon()] {
        raise_priority(machine, "rathole")?;
    }
    Ok(entrance)
}

/// Starts a program at the nice value that Thermidor's processes give themselves.
/// Its output goes to the machine's logs.
fn start(machine: &Radiator, program: &Path, args: &str) -> Result<()> {
    let name = program.file_name().context("a program has a name")?.to_string_lossy();
    let nice = priority::OTHERS;
    let log = machine.dir().join(format!("logs/{name}.log"));
    let script = format!("nice -n {nice} {} {args} >{} 2>&1 &", program.display(), log.display());
    Ok(machine.run("sh", &["-c", &script]).map(drop)?)
}

fn wait_for_port(homes: &GatewayHomes, at: SocketAddr) -> Result<()> {
    eventually(&format!("a rival to listen at {at}"), || {
        Ok(homes.internet.as_host(|| TcpStream::connect(at))?.map(drop)?)
    })
}

/// Raises the priority of a program's sessions, as Thermidor's processes do for theirs.
fn raise_priority(machine: &Radiator, program: &str) -> Result<()> {
    // sshd writes its title, with a colon, over its arguments.
    let is_program = |args: &[String]| {
        let name = args.first().and_then(|first| first.split([':', ' ']).next()?.rsplit('/').next());
        name == Some(program)
    };
    for pid in machine.pids_where(is_program) {
        match std::fs::write(format!("/proc/{pid}/autogroup"), priority::OTHERS.to_string()) {
            // The kernel does not group by session, or the process has ended.
            Err(e) if e.kind() == ErrorKind::NotFound => {}
            written => written.with_context(|| format!("raise the priority of {program}"))?,
        }
    }
    Ok(())
}
