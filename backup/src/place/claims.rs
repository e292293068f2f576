//! Records which home a place belongs to. Each generation of a home leaves a signed *claim* there before it writes. The
//! claim has the names of home and place, which a recovery needs for the password. Its number counts the claims of the
//! home's earlier kits, which the present kit can't tell from those of another home.

use super::error::PlaceError;
use super::files::RepositoryFile;
use super::folder::FolderStore;
use super::http;
use super::store::Store;
use crate::recovery_kit::Kit;
use crate::vault::HomeAndVault;
use crate::vault::{BlobKind, SignedStatement, Statement, StatementBody};
use std::path::{Path, PathBuf};
use thermidor_host::durable_file::read_if_there;
use thermidor_model::backup::HOME_ITSELF;
use thermidor_model::name::{HomeName, UnixMs};

/// Claims are stored as the keys of this repository, so an append-only server keeps them.
pub(super) const CLAIMS: &str = "home.claims";

/// One copy of a home. A later copy compares as greater.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Writer {
    pub generation: u64,
    /// When that generation began.
    pub since: UnixMs,
}

/// A place that is known to have this home's backups.
pub struct OwnPlace {
    pub store: Store,
    /// The home's name when the place was prepared.
    pub home: HomeName,
    pub name: HomeName,
    pub kit: Kit,
    /// The latest copy of the home that has written there.
    pub last_writer: Writer,
    /// The folder with the heads, if the place is a copy of a friend's vault.
    pub(super) vault_records: Option<PathBuf>,
}

/// The claims at a place, as one kit sees them.
struct Claims {
    /// The latest claim that the kit has signed.
    own: Option<OwnClaim>,
    /// The number of intact claims that are not this kit's.
    others: u64,
}

struct OwnClaim {
    writer: Writer,
    file: RepositoryFile,
    statement: Statement,
}

/// Returns the statement if this kit has signed it.
pub(super) fn verify_with_kit(signed: &SignedStatement, kit: &Kit) -> Option<Statement> {
    kit.signer().ok()?.public().verify(signed).ok()
}

impl Claims {
    async fn at(store: &Store, kit: &Kit) -> Result<Self, PlaceError> {
        let mut own = Vec::new();
        let mut others = 0;
        for (file, signed) in store.statements(CLAIMS, BlobKind::Keys).await? {
            match signed.map(|signed| verify_with_kit(&signed, kit)) {
                Some(Some(claim @ Statement { generation, says: StatementBody::Mine { since }, .. })) => {
                    own.push(OwnClaim { writer: Writer { generation, since }, file, statement: claim });
                }
                Some(_) => others += 1,
                None => tracing::warn!(file = file.path(), "a claim at a place for backups is damaged"),
            }
        }
        Ok(Self { own: own.into_iter().max_by_key(|claim| claim.writer), others })
    }
}

impl OwnPlace {
    /// Opens a place with the first of these kits that it knows. Writes nothing.
    pub async fn open(mut store: Store, kits: &[Kit]) -> Result<Self, PlaceError> {
        let mut error = PlaceError::Unprepared;
        for kit in kits {
            let claims = Claims::at(&store, kit).await?;
            if let Some(OwnClaim { writer: last_writer, file, statement }) = claims.own {
                let Statement { home, vault: name, .. } = statement;
                if let Store::Folder(folder) = &mut store {
                    folder.claim = Some(file);
                }
                return Ok(Self { store, home, name, kit: kit.clone(), last_writer, vault_records: None });
            }
            if claims.others > 0 {
                error = PlaceError::Foreign;
            }
        }
        Err(error)
    }

    /// Returns the place if it has this name. Fails if it is another place of this home.
    pub fn named(self, name: &HomeName) -> Result<Self, PlaceError> {
        if self.name == *name { Ok(self) } else { Err(PlaceError::OtherPlace(self.name)) }
    }

    /// Tests a place, and claims it unless somebody has.
    pub async fn prepare(
        store: Store,
        kit: &Kit,
        home: &HomeName,
        name: &HomeName,
        writer: Writer,
    ) -> Result<Self, PlaceError> {
        let claims = Claims::at(&store, kit).await?;
        if claims.own.is_none() && claims.others == 0 {
            let place = Self {
                store,
                home: home.clone(),
                name: name.clone(),
                kit: kit.clone(),
                last_writer: writer,
                vault_records: None,
            };
            place.test().await?;
            place.add_claim(kit, writer, 0).await?;
            return Ok(place);
        }

        let place = Self::open(store, std::slice::from_ref(kit)).await?.named(name)?;
        place.claim(writer).await?;
        place.test().await?;
        Ok(place)
    }

