//! One friend of a spread backup during one task: the way to its vault, and what the task has found out about it.

use super::line::{Call, CallError, SILENCE_TIMEOUT, VaultLine};
use super::share::HEADER_BYTES;
use crate::recovery_kit::Kit;
use crate::vault::{
    BlobKind, BlobName, Challenge, DeletionScope, Folder, SignedStatement, Statement, StatementBody, VERSION,
    VaultClient, VaultClientError,
};
use bytes::Bytes;
use hyper::StatusCode;
use parking_lot::{Mutex, MutexGuard};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use thermidor_host::clock::unix_ms;
use thermidor_model::backup::FailureEnds;
use thermidor_model::name::HomeName;
use thermidor_model::spread::HolderRecord;
use tokio::net::TcpStream;

/// The most bytes that a name takes in a list.
const LISTED_FILE_MAX: u64 = 128;
/// How often a statement is signed again because another one was faster.
const SIGN_RETRIES_MAX: u32 = 3;

pub type Blob = (BlobKind, BlobName);

/// The way to a friend's vault.
pub struct HolderAccess {
    /// The local address that leads to the vault.
    pub at: SocketAddr,
    /// This home's name at the friend's.
    pub home: HomeName,
    /// The kit that the friend knows.
    pub kit: Kit,
    pub read_only: bool,
    /// This radiator's file with the retention challenges about that friend's shares.
    pub challenges: PathBuf,
}

pub(super) struct Holder {
    pub name: HomeName,
    /// The friend's record as it was when the task began.
    pub record: HolderRecord,
    pub access: HolderAccess,
    pub folder: Folder,
    /// How many requests to the friend are under way.
    pub busy: AtomicUsize,
    line: VaultLine,
    findings: Mutex<Findings>,
}

/// What a task has found out about a friend.
#[derive(Default)]
pub(super) struct Findings {
    /// Whether the last request to the friend failed for lack of a connection.
    pub is_silent: bool,
    /// Whether the friend has all that the newest head names, so that new files go there.
    pub is_in_step: bool,
    /// Whether the friend has missed a file of this task, and gets no more.
    pub is_left_out: bool,
    /// The common number of the friend's head.
    pub head: Option<u64>,
    pub damaged: BTreeSet<Blob>,
    /// Whether the friend's vault has checked all files since the last damage was found.
    pub is_checked: bool,
    /// Whether the friend has refused a file for lack of room.
    pub is_full: bool,
    /// Whether the friend has left its last retention challenges unanswered.
    pub evades_challenges: bool,
    /// The files that the friend has acknowledged while it was filled.
    pub filled: Vec<Blob>,
    /// Why the friend takes no shares, as text that follows its name.
    pub problem: Option<(FailureEnds, String)>,
    /// What the friend has lost or changed, as text that follows its name.
    pub fault: Option<String>,
    /// The challenges that were drawn during this task.
    pub challenges: Vec<Challenge>,
}

#[derive(Deserialize)]
struct ListedFile {
    name: BlobName,
    size: u64,
}

/// Counts a request until it ends or is dropped.
struct BusyGuard<'a>(&'a AtomicUsize);

impl Drop for BusyGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl From<VaultClientError> for CallError {
    fn from(error: VaultClientError) -> Self {
        match error {
            VaultClientError::Refused { status, reason } => Self::Refused(status, reason),
            error => Self::Silent(error.to_string()),
        }
    }
}

impl Holder {
    pub fn new(name: HomeName, record: HolderRecord, access: HolderAccess, folder: Folder) -> Self {
        let blob = |text: &String| {
            let (kind, name) = text.split_once('/')?;
            BlobKind::of(kind).zip(BlobName::parse(name))
        };
        let mut findings = Findings {
            damaged: record.damaged.iter().filter_map(blob).collect(),
            is_checked: record.is_checked,
            evades_challenges: record.unanswered_since.is_some(),
            ..Findings::default()
        };

        if access.read_only {
            let reason = format!(
                "accepts no backup until somebody there confirms the recovery of this home with `thermidor friend confirm {}`",
                access.home
            );
            findings.problem = Some((FailureEnds::ByItself, reason));
        }

        let line = VaultLine::new(access.at, access.home.clone());
        Self { name, record, access, folder, busy: AtomicUsize::new(0), line, findings: Mutex::new(findings) }
    }

