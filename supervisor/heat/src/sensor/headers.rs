//! The headers of an HTTP sensor's requests, with its secrets filled in.

use anyhow::Context as _;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue, InvalidHeaderValue};
use thermidor_model::spec::{EnvValue, SecretName, SensorSpec};

/// Empty for other sensors. `open` returns the value of a secret; no error contains one.
pub(super) fn request_headers(
    spec: &SensorSpec,
    open: impl Fn(&SecretName) -> anyhow::Result<String>,
) -> anyhow::Result<HeaderMap> {
    let mut filled = HeaderMap::new();
    let SensorSpec::Http { token, headers, .. } = spec else { return Ok(filled) };
    let one_line = |name: &SecretName| format!("the secret {} must be a single line", name.0);
    if let Some(name) = token {
        filled.insert(AUTHORIZATION, bearer_header(&open(name)?).with_context(|| one_line(name))?);
    }
    for (name, value) in headers {
        let value = match value {
            EnvValue::Plain(text) => HeaderValue::from_str(text)?,
            EnvValue::Secret(name) => sensitive(open(name)?.trim()).with_context(|| one_line(name))?,
        };
        filled.append(HeaderName::from_bytes(name.as_bytes())?, value);
    }
    Ok(filled)
}

pub(crate) fn bearer_header(token: &str) -> Result<HeaderValue, InvalidHeaderValue> {
    sensitive(&format!("Bearer {}", token.trim()))
}

fn sensitive(text: &str) -> Result<HeaderValue, InvalidHeaderValue> {
    let mut value = HeaderValue::from_str(text)?;
    value.set_sensitive(true);
    Ok(value)
}
