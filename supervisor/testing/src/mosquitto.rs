//! A real Mosquitto for tests, in this crate and in those with real radiators. The program does not use it.

use anyhow::{Context as _, Result, ensure};
use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;
use thermidor_model::spec::{MqttSpec, SecretName};

const PROGRAM: &str = "/usr/sbin/mosquitto";
const TIMEOUT: Duration = Duration::from_secs(20);

/// Makes the command for a program, where the broker's address is.
pub type Launcher = Box<dyn Fn(&str) -> Command + Send + Sync>;

/// It keeps nothing on disk, and is killed when this is dropped.
pub struct Mosquitto {
    address: SocketAddr,
    /// Name and password of its only user; `None`: anybody may connect.
    user: Option<(String, String)>,
    launch: Launcher,
    dir: TempDir,
    child: Option<Child>,
}

impl Mosquitto {
    /// On a free port of 127.0.0.1.
    pub fn on_loopback(user: Option<(&str, &str)>) -> Result<Self> {
        let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
        Self::start(address, user, Box::new(|program: &str| Command::new(program)))
    }

    /// For a lab, `launch` enters the network that has this address.
    pub fn start(address: SocketAddr, user: Option<(&str, &str)>, launch: Launcher) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        // Started by root, it would become a user who can't read its folder.
        let mut config = format!("user root\nlistener {} {}\n", address.port(), address.ip());
        match user {
            None => config.push_str("allow_anonymous true\n"),
            Some((name, password)) => {
                let file = dir.path().join("passwords");
                fs::write(&file, format!("{name}:{password}\n"))?;
                fs::set_permissions(&file, fs::Permissions::from_mode(0o600))?;
                let hashed = Command::new("mosquitto_passwd").arg("-U").arg(&file).output()?;
                ensure!(hashed.status.success(), "{}", String::from_utf8_lossy(&hashed.stderr));
                config.push_str(&format!("password_file {}\n", file.display()));
            }
        }
        fs::write(dir.path().join("mosquitto.conf"), config)?;
        let user = user.map(|(name, password)| (name.to_owned(), password.to_owned()));
        let mut broker = Self { address, user, launch, dir, child: None };
        broker.restart()?;
        Ok(broker)
    }

    /// Restarts it with this certificate and key, PEM. From then on it speaks only TLS.
    pub fn encrypt(&mut self, certificate: &str, key: &str) -> Result<()> {
        let mut config = fs::read_to_string(self.file("mosquitto.conf"))?;
        for (option, pem) in [("certfile", certificate), ("keyfile", key)] {
            fs::write(self.file(option), pem)?;
            config.push_str(&format!("{option} {}\n", self.file(option).display()));
        }
        fs::write(self.file("mosquitto.conf"), config)?;
        self.restart()
    }

    /// Kills it if it runs, starts it without its retained messages, and waits until it listens.
    pub fn restart(&mut self) -> Result<()> {
        self.kill()?;
        let log = self.file("log");
        let mut command = (self.launch)(PROGRAM);
        command.arg("-c").arg(self.file("mosquitto.conf")).stdin(Stdio::null()).stdout(Stdio::null());
        let child = self.child.insert(command.stderr(fs::File::create(&log)?).spawn().context(PROGRAM)?);
        let until = Instant::now() + TIMEOUT;
        loop {
            let written = fs::read_to_string(&log)?;
            if written.lines().any(|line| line.ends_with(" running")) {
                return Ok(());
            }
            ensure!(
                child.try_wait()?.is_none() && Instant::now() < until,
                "Mosquitto does not start: {written}"
            );
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// As by a power cut: it publishes no will.
    pub fn kill(&mut self) -> Result<()> {
        if let Some(mut child) = self.child.take() {
            child.kill()?;
            child.wait()?;
        }
        Ok(())
    }

    /// With Mosquitto's own client; the broker has the message afterwards.
    pub fn publish(&self, topic: &str, payload: &str, retain: bool) -> Result<()> {
        let file = self.file("message");
        fs::write(&file, payload)?;
        let mut command = self.client("mosquitto_pub");
        command.args(["-q", "1", "-t", topic]).args(retain.then_some("-r"));
        if payload.is_empty() {
            command.arg("-n");
        } else {
            command.arg("-f").arg(file);
        }
        let ended = command.output()?;
        ensure!(ended.status.success(), "mosquitto_pub: {}", String::from_utf8_lossy(&ended.stderr));
        Ok(())
    }

    /// `mosquitto_pub` or `mosquitto_sub`, with the address and the login.
    pub fn client(&self, program: &str) -> Command {
        let mut command = (self.launch)(program);
        command.arg("-h").arg(self.address.ip().to_string()).arg("-p").arg(self.address.port().to_string());
        if let Some((name, password)) = &self.user {
            command.arg("-u").arg(name).arg("-P").arg(password);
        }
        command
    }

    pub fn password(&self) -> Option<String> {
        self.user.clone().map(|(_, password)| password)
    }

    /// Its password, if it has one, is the secret `mqtt`.
    pub fn spec(&self) -> MqttSpec {
        MqttSpec {
            host: self.address.ip().to_string(),
            port: self.address.port(),
            tls: false,
            user: self.user.clone().map(|(user, _)| user),
            password: self.password().map(|_| SecretName("mqtt".into())),
            home_assistant: None,
            declines_home_assistant: false,
        }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }
}

impl Drop for Mosquitto {
    fn drop(&mut self) {
        if let Err(error) = self.kill() {
            eprintln!("can't end Mosquitto: {error}");
        }
    }
}
