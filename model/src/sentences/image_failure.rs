//! The words with which a volume's image has failed. Its header may have them too, so they must not be reworded.

/// Whether it has failed because its disk was full.
pub fn is_disk_full(why: &str) -> bool {
    why.starts_with("the disk is full")
}
