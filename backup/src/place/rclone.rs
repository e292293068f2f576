//! SFTP and S3, through an rclone that runs for as long as the place is open. Its remote control is used instead of
//! `serve restic`, which hides the reasons of errors, and in Debian 12 leaves half a file on an SFTP server after a power cut.

use super::error::{PlaceError, within};
use super::files::{NamesAndSizes, Pieces, RepositoryFile, TOP, unfinished_folder};
use super::http;
use crate::restic::{ResticPriority, Secret, wrapped_command};
use crate::vault::{BlobKind, BlobName};
use futures::{StreamExt, stream};
use reqwest::{Client, RequestBuilder, Response, StatusCode, header};
use rustix::fs::{MemfdFlags, memfd_create};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};
use std::fs::File;
use std::io::Write;
use std::ops::Range;
use std::path::Path;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

/// rclone's name for the folder with all repositories.
const REMOTE: &str = "place:";
/// Characters of an error that are kept.
const REASON_MAX: usize = 300;

pub struct Rclone {
    /// Killed when it is dropped.
    _process: Child,
    client: Client,
    url: String,
    password: Secret,
    /// A bucket shows a file only when it is complete, and has no size.
    is_bucket: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RcloneEntry {
    name: String,
    size: u64,
}

#[derive(Deserialize)]
struct RcloneAnswer {
    #[serde(default)]
    list: Vec<RcloneEntry>,
    item: Option<RcloneEntry>,
    free: Option<u64>,
    error: Option<String>,
}

/// Secrets are only in its environment and its standard input.
fn command(input: &str) -> Result<Command, PlaceError> {
    let mut file = File::from(memfd_create("input", MemfdFlags::CLOEXEC).map_err(PlaceError::failed)?);
    file.write_all(input.as_bytes())
        .and_then(|()| std::io::Seek::rewind(&mut file))
        .map_err(PlaceError::failed)?;
    let mut command = wrapped_command(Path::new("rclone"), ResticPriority::Low);
    command.stdin(file).env("HOME", "/nonexistent").arg("--config=/dev/null");
    Ok(command)
}

fn not_started(said: &str) -> PlaceError {
    match said.contains("failed to execute") {
        true => PlaceError::NoRclone,
        false => PlaceError::Failed(format!("rclone does not start: {}", said.trim())),
    }
}

impl Rclone {
    /// `password` may be a private key.
    pub(super) async fn sftp(
        (user, host, port): (&str, &str, u16),
        path: &str,
        password: &Secret,
        host_keys: &[String],
    ) -> Result<Self, PlaceError> {
        let bare_host = host.trim_matches(['[', ']']);
        let mut rclone =
            command(&String::from_iter(host_keys.iter().map(|key| format!("[{bare_host}]:{port} {key}\n"))))?;
        rclone.args([
            "--sftp-known-hosts-file=/dev/stdin",
            "--sftp-shell-type=none",
            "--sftp-disable-hashcheck",
            "--sftp-set-modtime=false",
        ]);
        rclone.envs([
            ("RCLONE_SFTP_USER", user),
            ("RCLONE_SFTP_HOST", host),
            ("RCLONE_SFTP_PORT", &port.to_string()),
        ]);
        if password.expose().contains("PRIVATE KEY-----") {
            rclone.env(
                "RCLONE_SFTP_KEY_PEM",
                String::from_iter(password.expose().lines().flat_map(|line| [line, "\\n"])),
            );
        } else {
            let obscured = command(password.expose())?
                .args(["obscure", "-"])
                .output()
                .await
                .map_err(PlaceError::failed)?;
            if !obscured.status.success() {
                return Err(not_started(&String::from_utf8_lossy(&obscured.stderr)));
            }
            rclone.env("RCLONE_SFTP_PASS", String::from_utf8_lossy(&obscured.stdout).trim());
        }
        Self::start(rclone, &format!(":sftp:{}", Path::new(path).join(TOP).display()), false).await
    }

