//! A place that is an S3 bucket. Providers count requests, and Backblaze allows only 2,500 lists and 2,500 reads a day
//! for free. A job and its runs of restic repeat the same requests many times, so responses are cached during one task.

mod client;
mod signature;

use super::claims::CLAIMS;
use super::error::PlaceError;
use super::files::{ChunkStream, NamesAndSizes, RepositoryFile, TOP};
use super::http::{self, HttpClient};
use crate::restic::Secret;
use crate::vault::{BlobKind, BlobName};
use bytes::Bytes;
use client::{Object, S3Client};
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use signature::Credentials;
use std::collections::HashMap;
use std::ops::Range;
use std::time::{Duration, Instant};

/// The region that servers without regions accept, and Cloudflare R2 too.
const DEFAULT_REGION: &str = "us-east-1";
/// How long a cached list is used.
const LIST_AGE_MAX: Duration = Duration::from_secs(300);
/// A file of up to this many bytes is held in memory, so that its upload can be repeated.
const SMALL_FILE_MAX: u64 = 1 << 20;
/// How many objects are listed to find out whether a provider sorts its lists.
const ORDER_SAMPLE: usize = 40;

pub struct Bucket {
    client: S3Client,
    /// The prefix of the keys of all our objects.
    top: String,
    /// The cached lists. They stay locked while one is fetched, so that none from before a change is stored after it.
    lists: tokio::sync::Mutex<Lists>,
    /// The sizes of files, by key. A file never changes under its name, so neither sizes nor contents expire.
    sizes: Mutex<HashMap<String, u64>>,
    /// The configs, keys, locks, claims and heads that were read.
    contents: Mutex<HashMap<String, Bytes>>,
}

/// The files of a repository that one request lists.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Part {
    Packs,
    /// Indexes, keys, locks and snapshots.
    Others,
}

impl Part {
    fn with(kind: BlobKind) -> Self {
        if kind == BlobKind::Data { Self::Packs } else { Self::Others }
    }
}

#[derive(Default)]
struct Lists {
    /// The lists, by repository and part.
    fetched: HashMap<(String, Part), FetchedList>,
    /// Whether the provider sorts its lists, once that is known. Only a sorted list can skip the packs. Storj, for
    /// example, has an order of its own.
    are_sorted: Option<bool>,
}

struct FetchedList {
    at: Instant,
    files: Vec<BucketFile>,
}

#[derive(Clone, Copy)]
struct BucketFile {
    kind: BlobKind,
    name: BlobName,
    size: u64,
}

impl Bucket {
    /// `path` begins with the bucket's name.
    pub(super) fn new(
        http: HttpClient,
        (key_id, endpoint, region): (&str, &str, Option<&str>),
        path: &str,
        secret_key: Secret,
    ) -> Self {
        let mut folders = path.split('/').filter(|folder| !matches!(*folder, "" | "."));
        let name = folders.next().unwrap_or_default();
        let top = String::from_iter(folders.chain([TOP]).flat_map(|folder| [folder, "/"]));

        let region = region.unwrap_or(DEFAULT_REGION).into();
        let client =
            S3Client::new(http, endpoint, name, Credentials { key_id: key_id.into(), secret_key, region });
        Self { client, top, lists: Default::default(), sizes: Mutex::default(), contents: Mutex::default() }
    }

    fn key(&self, file: &RepositoryFile) -> String {
        format!("{}{}", self.top, file.path())
    }

    pub(super) async fn list(&self, repository: &str, kind: BlobKind) -> Result<NamesAndSizes, PlaceError> {
        let mut lists = self.lists.lock().await;

        // Locks, heads and claims show what others do, and what is listed after them must not be older.
        if kind == BlobKind::Locks || repository == CLAIMS {
            lists.fetched.retain(|(listed, _), _| listed != repository);
        }
        lists.fetched.retain(|_, list| list.at.elapsed() < LIST_AGE_MAX);

        let wanted = (repository.to_owned(), Part::with(kind));
        if !lists.fetched.contains_key(&wanted) {
            self.fetch(&mut lists, repository, Part::with(kind)).await?;
        }
        let of_kind = lists.fetched[&wanted].files.iter().filter(|file| file.kind == kind);
        Ok(of_kind.map(|file| (file.name, file.size)).collect())
    }

