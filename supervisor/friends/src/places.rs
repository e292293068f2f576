//! Opens the places of `backup_places:`. A disk is used through whichever radiator has it.

use anyhow::Context as _;
use bytes::Bytes;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use thermidor_api::CommandError;
use thermidor_api::backups::PreparedPlace;
use thermidor_backup::place::{
    FolderRequest, FolderResponse, FolderStore, OwnPlace, PlaceError, Store, Writer, prepare_folder,
};
use thermidor_backup::recovery_kit::Kit;
use thermidor_backup::restic::Secret;
use thermidor_model::NodeId;
use thermidor_model::backup::BackupRecord;
use thermidor_model::name::HomeName;
use thermidor_model::place_address::PlaceKind;
use thermidor_model::spec::BackupPlaceSpec;
use thermidor_model::state::State;
use thermidor_radiator::home_keys;
use thermidor_radiator::member_call::{Body, BodyError, MemberCall, MemberError, call};
use thermidor_raft::Node;

const CALL_TIMEOUT: Duration = FolderRequest::TIMEOUT.saturating_add(Duration::from_secs(5));

/// A request to the radiator that has a place's folder.
pub struct FolderCall(HomeName, FolderRequest);

/// The response to a [`FolderCall`].
pub struct FolderReply(Result<FolderResponse, PlaceError>);

impl MemberCall for FolderCall {
    const NAME: &'static str = "backup-folder";
    type Response = FolderReply;
}

/// Encodes a line of JSON, followed by a chunk of a file.
fn encode_body(head: &impl Serialize, content: &[u8]) -> Result<Bytes, BodyError> {
    Ok([&serde_json::to_vec(head)?[..], b"\n", content].concat().into())
}

fn decode_body<T: DeserializeOwned>(bytes: &Bytes) -> Result<(T, Bytes), BodyError> {
    let end = bytes.iter().position(|byte| *byte == b'\n').ok_or(BodyError::Incomplete)?;
    Ok((serde_json::from_slice(&bytes[..end])?, bytes.slice(end + 1..)))
}

impl Body for FolderCall {
    fn to_bytes(&self) -> Result<Bytes, BodyError> {
        encode_body(&(&self.0, &self.1), &self.1.content)
    }

    fn from_bytes(bytes: Bytes) -> Result<Self, BodyError> {
        let ((name, mut request), content) = decode_body::<(HomeName, FolderRequest)>(&bytes)?;
        request.content = content;
        Ok(Self(name, request))
    }
}

impl Body for FolderReply {
    fn to_bytes(&self) -> Result<Bytes, BodyError> {
        encode_body(&self.0, self.0.as_ref().map_or(&[], |answer| &answer.content))
    }

    fn from_bytes(bytes: Bytes) -> Result<Self, BodyError> {
        let (mut answer, content) = decode_body::<Result<FolderResponse, PlaceError>>(&bytes)?;
        if let Ok(answer) = &mut answer {
            answer.content = content;
        }
        Ok(Self(answer))
    }
}

/// Handles another radiator's request. Only a folder that home.yaml names can be reached this way.
pub async fn handle_folder_call(
    node: &Node,
    FolderCall(name, request): FolderCall,
) -> anyhow::Result<FolderReply> {
    let state = node.state().borrow();
    let Some(PlaceKind::Folder(path)) = state.backup_place(&name).map(|place| place.address.kind()) else {
        anyhow::bail!("it does not know the place {name} yet");
    };
    Ok(FolderReply(request.carry_out(path).await))
}

/// A store whose requests go to the radiator that has the folder.
fn folder_at(node: &Node, radiator: NodeId, name: &HomeName, path: &str) -> Store {
    let node = node.clone();
    let name = name.clone();
    let path = path.to_owned();
    Store::Folder(FolderStore::through(
        Some(radiator),
        Arc::new(move |request| {
            let node = node.clone();
            let request = FolderCall(name.clone(), request);
            let path = path.clone();
            async move {
                let silent = |error: MemberError| {
                    let radiator = node.state().borrow().name_of(radiator);
                    tracing::debug!(%radiator, "can't ask for a backup disk: {error}");
                    PlaceError::RadiatorSilent { radiator, path }
                };
                call(&node, radiator, &request, CALL_TIMEOUT).await.map_err(silent)?.0
            }
            .boxed()
        }),
    ))
}

/// The radiator that has an open place, if that is a disk.
pub fn radiator_with_disk(node: &Node, place: &OwnPlace) -> Option<NodeId> {
    let Store::Folder(folder) = &place.store else { return None };
    Some(folder.radiator.unwrap_or(node.id()))
}

/// How this generation of the home identifies itself when it writes to a place.
pub fn writer(state: &State) -> Writer {
    Writer { generation: state.generation, since: state.generation_ms }
}

