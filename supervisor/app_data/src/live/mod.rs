//! Files that go into and out of a volume which its app already uses: `thermidor cp`, and the edits that `apply` sends.

mod app_tree;
pub mod container_paths;
pub mod copy_in;
pub mod copy_out;
pub mod database_copy;
mod database_upload;
mod edited_databases;
pub mod edits;
pub mod followed;
pub mod requests;
mod upload;
pub mod volume_end;
pub mod writers;