    /// Lists a part of a repository, or all of it if that takes no more requests.
    async fn fetch(&self, lists: &mut Lists, repository: &str, part: Part) -> Result<(), PlaceError> {
        const ALL: &[Part] = &[Part::Packs, Part::Others];
        let folder = format!("{}{repository}/", self.top);

        // A first sample shows whether the provider sorts its lists, or is the whole repository already.
        let mut whole = None;
        if lists.are_sorted.is_none() {
            let first = self.client.first_objects(&folder, ORDER_SAMPLE).await?;
            if first.is_truncated {
                lists.are_sorted = Some(first.contents.is_sorted_by_key(|object| &object.key));
            } else {
                whole = Some(first.contents);
            }
        }

        let (objects, parts) = match (whole, part) {
            (Some(objects), _) => (objects, ALL),
            (None, Part::Packs) => (self.client.objects(&format!("{folder}data/"), None).await?, &[part][..]),
            // `0` is the character after `/`.
            (None, Part::Others) if lists.are_sorted == Some(true) => {
                (self.client.objects(&folder, Some(format!("{folder}data0"))).await?, &[part][..])
            }
            (None, Part::Others) => (self.client.objects(&folder, None).await?, ALL),
        };

        let files = self.own_files(repository, objects);
        for &part in parts {
            let files = files.iter().copied().filter(|file| Part::with(file.kind) == part).collect();
            lists.fetched.insert((repository.to_owned(), part), FetchedList { at: Instant::now(), files });
        }
        Ok(())
    }

    /// Leaves out the objects that are not files of the repository, and remembers the sizes of the others.
    fn own_files(&self, repository: &str, objects: Vec<Object>) -> Vec<BucketFile> {
        let folder = format!("{}{repository}/", self.top);
        let own_file = |Object { key, size }| {
            let kind = BlobKind::of(key.strip_prefix(&folder)?.split('/').next()?)?;
            let name = BlobName::parse(key.rsplit('/').next()?)?;
            if key != self.key(&RepositoryFile::blob(repository, kind, name)) {
                return None;
            }
            self.sizes.lock().insert(key, size);
            Some(BucketFile { kind, name, size })
        };
        objects.into_iter().filter_map(own_file).collect()
    }

    pub(super) async fn size(&self, file: &RepositoryFile) -> Result<u64, PlaceError> {
        let Some((kind, _)) = file.blob else { return Ok(self.content(file).await?.len() as u64) };
        let key = self.key(file);
        if let Some(size) = self.sizes.lock().get(&key) {
            return Ok(*size);
        }

        // One list has all sizes, so a task that has waited for the lock may not need another.
        let mut lists = self.lists.lock().await;
        if !self.sizes.lock().contains_key(&key) {
            self.fetch(&mut lists, &file.repository, Part::with(kind)).await?;
        }
        self.sizes.lock().get(&key).copied().ok_or(PlaceError::NotFound)
    }

    pub(super) async fn read(
        &self,
        file: &RepositoryFile,
        range: Range<u64>,
    ) -> Result<ChunkStream, PlaceError> {
        if !matches!(file.blob, None | Some((BlobKind::Keys | BlobKind::Locks, _))) {
            return self.client.get(&self.key(file), Some(range)).await;
        }

        let content = self.content(file).await?;
        let clamp = |offset: u64| offset.min(content.len() as u64) as usize;
        Ok(stream::iter([Ok(content.slice(clamp(range.start)..clamp(range.end)))]).boxed())
    }

    async fn content(&self, file: &RepositoryFile) -> Result<Bytes, PlaceError> {
        let key = self.key(file);
        if let Some(known) = self.contents.lock().get(&key) {
            return Ok(known.clone());
        }

        let content = Bytes::from(http::whole(self.client.get(&key, None).await?).await?);
        self.contents.lock().insert(key, content.clone());
        Ok(content)
    }

    pub(super) async fn write(
        &self,
        file: &RepositoryFile,
        size: u64,
        chunks: ChunkStream,
    ) -> Result<(), PlaceError> {
        let key = self.key(file);
        let written = match file.blob {
            Some((_, name)) if size > SMALL_FILE_MAX => {
                self.client.put_streamed(&key, name, size, chunks).await
            }
            _ => self.client.put(&key, http::whole(chunks).await?.into()).await,
        };
        self.forget(file).await;
        written
    }

    pub(super) async fn remove(&self, file: &RepositoryFile) -> Result<(), PlaceError> {
        let removed = self.client.delete(&self.key(file)).await;
        self.forget(file).await;
        removed
    }

    /// Forgets what a change of this file has outdated. A request that has failed may have changed it too.
    async fn forget(&self, file: &RepositoryFile) {
        let key = self.key(file);
        self.lists.lock().await.fetched.retain(|(listed, _), _| *listed != file.repository);
        self.sizes.lock().remove(&key);
        self.contents.lock().remove(&key);
    }

    pub(super) async fn keeps_versions(&self) -> Result<bool, PlaceError> {
        self.client.keeps_versions().await
    }
}