/// Opens the secret with a place's password. Returns `None` if the place needs none.
pub fn sealed_password(
    node: &Node,
    state: &State,
    place: &BackupPlaceSpec,
) -> anyhow::Result<Option<Secret>> {
    let open = |name| home_keys::open_named(node, state, name).context("its password is not available");
    Ok(place.password.as_ref().map(open).transpose()?.map(Secret::new))
}

/// Opens a place with the first of these kits that it knows.
pub async fn open(node: &Node, state: &State, name: &HomeName, kits: &[Kit]) -> anyhow::Result<OwnPlace> {
    let place = state.backup_place(name).with_context(|| format!("home.yaml has no place {name}"))?;
    let open_store = |store| async move { OwnPlace::open(store, kits).await?.named(name) };
    let mut errors = match open_store(Store::of(place, sealed_password(node, state, place)?).await?).await {
        Ok(own) => return Ok(own),
        Err(error) => vec![error],
    };

    // A disk may be at another radiator.
    if let PlaceKind::Folder(path) = place.address.kind() {
        let others = state.radiators().filter(|(id, _)| **id != node.id());
        let mut attempts =
            FuturesUnordered::from_iter(others.map(|(id, _)| open_store(folder_at(node, *id, name, path))));
        while let Some(attempt) = attempts.next().await {
            match attempt {
                Ok(own) => return Ok(own),
                Err(error) => errors.push(error),
            }
        }
    }

    // The error of a radiator that has the disk is the most informative.
    errors.sort_by_key(|error| {
        (matches!(error, PlaceError::NotMounted(_)), matches!(error, PlaceError::RadiatorSilent { .. }))
    });
    let error = match (errors.swap_remove(0), place.address.kind()) {
        (cause @ (PlaceError::Unprepared | PlaceError::NotMounted(_)), _) if !state.has_backups_at(name) => {
            PlaceError::NotSetUp { cause: cause.into(), name: name.clone() }
        }
        (PlaceError::OtherPlace(other), PlaceKind::Folder(path)) => {
            PlaceError::OtherDisk { path: path.clone(), other }
        }
        (error, _) => error,
    };
    Err(error.into())
}

/// The record of a task that has just failed, with what was wrong with its place, if that was the cause.
pub fn with_fault(mut record: BackupRecord, error: Option<&PlaceError>) -> BackupRecord {
    if let Some(failure) = &mut record.failure {
        failure.place_fault = error.and_then(PlaceError::fault);
    }
    record
}

/// Tests a place from this radiator, and claims it for the home. If the home has had backups under this name, the
/// place must open as that one instead, so that an empty disk or bucket can't take its name. Without `password` the
/// sealed one is used.
pub async fn prepare(
    node: &Node,
    data: &Path,
    kit: Kit,
    (name, place): (&HomeName, &BackupPlaceSpec),
    password: Option<String>,
) -> Result<PreparedPlace, CommandError> {
    let state = node.state().borrow();
    let prepared = async {
        let home = state.home.as_ref().context("this home is not created yet")?;
        let password = match password {
            Some(given) => Some(Secret::new(given)),
            None => sealed_password(node, &state, place)?,
        };

        let mut device = None;
        if let PlaceKind::Folder(path) = place.address.kind().clone() {
            let data = data.to_owned();
            device = Some(
                tokio::task::spawn_blocking(move || prepare_folder(&path, &[Path::new("/"), &data]))
                    .await??,
            );
        }

        let store = Store::of(place, password).await?;
        let own = if state.has_backups_at(name) {
            let own = OwnPlace::open(store, &[kit]).await?.named(name)?;
            own.test().await?;
            own
        } else {
            OwnPlace::prepare(store, &kit, home, name, writer(&state)).await?
        };
        anyhow::Ok(PreparedPlace {
            device,
            free_bytes: own.store.free_bytes().await?,
            is_append_only: own.is_append_only().await?,
            keeps_versions: own.store.keeps_versions().await?,
        })
    };
    prepared.await.map_err(|error| preparation_failure(&state, place, &error))
}

/// Explains why a place could not be prepared, with a hint if it belongs to another place or home.
fn preparation_failure(state: &State, place: &BackupPlaceSpec, error: &anyhow::Error) -> CommandError {
    let refusal =
        CommandError::new(format!("can't back up to {}: {error:#}; nothing was changed", place.address));
    match error.downcast_ref() {
        Some(PlaceError::OtherPlace(other))
            if state.backup_place(other).is_some_and(|it| it.address.kind() == place.address.kind()) =>
        {
            refusal.with_hint(format!(
                "{other} is there now: put the new disk in its place, or choose another folder"
            ))
        }
        Some(PlaceError::OtherPlace(other)) if state.is_place(other) => refusal.with_hint(format!(
            "if {other} has moved there, change `backup_places.{other}.address` with `thermidor edit`"
        )),
        Some(PlaceError::OtherPlace(other)) => {
            refusal.with_hint(format!("add `--name {other}` to go on with those"))
        }
        Some(PlaceError::Foreign) => refusal.with_hint(
            "choose another folder there; `thermidor recover --help` shows how to get that home back",
        ),
        _ => refusal,
    }
}
