//! `thermidor mail queue` and `thermidor mail test`.

use crate::console::output::{Format, Output, local_time, print, print_line, table};
use crate::console::question::confirmed;
use clap::{Args, Subcommand};
use serde_json::json;
use std::time::{Duration, Instant};
use thermidor_api::format::bytes;
use thermidor_api::mail::queue::{
    AttemptEnd, DeliveryAttempt, FollowTest, List, MailQueue, QueueRequest, Remove, Retry, SendTest, SentTest,
};
use thermidor_api::status::VERSION;
use thermidor_api::{CommandError, TypedRequest, client, request};
use thermidor_host::paths::Paths;
use thermidor_model::ServiceName;

/// This is enough for a port that is blocked at several addresses, and for the relay after that.
const TEST_TIMEOUT: Duration = Duration::from_secs(300);

const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub struct QueueArgs {
    #[command(subcommand)]
    verb: Option<QueueVerb>,
}

#[derive(Debug, Subcommand)]
enum QueueVerb {
    /// List the messages that wait, and why.
    Ls(Output),
    /// Try to deliver waiting messages now.
    Retry {
        /// Messages, as `ls` names them; all if there is none.
        ids: Vec<String>,
    },
    /// Delete waiting messages; their senders are not told.
    Rm {
        /// Messages, as `ls` names them.
        #[arg(required = true)]
        ids: Vec<String>,
        /// Do not ask.
        #[arg(long, short)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
pub struct TestArgs {
    /// Address to send the message to.
    address: String,
    /// Its sender; by default the account that gets postmaster's mail.
    #[arg(long, value_name = "ADDRESS")]
    from: Option<String>,
}

fn send_request<A: TypedRequest<Table = QueueRequest>>(
    paths: &Paths,
    service: &ServiceName,
    request: A,
) -> Result<A::Response, CommandError> {
    client::call(paths, request::Mail { service: service.clone(), request })
}

pub fn queue(paths: &Paths, service: ServiceName, args: QueueArgs) -> Result<(), CommandError> {
    match args.verb.unwrap_or(QueueVerb::Ls(Output::TABLE)) {
        QueueVerb::Ls(Output { format, .. }) => {
            let queue: MailQueue = send_request(paths, &service, List)?;
            if format != Format::Table {
                return print(
                    &json!({ "version": VERSION, "items": queue.messages, "held": queue.held }),
                    format,
                );
            }
            print_line(&queue_text(&queue));
        }
        QueueVerb::Retry { ids } => {
            send_request(paths, &service, Retry { ids })?;
            eprintln!("delivery is tried now: `thermidor mail queue` shows what still waits");
        }
        QueueVerb::Rm { ids, yes } => {
            if !yes && !confirmed(&format!("Delete {} for good?", ids.join(", ")))? {
                return Err(
                    CommandError::new("nothing was deleted").with_hint("`--yes` deletes without asking")
                );
            }
            send_request(paths, &service, Remove { ids })?;
        }
    }
    Ok(())
}

fn queue_text(queue: &MailQueue) -> String {
    let rows = queue.messages.iter().flat_map(|message| {
        message.recipients.iter().map(move |to| {
            [
                message.id.clone(),
                local_time(message.arrived_ms),
                bytes(message.bytes),
                message.sender.clone(),
                to.address.clone(),
                to.delay_reason.clone().unwrap_or_else(|| "it is being delivered".to_owned()),
            ]
        })
    });
    let own = if queue.messages.is_empty() {
        "no mail waits".to_owned()
    } else {
        table(["ID", "SINCE", "SIZE", "FROM", "TO", "WHY"], rows)
    };

    let mut lines = vec![own];
    for held in &queue.held {
        lines.push(format!("held for {}: {} sealed, {}", held.home, held.messages, bytes(held.bytes)));
    }
    lines.join("\n")
}

pub fn test(paths: &Paths, service: ServiceName, args: TestArgs) -> Result<(), CommandError> {
    let TestArgs { address, from } = args;
    let sent: SentTest = send_request(paths, &service, SendTest { to: address.clone(), from })?;
    eprintln!("sending from {} to {address}", sent.from);

    let began = Instant::now();
    let mut shown = 0;
    let not_delivered = || {
        CommandError::new("the message is not delivered yet")
            .with_hint("it is tried again by itself: `thermidor mail queue` shows it while it waits")
    };
    while began.elapsed() < TEST_TIMEOUT {
        std::thread::sleep(POLL_INTERVAL);
        let attempts: Vec<DeliveryAttempt> =
            send_request(paths, &service, FollowTest { token: sent.token.clone() })?;
        for attempt in attempts.iter().skip(shown) {
            print_line(&format!("{}: {}", attempt.server.as_deref().unwrap_or("no server"), attempt.answer));
            match attempt.end {
                AttemptEnd::Sent => return Ok(()),
                AttemptEnd::Rerouted => eprintln!("waiting for the try through the relay"),
                AttemptEnd::Deferred => return Err(not_delivered()),
                AttemptEnd::Returned => {
                    return Err(CommandError::new(format!("the message was returned to {}", sent.from))
                        .with_hint("`thermidor mail check` looks for the usual reasons"));
                }
            }
        }
        shown = attempts.len();
    }
    Err(not_delivered())
}
