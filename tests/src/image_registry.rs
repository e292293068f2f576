//! A stand-in for an image registry with one image, whose tag a test can give to a newer edition. It listens on each
//! radiator's loopback address, where engines ask for no TLS.

use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use thermidor_lab::Radiator;
use thermidor_lab::command::until;
use thermidor_model::base64_bytes::SharedBytes;

pub const ADDRESS: &str = "127.0.0.1:5000";
/// The image only sleeps. Its label `edition` and its variable `EDITION` tell which one it is.
pub const IMAGE: &str = "127.0.0.1:5000/probe";

const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";

/// Packs this computer's `sleep` and `sh` with their libraries.
const PACK_SCRIPT: &str = "tar -ch --hard-dereference -f - /bin/sleep /bin/sh $( (ldd /bin/sleep; ldd /bin/sh) | grep -o '/[^ ]*' | sort -u)";

#[derive(Clone)]
struct Blob {
    media_type: &'static str,
    digest: String,
    bytes: Arc<[u8]>,
}

/// An image registry. Its clones share their contents.
#[derive(Clone, Default)]
pub struct ImageRegistry {
    /// The blobs, by digest or tag.
    blobs: Arc<Mutex<BTreeMap<String, Blob>>>,
    /// By `USER:PASSWORD`: whether the account may download. While there is none, everybody may.
    accounts: Arc<Mutex<BTreeMap<String, bool>>>,
    over_limit: Arc<AtomicUsize>,
}

