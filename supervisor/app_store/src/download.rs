//! Downloads a store's archive, and keeps it for the next steps of the same person.

use reqwest::{Client, Url};
use std::error::Error;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

const DOWNLOAD_MAX_MIB: usize = 256;
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(600);
const CACHE_AGE_MAX: Duration = Duration::from_secs(3600);

const GZIP_MAGIC: u8 = 0x1f;

/// Returns the URL of a store's archive. It accepts a GitHub repository too, as Runtipi's users pass those on.
pub(crate) fn archive_url(given: &str) -> io::Result<Url> {
    let mut url = Url::parse(given).map_err(io::Error::other)?;
    if url.scheme() != "https" && !(url.scheme() == "http" && is_loopback(&url)) {
        return Err(io::Error::other("its address must begin with https://"));
    }

    let path = url.path().trim_matches('/').trim_end_matches(".git").to_owned();
    if url.host_str() == Some("github.com") {
        match Vec::from_iter(path.splitn(4, '/'))[..] {
            [owner, name] => url.set_path(&format!("{owner}/{name}/archive/HEAD.tar.gz")),
            [owner, name, "tree", branch] => url.set_path(&format!("{owner}/{name}/archive/{branch}.tar.gz")),
            _ => {}
        }
    }
    Ok(url)
}

fn is_loopback(url: &Url) -> bool {
    url.host_str().and_then(|host| host.parse::<IpAddr>().ok()).is_some_and(|ip| ip.is_loopback())
}

/// Returns the path of the archive in `cache`, and downloads it if it is not there. Deletes old files there first.
pub(crate) fn cached(url: &Url, cache: &Path) -> io::Result<PathBuf> {
    fs::create_dir_all(cache)?;
    for file in fs::read_dir(cache)? {
        let file = file?;
        if !file.metadata()?.modified()?.elapsed().is_ok_and(|age| age < CACHE_AGE_MAX) {
            fs::remove_file(file.path())?;
        }
    }

    let path = cache.join(blake3::hash(url.as_str().as_bytes()).to_hex().as_str());
    if !path.exists() {
        let mut draft = tempfile::NamedTempFile::new_in(cache)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(download(url, draft.as_file_mut()))?;
        draft.persist(&path)?;
    }
    Ok(path)
}

async fn download(url: &Url, file: &mut File) -> io::Result<()> {
    let _installed_before = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let builder = Client::builder().http1_only().user_agent("thermidor");
    let builder = if is_loopback(url) { builder.no_proxy() } else { builder.https_only(true) };
    let client = builder
        .connect_timeout(IDLE_TIMEOUT)
        .read_timeout(IDLE_TIMEOUT)
        .timeout(DOWNLOAD_TIMEOUT)
        .build()
        .map_err(root_cause)?;

    let mut response = client.get(url.clone()).send().await.map_err(root_cause)?;
    if !response.status().is_success() {
        return Err(io::Error::other(format!("its server answers {}", response.status())));
    }

    let mut size = 0;
    while let Some(chunk) = response.chunk().await.map_err(root_cause)? {
        if size == 0 && chunk.first().is_some_and(|byte| *byte != GZIP_MAGIC) {
            return Err(io::Error::other("it is not a .tar.gz archive"));
        }
        size += chunk.len();
        if size > DOWNLOAD_MAX_MIB << 20 {
            return Err(io::Error::other(format!("its archive is larger than {DOWNLOAD_MAX_MIB} MiB")));
        }
        file.write_all(&chunk)?;
    }
    file.sync_all()
}

/// Returns the innermost error, which says what has happened.
fn root_cause(error: reqwest::Error) -> io::Error {
    let error = error.without_url();
    let mut inner: &dyn Error = &error;
    while let Some(source) = inner.source() {
        inner = source;
    }
    io::Error::other(inner.to_string())
}
