//! The spam filter's lists and resolver, and expiry. `tests/mail/steering.py` has the cases.

use anyhow::Result;
use thermidor_lab::home_images;
use thermidor_services::recipe::mail::mail_image;
use thermidor_tests::homes::provider::FILES;
use thermidor_tests::image_registry::stdout;

#[test]
fn the_filter_obeys_rules_lists_and_moves_and_junk_expires() -> Result<()> {
    let lab = thermidor_tests::lab("steering", &["salon"], &home_images())?;
    let mut bash = lab.radiator("salon")?.command("bash")?;
    stdout(bash.arg(format!("{FILES}/steering.sh")).arg(mail_image().reference())).map(drop)
}
