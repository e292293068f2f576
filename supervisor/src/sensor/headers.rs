//! The headers of an HTTP sensor's requests, with its secrets filled in.

use anyhow::Context as _;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};
use thermidor_model::spec::{EnvValue, SecretName, SensorSpec};

/// Empty for other sensors. `open` returns the value of a secret; no error contains one.
pub fn request_headers(
    spec: &SensorSpec,
    open: impl Fn(&SecretName) -> anyhow::Result<String>,
) -> anyhow::Result<HeaderMap> {
    let mut filled = HeaderMap::new();
    let SensorSpec::Http { token, headers, .. } = spec else { return Ok(filled) };
    let secret = |prefix: &str, name: &SecretName| {
        let value = HeaderValue::from_str(&format!("{prefix}{}", open(name)?.trim()));
        let mut value = value.with_context(|| format!("the secret {} must be a single line", name.0))?;
        value.set_sensitive(true);
        anyhow::Ok(value)
    };
    if let Some(name) = token {
        filled.insert(AUTHORIZATION, secret("Bearer ", name)?);
    }
    for (name, value) in headers {
        let value = match value {
            EnvValue::Plain(text) => HeaderValue::from_str(text)?,
            EnvValue::Secret(name) => secret("", name)?,
        };
        filled.append(HeaderName::from_bytes(name.as_bytes())?, value);
    }
    Ok(filled)
}