impl ImageRegistry {
    /// Answers this radiator's engine for as long as the test's program runs.
    pub fn serve(&self, radiator: &Radiator) -> Result<()> {
        let listener = radiator.on_network(|| TcpListener::bind(ADDRESS))??;
        let registry = self.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let registry = registry.clone();
                std::thread::spawn(move || registry.respond(stream));
            }
        });
        Ok(())
    }

    /// Has this radiator's engine ask here for the images of Docker Hub.
    pub fn serve_as_mirror(&self, radiator: &Radiator) -> Result<()> {
        self.serve(radiator)?;
        let script = format!(
            r#"echo '{{"registry-mirrors": ["http://{ADDRESS}"]}}' >"$THERMIDOR_DATA/../daemon.json" &&
            kill -HUP "$(cat /run/docker.pid)""#
        );
        radiator.run("sh", &["-c", &script])?;

        until(Duration::from_secs(30), "the engine to know its mirror", || {
            let mirrors = radiator.run("docker", &["info", "-f", "{{.RegistryConfig.Mirrors}}"])?;
            Ok(mirrors.contains(ADDRESS).then_some(()))
        })?;
        Ok(())
    }

    /// Gives the tag `latest` to a new edition. Earlier ones stay under their digests.
    pub fn publish(&self, edition: &str) -> Result<()> {
        self.publish_as("latest", edition)
    }

    /// Like [`Self::publish`], with another tag.
    pub fn publish_as(&self, tag: &str, edition: &str) -> Result<()> {
        let tar = stdout(Command::new("sh").args(["-c", PACK_SCRIPT]))?;
        let settings = json!({
            "Cmd": ["/bin/sleep", "infinity"],
            "Env": [format!("EDITION={edition}")],
            "Labels": { "edition": edition },
        });
        self.publish_layers(tag, &[tar.as_slice()], &settings)
    }

    /// Gives a tag, of any repository, to an image of these archives.
    pub fn publish_layers(&self, tag: &str, archives: &[&[u8]], settings: &Value) -> Result<()> {
        let mut layers = Vec::new();
        for archive in archives {
            layers.push(self.store("application/vnd.oci.image.layer.v1.tar", archive)?);
        }
        let digests: Vec<&str> = layers.iter().map(|layer| layer.digest.as_str()).collect();
        let descriptors: Vec<Value> = layers.iter().map(descriptor).collect();

        let history = vec![json!({ "created_by": "the lab" }); layers.len()];
        let config = json!({
            "architecture": if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" },
            "os": "linux",
            "config": settings,
            "history": history,
            "rootfs": { "type": "layers", "diff_ids": digests },
        });
        let config = self.store("application/vnd.oci.image.config.v1+json", config.to_string().as_bytes())?;

        let manifest = json!({
            "schemaVersion": 2,
            "mediaType": MANIFEST,
            "config": descriptor(&config),
            "layers": descriptors,
        });
        let manifest = self.store(MANIFEST, manifest.to_string().as_bytes())?;
        self.blobs.lock().insert(tag.into(), manifest);
        Ok(())
    }

    /// Removes all images.
    pub fn withdraw(&self) {
        self.blobs.lock().clear();
    }

    /// Adds or changes an account. From now on the registry requires a login.
    pub fn set_account(&self, user: &str, password: &str, may_download: bool) {
        self.accounts.lock().insert(format!("{user}:{password}"), may_download);
    }

    /// Returns how many requests the registry has refused as too many.
    pub fn requests_over_limit(&self) -> usize {
        self.over_limit.load(Ordering::Relaxed)
    }

    /// The status, and any header, with which a request is refused.
    fn refusal(&self, request: &str) -> Option<&'static str> {
        let encoded = request.lines().find_map(|line| line.strip_prefix("Authorization: Basic "));
        let login = encoded.and_then(|text| serde_json::from_value::<SharedBytes>(json!(text)).ok());

        let accounts = self.accounts.lock();
        match login.and_then(|login| accounts.get(std::str::from_utf8(&login).ok()?).copied()) {
            Some(true) => None,
            Some(false) => {
                self.over_limit.fetch_add(1, Ordering::Relaxed);
                Some("429 Too Many Requests")
            }
            None if accounts.is_empty() => None,
            None => Some("401 Unauthorized\r\nWWW-Authenticate: Basic realm=\"lab\""),
        }
    }

    fn store(&self, media_type: &'static str, bytes: &[u8]) -> Result<Blob> {
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(file.path(), bytes)?;
        let sum = String::from_utf8(stdout(Command::new("sha256sum").arg(file.path()))?)?;
        let digest = format!("sha256:{}", sum.get(..64).context("sha256sum printed no sum")?);

        let blob = Blob { media_type, digest: digest.clone(), bytes: bytes.into() };
        self.blobs.lock().insert(digest, blob.clone());
        Ok(blob)
    }

    fn respond(&self, mut stream: TcpStream) -> io::Result<()> {
        // A request arrives in one read. An engine tries TLS first, and gives that up when it gets a plain response.
        let mut request = [0; 8192];
        let length = stream.read(&mut request)?;
        let request = String::from_utf8_lossy(&request[..length]);
        let path = request.split(' ').nth(1).unwrap_or_default();

        let blob = self.blobs.lock().get(path.rsplit('/').next().unwrap_or_default()).cloned();
        let refusal = self.refusal(&request);
        let blob = if refusal.is_none() { blob } else { None };
        let Some(Blob { media_type, digest, bytes }) = blob else {
            let status = refusal.unwrap_or(if path == "/v2/" { "200 OK" } else { "404 Not Found" });
            let head = format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
            return stream.write_all(head.as_bytes());
        };

        let head = format!(
            "HTTP/1.1 200 OK\r\nContent-Type: {media_type}\r\nDocker-Content-Digest: {digest}\r\n\
             Content-Length: {}\r\nConnection: close\r\n\r\n",
            bytes.len()
        );
        stream.write_all(head.as_bytes())?;
        if request.starts_with("HEAD ") { Ok(()) } else { stream.write_all(&bytes) }
    }
}

fn descriptor(blob: &Blob) -> Value {
    json!({ "mediaType": blob.media_type, "digest": blob.digest, "size": blob.bytes.len() })
}

/// What a command that must succeed has printed.
pub fn stdout(command: &mut Command) -> Result<Vec<u8>> {
    let output = command.output()?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(output.stdout)
}