    pub(super) async fn s3(
        (key_id, endpoint, region): (&str, &str, Option<&str>),
        path: &str,
        secret_key: &Secret,
    ) -> Result<Self, PlaceError> {
        let mut rclone = command("")?;
        rclone.args(["--s3-provider=Other", "--s3-no-check-bucket", "--s3-upload-concurrency=1"]);
        rclone.envs([
            ("RCLONE_S3_ENDPOINT", endpoint),
            ("RCLONE_S3_ACCESS_KEY_ID", key_id),
            ("RCLONE_S3_SECRET_ACCESS_KEY", secret_key.expose()),
        ]);
        rclone.envs(region.map(|region| ("RCLONE_S3_REGION", region)));
        Self::start(rclone, &format!(":s3:{path}/{TOP}"), true).await
    }

    async fn start(mut rclone: Command, remote: &str, is_bucket: bool) -> Result<Self, PlaceError> {
        let password = Secret::new(BlobName::of(&rand::random::<[u8; 32]>()).to_string());
        rclone.envs([("RCLONE_RC_USER", TOP), ("RCLONE_RC_PASS", password.expose())]);
        rclone.envs([("RCLONE_CONFIG_PLACE_TYPE", "alias"), ("RCLONE_CONFIG_PLACE_REMOTE", remote)]);
        rclone.args([
            "rcd",
            "--rc-serve",
            "--rc-addr=127.0.0.1:0",
            "--low-level-retries=2",
            "--buffer-size=0",
            "--checkers=4",
        ]);
        // Below the cutoff it would take an upload that broke off for a complete file.
        rclone.arg("--streaming-upload-cutoff=0");
        rclone.arg(format!("--contimeout={}s", http::CONNECT_TIMEOUT.as_secs()));
        let mut process = rclone.spawn().map_err(PlaceError::failed)?;
        let mut log =
            BufReader::new(process.stderr.take().ok_or_else(|| not_started("it has no pipe"))?).lines();
        let url = within(http::SILENCE, async {
            let mut last = String::new();
            while let Some(line) = log.next_line().await.map_err(PlaceError::failed)? {
                if let Some((port, _)) =
                    line.split_once("http://127.0.0.1:").and_then(|(_, rest)| rest.split_once('/'))
                {
                    return Ok(format!("http://127.0.0.1:{port}"));
                }
                last = line;
            }
            Err(not_started(&last))
        })
        .await?;
        // Its answers have the same errors as its log.
        tokio::spawn(async move { tokio::io::copy(&mut log.into_inner(), &mut tokio::io::sink()).await });
        Ok(Self { _process: process, client: http::client(&url)?, url, password, is_bucket })
    }

    async fn send(&self, request: RequestBuilder) -> Result<Response, PlaceError> {
        let response =
            request.basic_auth(TOP, Some(self.password.expose())).send().await.map_err(http::unreachable)?;
        match response.status() {
            status if status.is_success() => Ok(response),
            status => {
                // A file that it can't open gets a bare 404, whatever the reason.
                let why = http::json::<RcloneAnswer>(response).await.ok().and_then(|answer| answer.error);
                Err(match why {
                    Some(_) if status == StatusCode::NOT_FOUND => PlaceError::NotFound,
                    Some(why) => explained(&why),
                    None => PlaceError::failed("a file can't be opened there"),
                })
            }
        }
    }

    async fn call<T: DeserializeOwned>(
        &self,
        operation: &str,
        mut arguments: Value,
    ) -> Result<T, PlaceError> {
        arguments["fs"] = REMOTE.into();
        http::json(
            self.send(self.client.post(format!("{}/operations/{operation}", self.url)).json(&arguments))
                .await?,
        )
        .await
    }

    async fn entries(&self, folder: &str) -> Result<Vec<RcloneEntry>, PlaceError> {
        let options = json!({ "recurse": true, "filesOnly": true, "noModTime": true, "noMimeType": true });
        Ok(self.call::<RcloneAnswer>("list", json!({ "remote": folder, "opt": options })).await?.list)
    }

    pub(super) async fn list(&self, repository: &str, kind: BlobKind) -> Result<NamesAndSizes, PlaceError> {
        let entries = self.entries(&format!("{repository}/{}", kind.as_str())).await?;
        Ok(entries.iter().filter_map(|it| Some((BlobName::read(&it.name)?, it.size))).collect())
    }

