//! Temperatures from a URL, a command or a file.

use super::{ANSWER_MAX, PLAUSIBLE_C, READ_TIMEOUT, SensorError};
use reqwest::header::HeaderMap;
use reqwest::redirect::Policy;
use std::process::Stdio;
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncRead, AsyncReadExt};

type Fresh = Result<(f64, Duration), SensorError>;

/// A client with a time limit of [`READ_TIMEOUT`] that sends these headers.
pub(super) fn client(headers: &HeaderMap) -> Result<reqwest::Client, SensorError> {
    if rustls::crypto::CryptoProvider::get_default().is_none()
        && rustls::crypto::ring::default_provider().install_default().is_err()
    {
        tracing::debug!("another thread has just installed the crypto provider");
    }
    // Headers may be secrets, and are meant for this server alone.
    let redirects = match headers.is_empty() {
        true => Policy::default(),
        false => Policy::custom(|attempt| attempt.error("it redirects: give `url:` the final address")),
    };
    reqwest::Client::builder()
        .timeout(READ_TIMEOUT)
        .default_headers(headers.clone())
        .redirect(redirects)
        .build()
        .map_err(SensorError::Client)
}

/// Requests a URL and returns the number at a dotted path of its JSON.
pub(super) async fn http(client: &reqwest::Client, url: &str, path: &str) -> Fresh {
    let failed = |source: reqwest::Error| match source.is_timeout() {
        true => SensorError::Slow { from: url.to_string() },
        false => SensorError::Http { url: url.to_string(), source: source.without_url() },
    };
    let answer = client.get(url).send().await.and_then(|a| a.error_for_status());
    let mut answer = answer.map_err(failed)?;
    let mut body = Vec::new();
    while let Some(chunk) = answer.chunk().await.map_err(failed)? {
        if body.len() + chunk.len() > ANSWER_MAX {
            return Err(SensorError::Long { from: url.to_string() });
        }
        body.extend_from_slice(&chunk);
    }
    let celsius = at_path(&body, path).and_then(plausible);
    celsius
        .map(|celsius| (celsius, Duration::ZERO))
        .map_err(|why| SensorError::Garbage { from: url.to_string(), why })
}

/// The number at `a.b.0.c`; with an empty path the body is the number.
pub(super) fn at_path(body: &[u8], path: &str) -> Result<f64, String> {
    if path.is_empty() {
        return number(&String::from_utf8_lossy(body));
    }
    let json: serde_json::Value = serde_json::from_slice(body).map_err(|e| format!("invalid JSON ({e})"))?;
    let mut at = &json;
    for step in path.split('.') {
        let next = match at {
            serde_json::Value::Array(items) => step.parse::<usize>().ok().and_then(|i| items.get(i)),
            other => other.get(step),
        };
        at = next.ok_or_else(|| format!("its JSON has no `{step}` (path `{path}`)"))?;
    }
    match at {
        serde_json::Value::Number(n) => n.as_f64().ok_or_else(|| format!("`{path}` is too large")),
        serde_json::Value::String(text) => number(text),
        _ => Err(format!("`{path}` is not a number")),
    }
}

/// The number at the beginning of a text.
fn number(text: &str) -> Result<f64, String> {
    let word = text.split_whitespace().next().ok_or("it is empty")?;
    word.parse().map_err(|_| format!("`{}` is not a number", word.chars().take(40).collect::<String>()))
}

fn plausible(celsius: f64) -> Result<f64, String> {
    if PLAUSIBLE_C.contains(&celsius) { Ok(celsius) } else { Err(format!("{celsius} °C is not plausible")) }
}

async fn bounded(from: impl AsyncRead + Unpin) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    from.take(ANSWER_MAX as u64 + 1).read_to_end(&mut bytes).await?;
    Ok(bytes)
}

/// Runs a command and returns the number at the beginning of its output.
pub(super) async fn command(argv: &[String]) -> Fresh {
    let name = argv.join(" ");
    let failed = |source| SensorError::Command { command: name.clone(), source };
    let [program, arguments @ ..] = argv else {
        return Err(SensorError::Garbage { from: "command".into(), why: "no program is declared".into() });
    };
    let mut child = tokio::process::Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(failed)?;
    let (Some(out), Some(err)) = (child.stdout.take(), child.stderr.take()) else {
        return Err(failed(std::io::Error::other("no pipe to it")));
    };
    // A time-out drops this future, which kills the child.
    let work = async {
        let (out, err) = tokio::try_join!(bounded(out), bounded(err))?;
        if out.len() > ANSWER_MAX || err.len() > ANSWER_MAX {
            return Ok(None);
        }
        Ok(Some((out, err, child.wait().await?)))
    };
    let ended: std::io::Result<_> = match tokio::time::timeout(READ_TIMEOUT, work).await {
        Ok(ended) => ended,
        Err(_) => return Err(SensorError::Slow { from: name }),
    };
    let Some((out, err, status)) = ended.map_err(failed)? else {
        return Err(SensorError::Long { from: name });
    };
    if !status.success() {
        let words = String::from_utf8_lossy(&err).lines().next().unwrap_or("no error message").to_string();
        return Err(SensorError::Ended { command: name, status, words });
    }
    let celsius = number(&String::from_utf8_lossy(&out)).and_then(plausible);
    celsius.map(|celsius| (celsius, Duration::ZERO)).map_err(|why| SensorError::Garbage { from: name, why })
}

/// Returns the number at the beginning of a file; its modification time dates the reading.
pub(super) async fn file(path: &str) -> Fresh {
    let failed = |source| SensorError::File { path: path.to_string(), source };
    let owned = path.to_owned();
    let work = async { tokio::task::spawn_blocking(move || content_and_time(&owned)).await? };
    let read: std::io::Result<_> = match tokio::time::timeout(READ_TIMEOUT, work).await {
        Ok(read) => read,
        Err(_) => return Err(SensorError::Slow { from: path.to_string() }),
    };
    let (bytes, modified) = read.map_err(failed)?;
    if bytes.len() > ANSWER_MAX {
        return Err(SensorError::Long { from: path.to_string() });
    }
    // A file from the future was written before the clock was set: it counts as new.
    let age = SystemTime::now().duration_since(modified).unwrap_or_default();
    let celsius = number(&String::from_utf8_lossy(&bytes)).and_then(plausible);
    celsius.map(|celsius| (celsius, age)).map_err(|why| SensorError::Garbage { from: path.to_string(), why })
}

/// The beginning of a file, and when it was written. It blocks.
fn content_and_time(path: &str) -> std::io::Result<(Vec<u8>, SystemTime)> {
    use std::io::Read;
    let file = std::fs::File::open(path)?;
    let modified = file.metadata()?.modified()?;
    let mut bytes = Vec::new();
    Read::take(file, ANSWER_MAX as u64 + 1).read_to_end(&mut bytes)?;
    Ok((bytes, modified))
}
