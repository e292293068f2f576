//! testssl.sh rates TLS on each port of mail and of its pages.

use anyhow::Result;
use thermidor_tests::homes::provider::{ProviderHome, finish};

#[test]
fn testssl_finds_nothing_grave() -> Result<()> {
    let home = ProviderHome::form("tls", None)?;
    home.set_up("example.org", &[])?;
    home.client("evening.py", &["certificate"])?;
    finish(&mut home.client_command("tls.py", &[], 1200), "").map(drop)
}
