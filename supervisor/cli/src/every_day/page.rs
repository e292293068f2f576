//! `thermidor page`: links, tokens and logins of the home's web page.

use crate::apps::web::qr_code;
use crate::console::output::{Format, Output, local_time, print, table};
use clap::{Args, Subcommand, ValueEnum};
use serde::Serialize;
use std::io::IsTerminal;
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};
use thermidor_api::page::logins::{ADMIN_LINK_S, INVITATION_S, LoginList, PageInvitation};
use thermidor_api::status::VERSION;
use thermidor_api::{CommandError, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::name::UnixMs;
use thermidor_model::page::PageRole;

/// How long the radiators may take to open the port.
const PORT_OPEN_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct PageArgs {
    #[command(subcommand)]
    verb: Option<PageCommand>,
    #[command(flatten)]
    output: Output,
}

#[derive(Debug, Subcommand)]
enum PageCommand {
    /// Print a link for one device of a family member.
    ///
    /// It works once, for 7 days.
    Invite {
        /// The person's name. With that of their mail account, the page shows them that account.
        person: String,
        /// Make them an admin; the link then works for 15 minutes.
        #[arg(long)]
        admin: bool,
        #[command(flatten)]
        output: Output,
    },
    /// Print a token for the HTTP API and the metrics.
    Token {
        /// What it is for, such as `grafana`.
        name: String,
        /// What it may do.
        #[arg(long, value_enum, default_value_t = TokenRole::Read)]
        role: TokenRole,
        #[command(flatten)]
        output: Output,
    },
    /// List the devices, tokens and unused links.
    Ls(Output),
    /// Log a device out, or end a token.
    Rm {
        /// A number from `page ls`, or a name for all its devices, tokens and links.
        who: String,
    },
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum TokenRole {
    Read,
    Family,
    Admin,
}

#[derive(Debug, Serialize)]
struct LinkReport {
    version: u32,
    role: PageRole,
    expires_ms: Option<UnixMs>,
    https: Option<String>,
    http: Option<String>,
    /// The home's root certificate, as PEM.
    root: Option<String>,
}

pub fn main(paths: &Paths, args: PageArgs) -> Result<(), CommandError> {
    match args.verb {
        None => {
            let person = std::env::var("SUDO_USER").ok().filter(|user| user != "root");
            invite(paths, person.unwrap_or_else(|| "admin".to_owned()), true, args.output.format)
        }
        Some(PageCommand::Invite { person, admin, output }) => invite(paths, person, admin, output.format),
        Some(PageCommand::Token { name, role, output }) => token(paths, name, role, output.format),
        Some(PageCommand::Ls(output)) => {
            let list = client::call(paths, request::PageLogins)?;
            match output.format {
                Format::Table if list.logins.is_empty() && list.links.is_empty() => {
                    eprintln!("Nobody is logged in to the page. `thermidor page` prints a link.");
                }
                Format::Table => println!("{}", list_text(&list)),
                format => print(
                    &serde_json::json!({ "version": VERSION, "items": list.logins, "links": list.links }),
                    format,
                )?,
            }
            Ok(())
        }
        Some(PageCommand::Rm { who }) => {
            let ended = client::call(paths, request::PageRevoke { who })?;
            for login in &ended.logins {
                match &login.device {
                    Some(device) => eprintln!("{} is logged out on {device}.", login.person),
                    None => eprintln!("The token {} no longer works.", login.person),
                }
            }
            ended.links.iter().for_each(|link| eprintln!("A link for {} no longer works.", link.person));
            Ok(())
        }
    }
}

fn invite(paths: &Paths, person: String, is_admin: bool, format: Format) -> Result<(), CommandError> {
    let create =
        |role, ttl_s| client::call(paths, request::PageInvite { person: person.clone(), role, ttl_s });
    let invitation = if is_admin {
        create(PageRole::Admin, ADMIN_LINK_S)?
    } else {
        create(PageRole::Family, INVITATION_S)?
    };
    // Whoever listens in the LAN must not see an admin's link, so plain HTTP gets another one.
    let plain = if invitation.role == PageRole::Admin {
        create(PageRole::Family, ADMIN_LINK_S)?
    } else {
        invitation.clone()
    };
    warn_unless_it_answers(&invitation);

    let report = LinkReport {
        version: VERSION,
        role: invitation.role,
        expires_ms: invitation.expires_ms,
        https: invitation.secure_link(),
        http: plain.plain_link(),
        root: invitation.site.tls.as_ref().map(|tls| tls.root_pem.clone()),
    };
    if format != Format::Table {
        return print(&report, format);
    }

    print_links(&person, &invitation, &report)
}

/// Prints the link that suits the role first, and then the other one.
fn print_links(person: &str, invitation: &PageInvitation, report: &LinkReport) -> Result<(), CommandError> {
    let (first, second) = if invitation.role == PageRole::Admin {
        (&report.https, &report.http)
    } else {
        (&report.http, &report.https)
    };
    let first = first.as_ref().ok_or_else(|| CommandError::new("the page has no address yet"))?;
    if invitation.is_local {
        eprintln!(
            "warning: the home has no majority, so this link can change nothing, and works only at this radiator, until it restarts"
        );
    }

    let until = invitation.expires_ms.map(local_time).unwrap_or_default();
    eprintln!(
        "This link logs one device in as {person}, with the role {}. It works once, until {until}.\n",
        invitation.role
    );
    println!("{first}");
    if std::io::stdout().is_terminal() {
        println!("\n{}", qr_code(first)?);
    }

    // Explain the root certificate, and offer the other link.
    let (Some(second), Some(tls), Some(ip)) =
        (second, &invitation.site.tls, invitation.site.addresses.first())
    else {
        return Ok(());
    };
    let trust = format!("{}/trust", invitation.site.plain_url(*ip));
    if invitation.role == PageRole::Admin {
        eprintln!(
            "\nThe browser warns until the device trusts the home's root certificate, which is at {trust}"
        );
        eprintln!("SHA-256: {}", tls.root_fingerprint);
        eprintln!("Where the name is not found, put {ip} in its place; the browser then always warns.");
        eprintln!("\nFor the rooms alone, this link needs no certificate:\n{second}");
    } else {
        eprintln!(
            "\nIt shows the rooms and the mail settings. To change mail passwords too, install the certificate from {trust} and use this link instead:\n{second}"
        );
    }
    Ok(())
}

/// Tries the port as a device would.
fn warn_unless_it_answers(invitation: &PageInvitation) {
    let Some(address) =
        invitation.site.addresses.first().map(|ip| SocketAddr::new(*ip, invitation.site.port))
    else {
        return;
    };

    let began = Instant::now();
    while let Err(error) = TcpStream::connect_timeout(&address, PORT_OPEN_TIMEOUT) {
        if began.elapsed() >= PORT_OPEN_TIMEOUT {
            return eprintln!(
                "warning: nothing answers at {address}: {error}. A firewall must allow that port; `thermidor status` shows other causes"
            );
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn token(paths: &Paths, name: String, role: TokenRole, format: Format) -> Result<(), CommandError> {
    let role = match role {
        TokenRole::Read => PageRole::Read,
        TokenRole::Family => PageRole::Family,
        TokenRole::Admin => PageRole::Admin,
    };
    let invitation = client::call(paths, request::PageToken { name, role })?;
    warn_unless_it_answers(&invitation);

    let plain = invitation.site.addresses.first().map(|ip| invitation.site.plain_url(*ip));
    let url = if role == PageRole::Admin { invitation.site.secure_url() } else { plain }.unwrap_or_default();
    if format != Format::Table {
        let root = invitation.site.tls.map(|tls| tls.root_pem);
        return print(
            &serde_json::json!({ "version": VERSION, "role": role, "token": invitation.secret, "url": url, "root": root }),
            format,
        );
    }

    println!("{}", invitation.secret);
    eprintln!(
        "\nIt is shown only now. Send it as `Authorization: Bearer TOKEN` to {url}/api/v1/status or /metrics."
    );
    Ok(())
}

fn list_text(list: &LoginList) -> String {
    let logins = list.logins.iter().map(|login| {
        let device = match &login.device {
            Some(device) if login.over_tls => device.clone(),
            Some(device) => format!("{device}, without HTTPS"),
            None => "token".to_owned(),
        };
        let seen = login.seen_ms.and_then(|at| local_time(at).split(' ').next().map(str::to_owned));
        [
            login.number.to_string(),
            login.person.clone(),
            login.role.to_string(),
            device,
            seen.unwrap_or_else(|| "never".into()),
        ]
    });

    let links = list.links.iter().map(|link| {
        let device = format!("link, until {}", local_time(link.expires_ms));
        [link.id(), link.person.clone(), link.role.to_string(), device, "never".to_owned()]
    });
    table(["NUMBER", "NAME", "ROLE", "DEVICE", "LAST USED"], logins.chain(links))
}
