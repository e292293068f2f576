//! Starts OpenSSH's client for the SFTP service of a server. It reads no configuration, and gets keys and password as
//! files in this process's memory.

use crate::place::error::PlaceError;
use crate::place::http::CONNECT_TIMEOUT;
use crate::restic::{ResticPriority, Secret, wrapped_command};
use rustix::fs::{MemfdFlags, memfd_create};
use std::fs::{File, Permissions};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Stdio;
use tokio::process::Child;

/// The server's name in the list of known hosts.
const HOST_ALIAS: &str = "place";

const OPTIONS: [&str; 12] = [
    "StrictHostKeyChecking=yes",
    "GlobalKnownHostsFile=/dev/null",
    "UpdateHostKeys=no",
    "CheckHostIP=no",
    "IdentityAgent=none",
    "IdentitiesOnly=yes",
    "NumberOfPasswordPrompts=1",
    "ServerAliveInterval=60",
    "LogLevel=ERROR",
    // An old NAS offers nothing newer.
    "HostKeyAlgorithms=+ssh-rsa",
    "PubkeyAcceptedKeyTypes=+ssh-rsa",
    "KexAlgorithms=+diffie-hellman-group14-sha1",
];

pub(in crate::place) struct SshLogin {
    pub user: String,
    pub host: String,
    pub port: u16,
    /// The password or the private key.
    pub secret: Secret,
    pub host_keys: Vec<String>,
}

impl PartialEq for SshLogin {
    fn eq(&self, other: &Self) -> bool {
        (&self.user, &self.host, self.port) == (&other.user, &other.host, other.port)
            && self.secret.expose() == other.secret.expose()
            && self.host_keys == other.host_keys
    }
}

/// A running `ssh`, whose standard input and output carry SFTP. It is killed when this is dropped.
pub(super) struct Ssh {
    pub process: Child,
    _files: MemoryFiles,
}

#[derive(Default)]
struct MemoryFiles(Vec<File>);

impl MemoryFiles {
    /// Returns the path of a new file. ssh closes what it inherits, so the path leads through this process.
    fn add(&mut self, content: &str) -> io::Result<String> {
        let mut file = File::from(memfd_create("ssh", MemfdFlags::CLOEXEC)?);
        file.set_permissions(Permissions::from_mode(0o700))?;
        file.write_all(content.as_bytes())?;

        let path = format!("/proc/{}/fd/{}", std::fs::read_link("/proc/self")?.display(), file.as_raw_fd());
        self.0.push(file);
        Ok(path)
    }
}

impl SshLogin {
    pub(super) fn start(&self) -> io::Result<Ssh> {
        let mut files = MemoryFiles::default();
        let known_hosts = String::from_iter(self.host_keys.iter().map(|key| format!("{HOST_ALIAS} {key}\n")));
        let mut options = Vec::from(OPTIONS.map(String::from));
        options.push(format!("HostKeyAlias={HOST_ALIAS}"));
        options.push(format!("UserKnownHostsFile={}", files.add(&known_hosts)?));
        options.push(format!("ConnectTimeout={}", CONNECT_TIMEOUT.as_secs()));

        let mut ssh = wrapped_command(Path::new("ssh"), ResticPriority::Low);
        let secret = self.secret.expose();
        if secret.contains("PRIVATE KEY-----") {
            let key = Secret::new(String::from_iter(secret.lines().flat_map(|line| [line, "\n"])));
            options.push(format!("IdentityFile={}", files.add(key.expose())?));
            options.extend(["PreferredAuthentications=publickey".into(), "BatchMode=yes".into()]);
        } else {
            let script = format!("#!/bin/sh\nexec cat {}\n", files.add(secret)?);
            ssh.env("SSH_ASKPASS", files.add(&script)?).env("SSH_ASKPASS_REQUIRE", "force");
            options.push("PreferredAuthentications=password,keyboard-interactive".into());
        }

        ssh.args(["-F", "/dev/null", "-l", &self.user, "-p", &self.port.to_string()]);
        ssh.args(options.iter().flat_map(|option| ["-o", option]));
        ssh.args(["-s", "--", self.host.trim_matches(['[', ']']), "sftp"]);
        Ok(Ssh { process: ssh.stdin(Stdio::piped()).spawn()?, _files: files })
    }
}

/// Returns why ssh has ended, judging by what it has printed.
pub(super) fn explain(printed: &str) -> PlaceError {
    let last_line = printed.trim().lines().last().unwrap_or("the connection was closed");
    let reason = last_line.rsplit(": ").next().unwrap_or_default().replace(char::is_control, "");

    if printed.contains("failed to execute") {
        PlaceError::NoSsh
    } else if printed.contains("Host key verification failed") {
        PlaceError::OtherHostKey
    } else if printed.contains("Permission denied (") || printed.contains("authentication failures") {
        PlaceError::Denied("unable to authenticate".into())
    } else if printed.contains("subsystem request failed") {
        PlaceError::Denied("SFTP is switched off there".into())
    } else {
        PlaceError::Unreachable(reason)
    }
}