    /// Writes a file, reads it back, and deletes it.
    pub async fn test(&self) -> Result<(), PlaceError> {
        let content = rand::random::<[u8; 32]>();
        self.store.prepare(CLAIMS).await?;
        let file =
            self.store.put(CLAIMS, BlobKind::Locks, content.into()).await.map_err(|error| match error {
                PlaceError::NotFound => PlaceError::failed("the server does not know this address"),
                error => error,
            })?;

        let part = http::whole(self.store.read(&file, 8..16).await?).await?;
        self.store.remove(&file).await?;

        if part == content[8..16] {
            Ok(())
        } else {
            Err(PlaceError::failed("it does not return what was written"))
        }
    }

    /// Makes sure that neither another home nor a later copy of this one uses the place, and shuts earlier copies out.
    pub(super) async fn claim(&self, writer: Writer) -> Result<(), PlaceError> {
        let Claims { own, others } = Claims::at(&self.store, &self.kit).await?;
        let OwnClaim { writer: last, statement, .. } = own.ok_or(PlaceError::Unprepared)?;
        if last > writer {
            return Err(PlaceError::Superseded);
        }
        if others > statement.number {
            return Err(PlaceError::Foreign);
        }

        if last < writer {
            self.add_claim(&self.kit, writer, statement.number).await?;
        }
        Ok(())
    }

    /// From now on the place opens with a new kit, and nothing is written with the present one.
    pub async fn hand_over_to(&self, kit: &Kit, writer: Writer) -> Result<(), PlaceError> {
        self.claim(writer).await?;
        self.add_claim(kit, writer, Claims::at(&self.store, kit).await?.others).await
    }

    async fn add_claim(
        &self,
        kit: &Kit,
        Writer { generation, since }: Writer,
        number: u64,
    ) -> Result<(), PlaceError> {
        let between = HomeAndVault { home: self.home.clone(), vault: self.name.clone() };
        let claim = Statement::about_home(&between, generation, number, StatementBody::Mine { since });
        let signed = kit.signer().and_then(|signer| signer.sign(&claim)).map_err(PlaceError::failed)?;
        let text = serde_json::to_string(&signed).map_err(PlaceError::failed)?;

        // Nothing opens without a claim, so two copies are stored. They must differ, since their hashes name them.
        for copy in [format!("{text}\n"), text] {
            if let Err(error) = self.store.put(CLAIMS, BlobKind::Keys, copy.into_bytes()).await {
                // Another task may have stored the same claim at the same moment.
                let stored = Claims::at(&self.store, kit).await?.own;
                if stored.is_none_or(|stored| stored.statement != claim) {
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    pub async fn is_append_only(&self) -> Result<bool, PlaceError> {
        self.store.is_append_only(CLAIMS).await
    }

    /// Finds this home's backups in a copy of a friend's vault, or of its own folder there. Blocks on the disk.
    pub fn in_vault_folder(folder: &Path, kit: &Kit) -> Result<Option<Self>, PlaceError> {
        let homes = std::fs::read_dir(folder.join("friends"))
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path());
        let mut result = Ok(None);

        for space in homes.chain([folder.to_owned()]).filter(|space| space.is_dir()) {
            let records = space.join("records");
            let Some(head) = vault_head(&records, HOME_ITSELF)? else { continue };
            if let Some(Statement { home, vault: name, generation, .. }) = verify_with_kit(&head, kit) {
                let store = Store::Folder(FolderStore::of_repositories(space.join("repo")));
                let last_writer = Writer { generation, since: 0 };
                return Ok(Some(Self {
                    store,
                    home,
                    name,
                    kit: kit.clone(),
                    last_writer,
                    vault_records: Some(records),
                }));
            }
            result = Err(PlaceError::Foreign);
        }
        result
    }
}

pub(super) fn vault_head(records: &Path, repository: &str) -> Result<Option<SignedStatement>, PlaceError> {
    let content = read_if_there(&records.join(format!("head-{repository}")))?;
    Ok(content.and_then(|content| serde_json::from_slice(&content).ok()))
}

/// The link to a copy of a friend's vault from which the radiator with that data folder has recovered its home.
pub fn vault_copy_link(data: &Path, friend: &HomeName) -> PathBuf {
    data.join("restore").join(format!("vault-of-{friend}"))
}
