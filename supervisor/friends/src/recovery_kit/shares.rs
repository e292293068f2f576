//! The recovery kit in shares, one page for each person. The shares are not stored: the home records only that they
//! exist.

use super::{ensure_kit, printed_friends, printed_notes, record_printed, today};
use thermidor_api::CommandError;
use thermidor_api::recovery::{KitShares, SharePage};
use thermidor_api::status::VERSION;
use thermidor_backup::recovery_kit::{SplitTerms, check_names};
use thermidor_host::clock::unix_ms;
use thermidor_model::friends::KitSplit;
use thermidor_raft::Node;

/// Splits the home's kit into new shares, of which any `needed` restore it.
pub async fn split_kit(node: &Node, among: &[String], needed: usize) -> Result<KitShares, CommandError> {
    let refused = |e: &dyn std::fmt::Display| CommandError::new(e.to_string());
    let persons = check_names(among).map_err(|e| refused(&e))?;
    let terms = SplitTerms::new(needed, persons.len()).map_err(|e| refused(&e))?;
    let kit = ensure_kit(node).await?;
    let state = node.state().borrow();
    let home = state.home.clone().ok_or_else(|| CommandError::new("this home is not created yet"))?;
    let shares = kit.split(terms).map_err(|e| refused(&e))?;
    let (date, friends) = (today(), printed_friends(&state));
    let mut pages = Vec::new();
    let mut split = String::new();
    for (share, person) in shares.iter().zip(persons) {
        split = share.id.to_string();
        let page =
            share.page(&person, &home, &date, &friends).map_err(|e| refused(&e))? + &printed_notes(&state);
        pages.push(SharePage { person, number: share.number, page });
    }
    let noted = KitSplit { at_ms: unix_ms(), needed: terms.needed() as u8, of: terms.of() as u8 };
    record_printed(node, None, Some(noted)).await;
    Ok(KitShares { version: VERSION, split, needed: terms.needed(), pages })
}
