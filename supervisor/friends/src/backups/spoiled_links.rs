//! Warns of symbolic links that the installed restic can't store. No proof would notice them.

use std::path::Path;
use thermidor_backup::restic::Restic;
use thermidor_model::backup::Subject;
use thermidor_model::state::Weight;
use thermidor_radiator::command_support::tell;
use thermidor_raft::Node;

pub(super) async fn warn(
    node: &Node,
    restic: &Restic,
    subject: &Subject,
    files: &Path,
) -> anyhow::Result<()> {
    let key = format!("backup-links/{subject}");
    if node.state().borrow().last_told(&key).is_none()
        && let Some(link) = restic.spoiled_link(files).await?
    {
        let text = format!(
            "{subject} has a symbolic link to a name that is not UTF-8, {link:?}, which a restore would bring back broken. \
             Install restic 0.17 or newer on all radiators, or rename the link's target"
        );
        tell(node, Weight::Mail, key, text).await;
    }
    Ok(())
}
