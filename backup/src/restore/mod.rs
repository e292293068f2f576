//! Fetches the files of a backup, and puts them in the place of a volume's present ones or merges them into these.
//! Restored files are first collected beside the data. Nothing is changed before they are complete, and the present
//! files are kept.

mod backed_up_databases;
mod chunks;
mod claim;
mod contents;
mod damage;
mod excluded;
mod fetch;
mod free_space;
mod mail_lists;
mod mail_uids;
mod maildir;
mod merge;
mod metadata;
mod replaced_part;
mod selection;
mod set_aside;
mod staging;
mod swap;
mod unchanged;

pub use backed_up_databases::{DatabaseAtPath, NamedDatabase, database_owning, left_alone};
pub use chunks::FetchProgress;
pub use claim::FolderClaim;
pub use contents::{Contents, ListedSize, NeededSpace};
pub use damage::{Damage, DamagedFiles};
pub use excluded::put_back_excluded;
pub use free_space::{NotEnoughSpace, check_space, free_for_restore, free_for_test_restore, stored_bytes};
pub use mail_uids::{PresentMail, prepare_mailboxes, renew_mailboxes};
pub use merge::{MergeResult, merge};
pub use metadata::FileMetadata;
pub use selection::{PresentFiles, Selection};
pub use set_aside::{carry_set_aside, count_sets_aside, keep_only_changes};
pub use staging::{delete_kept_files, discard_restored, new_staging, staging, sync_staging};
pub use swap::{
    ExchangeResult, exchange, exchange_part, finish, has_data, has_restore_entries, has_restored, next_files,
    source,
};
pub use unchanged::link_unchanged;

#[cfg(test)]
mod database_tests;
#[cfg(test)]
mod mail_devices_tests;
#[cfg(test)]
mod tests;
