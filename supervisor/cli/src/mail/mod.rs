//! `thermidor mail ...`: its verbs, and the function that runs each.

pub(super) mod accounts;
mod dns;
mod import;
mod profile;
mod queue;
mod setup;

use crate::console::output::Output;
use clap::{Args, Subcommand};
use thermidor_api::CommandError;
use thermidor_host::paths::Paths;
use thermidor_model::ServiceName;

#[derive(Debug, Args)]
pub struct MailArgs {
    #[command(subcommand)]
    verb: MailCommand,
    /// Name of the mail service.
    #[arg(long, global = true, default_value = "mail")]
    service: ServiceName,
}

#[derive(Debug, Subcommand)]
enum MailCommand {
    /// Set mail up for a domain: check the line, write home.yaml and the DNS records, and start it.
    Setup(Box<setup::SetupArgs>),
    /// List, add, change and delete mail accounts.
    #[command(subcommand)]
    Account(accounts::AccountArgs),
    /// List, add and delete aliases.
    #[command(subcommand)]
    Alias(accounts::AliasArgs),
    /// List, add and delete passwords for single programs and devices.
    #[command(subcommand)]
    AppPassword(accounts::AppPasswordArgs),
    /// Show how to set up an account in a mail program, with a QR code for a phone.
    Profile(profile::ProfileArgs),
    /// Copy an old mailbox into an account.
    Import(import::MailImportArgs),
    /// Show the DNS records that mail needs, or write them.
    Dns(dns::DnsArgs),
    /// Check the DNS records, port 25, the reverse name and block lists.
    Check(Output),
    /// Show the mail that waits to be sent.
    Queue(queue::QueueArgs),
    /// Send a test message, and show what became of it.
    Test(queue::TestArgs),
}

pub fn main(paths: &Paths, MailArgs { verb, service }: MailArgs) -> Result<(), CommandError> {
    match verb {
        MailCommand::Setup(args) => setup::setup(paths, service, *args),
        MailCommand::Account(args) => accounts::account(paths, service, args),
        MailCommand::Alias(args) => accounts::alias(paths, service, args),
        MailCommand::AppPassword(args) => accounts::app_password(paths, service, args),
        MailCommand::Profile(args) => profile::profile(paths, service, args),
        MailCommand::Import(args) => import::import(paths, service, args),
        MailCommand::Dns(args) => dns::dns(paths, service, args),
        MailCommand::Check(output) => dns::check(paths, service, output.format),
        MailCommand::Queue(args) => queue::queue(paths, service, args),
        MailCommand::Test(args) => queue::test(paths, service, args),
    }
}
