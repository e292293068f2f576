//! `thermidor mail account ...`.

use crate::api::{CommandError, Request, client};
use crate::cli::secret_input::read_secret;
use crate::paths::Paths;
use clap::Subcommand;
use thermidor_model::ServiceName;

#[derive(Debug, Subcommand)]
pub enum AccountArgs {
    /// List all accounts.
    Ls(crate::cli::output::Output),
    /// Add an account; its password is read from standard input.
    Add {
        /// Part of the address before the @, such as `marie` of marie@example.org.
        account: String,
        /// Another name whose mail the account receives; repeat for several.
        #[arg(long)]
        alias: Vec<String>,
    },
    /// Change an account's password, which is read from standard input.
    Password {
        /// Part of the address before the @.
        account: String,
    },
    /// Delete an account; its mail stays on the volume.
    Rm {
        /// Part of the address before the @.
        account: String,
    },
}

pub fn account(paths: &Paths, service: ServiceName, verb: AccountArgs) -> Result<(), CommandError> {
    let request = match verb {
        AccountArgs::Ls(output) => return crate::cli::show::mail_accounts(paths, service, output.format),
        AccountArgs::Add { account, alias } => {
            let password = Some(read_secret(&format!("password of {account}: "))?);
            Request::MailAccount { service, account, password, aliases: Some(alias), remove: false }
        }
        AccountArgs::Password { account } => {
            let password = Some(read_secret(&format!("new password of {account}: "))?);
            Request::MailAccount { service, account, password, aliases: None, remove: false }
        }
        AccountArgs::Rm { account } => {
            Request::MailAccount { service, account, password: None, aliases: None, remove: true }
        }
    };
    client::ask(paths, &request).map(drop)
}
