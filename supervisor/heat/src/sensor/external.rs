//! Reads a URL, a command's output or a file, within limits of time and size.

use super::error::{READ_TIMEOUT, SensorError};
use reqwest::header::HeaderMap;
use reqwest::redirect::Policy;
use std::process::Stdio;
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncRead, AsyncReadExt};

/// The longest response that is read, except for prices, in bytes.
pub(crate) const RESPONSE_BYTES_MAX: usize = 64 * 1024;

/// Returns a client that sends these headers, with a time limit of [`READ_TIMEOUT`].
pub(crate) fn client(headers: &HeaderMap) -> Result<reqwest::Client, SensorError> {
    if rustls::crypto::CryptoProvider::get_default().is_none()
        && rustls::crypto::aws_lc_rs::default_provider().install_default().is_err()
    {
        tracing::debug!("another thread has just installed the crypto provider");
    }

    // Headers may be secrets, and are meant for this server alone.
    let redirects = if headers.is_empty() {
        Policy::default()
    } else {
        Policy::custom(|attempt| attempt.error("it redirects"))
    };

    // dns-update switches on more features of reqwest, but devices still get the plainest requests.
    reqwest::Client::builder()
        .http1_only()
        .no_gzip()
        .no_deflate()
        .timeout(READ_TIMEOUT)
        .default_headers(headers.clone())
        .redirect(redirects)
        .build()
        .map_err(SensorError::Client)
}

/// Returns only the server of a URL. The rest may have a key, and errors are mailed and stored on witnesses.
pub(super) fn shown_url(url: &str) -> String {
    let Ok(url) = reqwest::Url::parse(url) else { return "its malformed URL".to_owned() };
    url.origin().ascii_serialization()
}

/// Returns a command without its arguments, which may have a token.
pub(super) fn shown_command(argv: &[String]) -> String {
    argv.first().cloned().unwrap_or_default()
}

pub(super) async fn http(
    client: &reqwest::Client,
    url: &str,
    max_bytes: usize,
) -> Result<Vec<u8>, SensorError> {
    let failed = |source: reqwest::Error| {
        if source.is_timeout() {
            SensorError::Slow { from: shown_url(url) }
        } else {
            SensorError::Http { url: shown_url(url), source: source.without_url() }
        }
    };

    let response = client.get(url).send().await.and_then(|response| response.error_for_status());
    let mut response = response.map_err(failed)?;

    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        if body.len() + chunk.len() > max_bytes {
            return Err(SensorError::Long { from: shown_url(url), max_bytes });
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

async fn read_bounded(from: impl AsyncRead + Unpin, max_bytes: usize) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    from.take(max_bytes as u64 + 1).read_to_end(&mut bytes).await?;
    Ok(bytes)
}

/// Runs a command and returns its output.
pub(crate) async fn command(argv: &[String], max_bytes: usize) -> Result<Vec<u8>, SensorError> {
    let name = shown_command(argv);
    let failed = |source| SensorError::Command { command: name.clone(), source };
    let [program, arguments @ ..] = argv else {
        return Err(failed(std::io::Error::other("no program is declared")));
    };

    let mut child = tokio::process::Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(|source| SensorError::NotStarted { command: name.clone(), source })?;
    let (Some(out), Some(err)) = (child.stdout.take(), child.stderr.take()) else {
        return Err(failed(std::io::Error::other("no pipe to it")));
    };

    // A time-out drops this future, which kills the child.
    let work = async {
        let (out, err) = tokio::try_join!(read_bounded(out, max_bytes), read_bounded(err, max_bytes))?;
        if out.len() > max_bytes || err.len() > max_bytes {
            return Ok(None);
        }
        Ok(Some((out, err, child.wait().await?)))
    };
    let ended: std::io::Result<_> = match tokio::time::timeout(READ_TIMEOUT, work).await {
        Ok(ended) => ended,
        Err(_) => return Err(SensorError::Slow { from: name }),
    };

    let Some((out, err, status)) = ended.map_err(failed)? else {
        return Err(SensorError::Long { from: name, max_bytes });
    };
    if !status.success() {
        return Err(SensorError::Ended { command: name, status, stderr: err });
    }
    Ok(out)
}

/// Returns a file's content, and its age by its modification time.
pub(super) async fn file(path: &str, max_bytes: usize) -> Result<(Vec<u8>, Duration), SensorError> {
    let owned = path.to_owned();
    let (bytes, modified) = blocking(path, move || content_and_time(&owned, max_bytes)).await?;
    if bytes.len() > max_bytes {
        return Err(SensorError::Long { from: path.to_string(), max_bytes });
    }
    // A file from the future was written before the clock was set: it counts as new.
    let age = SystemTime::now().duration_since(modified).unwrap_or_default();
    Ok((bytes, age))
}

/// Reads from a file system, which may hang, in a thread.
pub(super) async fn blocking<T: Send + 'static>(
    path: &str,
    read: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> Result<T, SensorError> {
    let Ok(ended) = tokio::time::timeout(READ_TIMEOUT, tokio::task::spawn_blocking(read)).await else {
        return Err(SensorError::Slow { from: path.to_string() });
    };
    let read = ended.unwrap_or_else(|error| Err(error.into()));
    read.map_err(|source| SensorError::File { path: path.to_string(), source })
}

/// Returns the beginning of a file, and when it was written. It blocks.
fn content_and_time(path: &str, max_bytes: usize) -> std::io::Result<(Vec<u8>, SystemTime)> {
    use std::io::Read;
    let file = std::fs::File::open(path)?;
    let modified = file.metadata()?.modified()?;
    let mut bytes = Vec::new();
    Read::take(file, max_bytes as u64 + 1).read_to_end(&mut bytes)?;
    Ok((bytes, modified))
}
