//! What all commands use to print, to ask and to read input.

pub mod outcome;
pub mod output;
pub mod question;
pub mod secret_input;
pub mod server_certificate;
pub mod terminal;
pub mod text_file;