    pub fn findings(&self) -> MutexGuard<'_, Findings> {
        self.findings.lock()
    }

    /// Whether anything may be sent to the friend.
    pub fn is_writable(&self) -> bool {
        !self.record.is_former && !self.access.read_only && !self.findings().is_silent
    }

    pub fn takes_new_files(&self) -> bool {
        let findings = self.findings();
        findings.is_in_step && !findings.is_left_out
    }

    pub fn has_damaged(&self, blob: Blob) -> bool {
        self.findings().damaged.contains(&blob)
    }

    pub fn blame(&self, what: String) {
        tracing::warn!(friend = %self.name, folder = %self.folder, "a friend of a spread backup {what}");
        self.findings().fault.get_or_insert(what);
    }

    /// Blames the friend for a file, which counts as missing from now on and is replaced by the next filling.
    pub fn blame_for(&self, blob @ (kind, name): Blob) {
        if self.findings().damaged.insert(blob) {
            self.findings().is_checked = false;
            self.blame(format!("has lost or changed the file {}/{}", kind.as_str(), name.short()));
        }
    }

    /// Records why the friend has not taken something.
    pub fn record_error(&self, error: &CallError) {
        use FailureEnds::{ByAPerson, ByItself};
        let trouble = match error {
            CallError::Refused(StatusCode::INSUFFICIENT_STORAGE, reason) => (
                ByAPerson,
                format!("has no room left ({reason}): ask its admin to raise `lend` or to make room"),
            ),
            CallError::Refused(StatusCode::FORBIDDEN, _) => {
                (ByAPerson, format!("{error}. Put another friend in its place in `spread:`"))
            }
            _ => (ByItself, error.to_string()),
        };

        tracing::info!(friend = %self.name, folder = %self.folder, "a friend of a spread backup {}", trouble.1);
        let mut findings = self.findings();
        findings.is_full |= matches!(error, CallError::Refused(StatusCode::INSUFFICIENT_STORAGE, _));
        findings.problem = Some(trouble);
    }

    /// Records whether the friend has responded, and passes the response on.
    fn record_response<T>(&self, response: Result<T, CallError>) -> Result<T, CallError> {
        self.findings().is_silent = matches!(response, Err(CallError::Silent(_)));
        if let Err(error @ CallError::Silent(_)) = &response {
            self.record_error(error);
        }
        response
    }

    pub async fn request(&self, call: Call) -> Result<Bytes, CallError> {
        self.busy.fetch_add(1, Ordering::Relaxed);
        let _busy = BusyGuard(&self.busy);
        self.record_response(self.line.request(&call).await)
    }

    /// Makes requests beyond restic's protocol.
    pub async fn with_client<T, Work: Future<Output = Result<T, VaultClientError>>>(
        &self,
        work: impl FnOnce(VaultClient) -> Work,
    ) -> Result<T, CallError> {
        let done = async {
            let stream =
                TcpStream::connect(self.access.at).await.map_err(|e| CallError::Silent(e.to_string()))?;
            let home = self.access.home.clone();
            let vault = self.name.clone();
            Ok(work(VaultClient::handshake(stream, home, vault, SILENCE_TIMEOUT).await?).await?)
        };
        self.record_response(done.await)
    }

    /// The path of something in the friend's repository, now or at a past time in seconds since the Unix epoch.
    pub fn path(&self, as_of: Option<u64>, below: &str) -> String {
        let past = as_of.map(|time| format!("-/as-of/{time}/")).unwrap_or_default();
        format!("{past}{}/{below}", self.folder)
    }

    pub fn blob_path(&self, as_of: Option<u64>, (kind, name): Blob) -> String {
        self.path(as_of, &format!("{}/{name}", kind.as_str()))
    }

    /// The names and sizes of the friend's files of one kind; none if it has no such repository.
    pub async fn list(
        &self,
        as_of: Option<u64>,
        kind: BlobKind,
        names_max: u64,
    ) -> Result<BTreeMap<BlobName, u64>, CallError> {
        let path = self.path(as_of, &format!("{}/", kind.as_str()));
        let response = match self.request(Call::get(path, names_max * LISTED_FILE_MAX)).await {
            Err(error) if error.is_not_found() => return Ok(BTreeMap::new()),
            response => response,
        };

        let parse = |json: Bytes| {
            serde_json::from_slice(&json).map_err(|e| CallError::Silent(format!("an invalid list: {e}")))
        };
        let listed: Vec<ListedFile> =
            response.and_then(parse).inspect_err(|error| self.record_error(error))?;
        Ok(listed.into_iter().map(|entry| (entry.name, entry.size)).collect())
    }

    /// Stores a file, which has a header if it is a share.
    pub async fn store(&self, blob: Blob, (header, content): (Bytes, Bytes)) -> Result<(), CallError> {
        self.request(Call::post(self.blob_path(None, blob), (header, content.clone()))).await?;
        self.record_intact(blob, &content);
        Ok(())
    }

    /// Records that the friend has just taken or sent this file, or this block of a share. A challenge is drawn while
    /// the home has the content at hand.
    pub fn record_intact(&self, blob: Blob, content: &[u8]) {
        self.findings().damaged.remove(&blob);
        if let (BlobKind::Data, pack) = blob {
            let challenge =
                Challenge::about_file(BlobKind::Data, pack, HEADER_BYTES as u64, content, &mut rand::rng());
            self.findings().challenges.push(challenge);
        }
    }

    /// Signs a head or a deletion list for this vault and sends it. Each vault has numbers of its own, so none can use
    /// up those of the others.
    pub async fn send_statement(
        &self,
        generation: u64,
        says: StatementBody,
        scope: Option<DeletionScope>,
    ) -> Result<(), CallError> {
        let home = self.access.home.clone();
        let vault = self.name.clone();
        let folder = self.folder.to_string();
        let mut statement =
            Statement { version: VERSION, home, vault, generation, number: unix_ms(), folder, says, scope };

        let mut refused = 0;
        self.with_client(|mut client| async move {
            loop {
                let signed: Result<SignedStatement, _> =
                    self.access.kit.signer().and_then(|key| key.sign(&statement));
                let signed = signed.map_err(VaultClientError::Forged)?;

                let sent = match statement.says {
                    StatementBody::Head(_) => client.send_head(&self.folder, &signed).await,
                    _ => client.announce(&signed).await,
                };
                match sent.as_ref().err().and_then(VaultClientError::last_accepted_number) {
                    Some(last) if refused < SIGN_RETRIES_MAX => {
                        refused += 1;
                        statement.number = last.saturating_add(1).max(unix_ms());
                    }
                    _ => return sent,
                }
            }
        })
        .await
    }
}
