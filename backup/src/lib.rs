//! Encrypted backups on disks and servers, and at friends' homes. DESIGN.md explains how the modules work together.
//!
//! - [`job`] makes, proves, repairs and deletes the backups of one subject, and [`schedule`] decides when.
//! - [`restic`] runs restic and reads its repositories, and [`restore`] brings files back into a volume.
//! - [`vault`] keeps the backups of friends. [`place`] and [`spread`] make a disk, a server, a bucket or several
//!   friends look like one vault.
//! - [`pairing`] makes two homes friends, and [`recovery_kit`] derives the keys from the words on paper.
//! - [`tie_breaker`] lets a place or a friend decide which of two radiators goes on.
//!
//! A [`job::VaultJob`] takes the record of the backups so far, and returns the next one, also after a failure:
//!
//! ```no_run
//! use thermidor_backup::job::{FrozenFiles, VaultJob};
//! use thermidor_model::backup::BackupRecord;
//!
//! # async fn example(job: VaultJob<'_>, files: FrozenFiles<'_>, now: fn() -> u64) {
//! let record = job.back_up_files(&files, &BackupRecord::default(), now).await;
//! assert!(record.failure.is_none());
//!
//! // Later, check that the vault still has the data.
//! let record = job.audit(&record, now).await;
//! # }
//! ```

#![forbid(unsafe_code)]

pub mod generation_claim;
pub mod home_export;
pub mod job;
pub mod pairing;
pub mod place;
pub mod recovery_kit;
pub mod restic;
pub mod restore;
pub mod schedule;
pub mod spread;
pub mod tie_breaker;
pub mod vault;
pub mod vault_connection;
pub mod vault_process;
pub mod volume_files;
mod word_list;
