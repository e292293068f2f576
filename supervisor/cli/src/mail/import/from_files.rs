//! Imports mail from files on this machine. The command itself stores the messages, wherever mail runs.

use super::AccountImports;
use crate::arguments::runtime;
use crate::console::output::print_line;
use crate::console::question::ensure_confirmed;
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use std::fs::File;
use std::path::Path;
use std::time::{Duration, Instant};
use thermidor_api::CommandError;
use thermidor_api::format::bytes;
use thermidor_api::mail::imports::{Access, Address};
use thermidor_mail_import::files::{
    DECRYPTION_HINT, FileReport, LabelRule, MailFiles, copy_files, count_messages, survey,
};
use thermidor_mail_import::{ImportError, MailboxAccess, OwnMailbox};
use thermidor_model::mail::imports::ImportCounts;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// The import gives up after so many attempts that store nothing, which gives a move or a failover time to end.
const ATTEMPTS_MAX: u32 = 20;
const RETRY_DELAY: Duration = Duration::from_secs(3);

pub(super) fn import(
    imports: &AccountImports<'_>,
    from: &Path,
    again: bool,
    labels: Vec<LabelRule>,
    yes: bool,
) -> Result<(), CommandError> {
    let files = survey(from).map_err(|e| CommandError::new(e.to_string()))?;
    let _lock = lock(from)?;
    let request_access = |again: bool| imports.request(Access { account: imports.account.clone(), again });
    // Asking for the address refuses a wrong account at once. The access is requested later, or it would run out while
    // a large export is counted.
    imports.request(Address { account: imports.account.clone() })?;

    eprintln!("Counting the messages in {}", from.display());
    let files = files
        .with_label_rules(labels)
        .map_err(|e| CommandError::new(format!("--label: {e}; nothing was copied")))?;
    for note in files.notes() {
        eprintln!("note: {note}");
    }
    if files.needs_label_rules() {
        confirm_unknown_language(yes)?;
    }
    let total = count_messages(&files);
    let runtime = runtime()?;
    let mut access: Result<MailboxAccess, ImportError> = Ok(request_access(again)?);
    eprintln!("0 of {total} messages");

    let mut copied = 0;
    let mut copied_bytes = 0;
    let mut attempts = 0;
    let mut has_encrypted = false;
    let (mut counts, deleted) = loop {
        let mut counts = ImportCounts::default();
        let result = access.and_then(|access| {
            runtime.block_on(attempt(&files, total, &access, &mut counts, &mut has_encrypted))
        });
        let error = match result {
            Ok(deleted) => break (counts, deleted),
            Err(error) => error,
        };

        copied += counts.copied;
        copied_bytes += counts.copied_bytes;
        attempts = if counts.copied > 0 { 1 } else { attempts + 1 };
        if attempts == ATTEMPTS_MAX || !matches!(error, ImportError::Broken(_)) {
            return Err(CommandError::new(format!("the import stops after {copied} messages: {error}"))
                .with_hint("the same command goes on from there, and doubles nothing"));
        }
        eprintln!("{error}; trying again");
        std::thread::sleep(RETRY_DELAY);
        // The last access may have run out, and a refused login would end the import.
        access = request_access(false).map_err(|e| ImportError::Broken(e.to_string()));
    };

    counts.known = counts.known.saturating_sub(copied);
    counts.copied += copied;
    print_line(&format!("{} ({})", counts.totals(), bytes(counts.copied_bytes + copied_bytes)));
    if deleted > 0 {
        print_line(&format!("{deleted} left out, which the mail program had deleted"));
    }
    if has_encrypted {
        return Err(
            CommandError::new("the encrypted messages could not be copied").with_hint(DECRYPTION_HINT)
        );
    }
    if counts.left_behind > 0 {
        return Err(CommandError::new("not everything could be copied").with_hint(
            "if mail is among what is named above, remove the cause and run this again: it doubles nothing",
        ));
    }
    Ok(())
}

/// Asks whether to import a Google Takeout whose labels are in an unknown language. This needs consent, because a
/// later import doesn't sort the messages again.
fn confirm_unknown_language(yes: bool) -> Result<(), CommandError> {
    eprintln!(
        "warning: the language of this Takeout is unknown, so its inbox may become an ordinary folder, and unread \
         marks and stars may become keywords. Say what Gmail's labels mean with `--label 'LABEL=inbox'`, and likewise \
         with sent, drafts, trash, spam, unread, starred and ignore"
    );
    if yes {
        return Ok(());
    }
    ensure_confirmed("Import it without that?", Some("run it again with `--label`, or with `--yes`"))
}

/// Locks the files to import, because two commands that read the same mail at once would both store it.
fn lock(from: &Path) -> Result<File, CommandError> {
    let file =
        File::open(from).map_err(|e| CommandError::new(format!("can't read {}: {e}", from.display())))?;
    // Other errors mean that its file system has no locks.
    if flock(&file, FlockOperation::NonBlockingLockExclusive) == Err(Errno::WOULDBLOCK) {
        return Err(CommandError::new(format!(
            "another import or a mail program is using {}",
            from.display()
        ))
        .with_hint("wait until it has ended"));
    }
    Ok(file)
}

/// Makes one attempt to copy all files. Returns how many messages were left out because they had been deleted.
async fn attempt(
    files: &MailFiles,
    total: u64,
    access: &MailboxAccess,
    counts: &mut ImportCounts,
    has_encrypted: &mut bool,
) -> Result<u64, ImportError> {
    let mut own = OwnMailbox::open(access).await?;
    let mut last_shown = Instant::now();

    let report = |report: FileReport<'_>| match report {
        FileReport::LeftBehind(what) => eprintln!("left behind: {what}"),
        FileReport::Encrypted => *has_encrypted = true,
        FileReport::Note(what) => eprintln!("note: {what}"),
        FileReport::Progress(so_far) if last_shown.elapsed() >= PROGRESS_INTERVAL => {
            let dealt_with = so_far.dealt_with();
            eprintln!("{dealt_with} of {} messages: {}", total.max(dealt_with), so_far.totals());
            last_shown = Instant::now();
        }
        FileReport::Progress(_) => {}
    };
    copy_files(files, &mut own, counts, report).await
}