    pub(super) async fn size(&self, file: &RepositoryFile) -> Result<u64, PlaceError> {
        let answer: RcloneAnswer =
            self.call("stat", json!({ "remote": file.path(), "opt": { "filesOnly": true } })).await?;
        Ok(answer.item.ok_or(PlaceError::NotFound)?.size)
    }

    pub(super) async fn read(&self, file: &RepositoryFile, range: Range<u64>) -> Result<Pieces, PlaceError> {
        let request = self.client.get(format!("{}/[{REMOTE}]/{}", self.url, file.path()));
        self.send(http::with_range(request, &range)).await.map(http::pieces)
    }

    pub(super) async fn write(&self, file: &RepositoryFile, pieces: Pieces) -> Result<(), PlaceError> {
        let random = format!("{:032x}", rand::random::<u128>());
        if self.is_bucket {
            return self.upload(&file.folder(), &file.name(), &random, pieces).await;
        }
        let unfinished = unfinished_folder(&file.repository);
        self.upload(&unfinished, &random, &random, pieces).await?;
        let arguments = json!({ "srcFs": REMOTE, "srcRemote": format!("{unfinished}/{random}"), "dstFs": REMOTE, "dstRemote": file.path() });
        self.call::<IgnoredAny>("movefile", arguments).await.map(drop)
    }

    async fn upload(
        &self,
        folder: &str,
        name: &str,
        boundary: &str,
        pieces: Pieces,
    ) -> Result<(), PlaceError> {
        let text = |text: String| stream::iter([Ok(text.into())]);
        let form = text(format!(
            "--{boundary}\r\nContent-Disposition: form-data; name=\"file\"; filename=\"{name}\"\r\n\r\n"
        ))
        .chain(pieces)
        .chain(text(format!("\r\n--{boundary}--\r\n")));
        let request =
            self.client.post(format!("{}/operations/uploadfile?fs={REMOTE}&remote={folder}", self.url));
        let request =
            request.header(header::CONTENT_TYPE, format!("multipart/form-data; boundary={boundary}"));
        self.send(request.body(http::body(form.boxed()))).await.map(drop)
    }

    pub(super) async fn remove(&self, path: &str) -> Result<(), PlaceError> {
        self.call::<IgnoredAny>("deletefile", json!({ "remote": path })).await.map(drop)
    }

    pub(super) async fn remove_unfinished(&self, repository: &str) -> Result<(), PlaceError> {
        let folder = unfinished_folder(repository);
        for entry in self.entries(&folder).await? {
            self.remove(&format!("{folder}/{}", entry.name)).await?;
        }
        Ok(())
    }

    /// Not every server tells that.
    pub(super) async fn free_bytes(&self) -> Option<u64> {
        self.call::<RcloneAnswer>("about", json!({})).await.ok()?.free
    }
}

fn explained(error: &str) -> PlaceError {
    let found = |all: &[&'static str]| all.iter().copied().find(|words| error.contains(words));
    let refusals = [
        "unable to authenticate",
        "permission denied",
        "AccessDenied",
        "InvalidAccessKeyId",
        "SignatureDoesNotMatch",
        "Forbidden",
    ];
    let absences = [
        "connection refused",
        "no route to host",
        "no such host",
        "network is unreachable",
        "i/o timeout",
        "connection lost",
        "connection reset",
    ];
    if error.contains("knownhosts: key") {
        PlaceError::OtherHostKey
    } else if found(&["StorageFull", "QuotaExceeded", "no space left", "cap exceeded"]).is_some() {
        PlaceError::Full
    } else if let Some(why) = found(&refusals) {
        PlaceError::Denied(why.into())
    } else if let Some(why) = found(&absences) {
        PlaceError::Failed(format!("it can't be reached ({why})"))
    } else if error.contains("SSH_FX_FAILURE") {
        // SFTP has one code for both.
        PlaceError::failed("the server can't write: its disk may be full or read-only")
    } else if error.contains("NoSuchBucket") {
        PlaceError::failed("the bucket does not exist")
    } else {
        PlaceError::Failed(
            Vec::from_iter(error.split_whitespace()).join(" ").chars().take(REASON_MAX).collect(),
        )
    }
}
