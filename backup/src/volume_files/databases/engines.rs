//! What the files of each database engine look like.
//!
//! In a pattern, `*` stands for any text, `?` for one character and `#` for a number.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};

/// How many bytes at the beginning of a file identify its engine.
pub const HEAD_BYTES: usize = 64;

/// An engine that keeps a database in one file of any name, with companions such as a log beside it.
#[derive(Debug)]
pub(super) struct FileEngine {
    pub name: &'static str,
    /// The main file has one of these bytes at its offset.
    magic: &'static [(usize, &'static [u8])],
    pub companions: &'static [Companion],
    /// A log begins with one of these. They identify the engine even if the main file is missing, damaged or
    /// encrypted.
    log_magic: &'static [&'static [u8]],
}

/// How the name of a companion follows from that of the main file.
#[derive(Debug)]
pub(super) enum Companion {
    Suffix(&'static str),
    BeforeExtension(&'static str),
    /// The main file has the first ending, and the companion the second one instead.
    Ending(&'static str, &'static str),
}

/// An engine that keeps a database in many entries of one folder. Other files may lie beside them.
#[derive(Debug)]
pub(super) struct FolderEngine {
    pub name: &'static str,
    /// Patterns for the entry by which the engine finds its database.
    anchors: &'static str,
    /// Unless this is empty, one of these entries must be there too.
    witnesses: &'static str,
    /// Patterns for the database's other entries.
    members: &'static str,
    /// A subfolder of any name belongs to the database if it has one of these entries.
    pub in_subfolders: &'static str,
    /// If an entry matches the first patterns, the folder needs an entry that matches the second and is a file or a
    /// folder that is not empty. Otherwise the database lies in two places.
    pub needs: Option<(&'static str, &'static str)>,
    /// These folders have links to parts of the database that are kept elsewhere.
    pub link_folders: &'static str,
}

const SQLITE_WAL_MAGIC: [&[u8]; 2] = [b"\x37\x7f\x06\x82", b"\x37\x7f\x06\x83"];
const SQLITE_JOURNAL_MAGIC: &[u8] = b"\xd9\xd5\x05\xf9\x20\xa1\x63\xd7";

pub(super) static FILE_ENGINES: [FileEngine; 8] = [
    FileEngine {
        name: "SQLite",
        magic: &[(0, b"SQLite format 3\0")],
        companions: &[Companion::Suffix("-wal"), Companion::Suffix("-journal"), Companion::Suffix("-shm")],
        log_magic: &[SQLITE_WAL_MAGIC[0], SQLITE_WAL_MAGIC[1], SQLITE_JOURNAL_MAGIC],
    },
    FileEngine {
        name: "DuckDB",
        magic: &[(8, b"DUCK")],
        companions: &[Companion::Suffix(".wal")],
        log_magic: &[],
    },
    FileEngine {
        name: "LiteDB",
        magic: &[(32, b"** This is a LiteDB file **"), (25, b"** This is a LiteDB file **")],
        companions: &[Companion::BeforeExtension("-log"), Companion::BeforeExtension("-journal")],
        log_magic: &[],
    },
    FileEngine {
        name: "H2",
        magic: &[(0, b"H:2,"), (0, b"-- H2 0.5/B --")],
        companions: &[],
        log_magic: &[],
    },
    FileEngine {
        name: "HSQLDB",
        magic: &[(0, b"SET DATABASE ")],
        companions: &[
            Companion::Ending(".script", ".log"),
            Companion::Ending(".script", ".data"),
            Companion::Ending(".script", ".backup"),
            Companion::Ending(".script", ".lobs"),
            Companion::Ending(".script", ".properties"),
        ],
        log_magic: &[],
    },
    FileEngine { name: "bbolt", magic: &[(16, b"\xed\xda\x0c\xed")], companions: &[], log_magic: &[] },
    FileEngine {
        name: "LMDB",
        magic: &[(16, b"\xde\xc0\xef\xbe"), (12, b"\xde\xc0\xef\xbe")],
        companions: &[Companion::Suffix("-lock")],
        log_magic: &[],
    },
    FileEngine {
        name: "Redis",
        magic: &[(0, b"REDIS00"), (0, b"VALKEY0"), (0, b"*2\r\n$6\r\nSELECT\r\n")],
        companions: &[],
        log_magic: &[],
    },
];

const fn engine(
    name: &'static str,
    anchors: &'static str,
    witnesses: &'static str,
    members: &'static str,
) -> FolderEngine {
    FolderEngine { name, anchors, witnesses, members, in_subfolders: "", needs: None, link_folders: "" }
}

pub(super) static FOLDER_ENGINES: [FolderEngine; 27] = [
    FolderEngine {
        needs: Some(("PG_VERSION", "pg_wal pg_xlog")),
        link_folders: "pg_tblspc",
        ..engine(
            "PostgreSQL",
            "PG_VERSION",
            "global base",
            "global base pg_clog pg_commit_ts pg_dynshmem pg_logical pg_multixact pg_notify pg_replslot pg_serial \
             pg_snapshots pg_stat pg_stat_tmp pg_subtrans pg_tblspc pg_tde pg_twophase pg_vectors pg_wal pg_xact pg_xlog \
             postmaster.pid postmaster.opts backup_label backup_label.old backup_manifest tablespace_map \
             tablespace_map.old recovery.signal standby.signal current_logfiles",
        )
    },
    // PostgreSQL's log, where it is kept apart from the rest.
    FolderEngine {
        needs: Some(("*", "PG_VERSION")),
        ..engine(
            "PostgreSQL",
            "archive_status",
            "0???????????????????????",
            "0???????????????????????* *.history summaries",
        )
    },
    // A tablespace of PostgreSQL.
    FolderEngine { needs: Some(("*", "PG_VERSION")), ..engine("PostgreSQL", "PG_#_# PG_#.#_#", "", "") },
    FolderEngine {
        in_subfolders: "db.opt *.frm *.ibd *.sdi *.MYD *.MAD",
        needs: Some(("ibdata# mysql.ibd", "ib_logfile# ?innodb_redo")),
        ..engine(
            "MariaDB or MySQL",
            "ibdata# aria_log_control mysql.ibd",
            "",
            "ib_logfile# ib_buffer_pool ib_doublewrite ibtmp# aria_log.# undo# undo_# undo_#_trunc.log *.ibu *.dblwr \
             ?innodb_* ?rocksdb *.00???# *bin*.index *master*.info relay-log*.info *.pid *upgrade_info \
             *upgrade_history debian-*.flag tc.log ddl*.log grastate.dat gvwstate.dat galera.cache mysql sys \
             performance_schema",
        )
    },
    // The log of MariaDB or MySQL, where it is kept apart from the rest.
    FolderEngine {
        needs: Some(("*", "ibdata# mysql.ibd")),
        ..engine("MariaDB or MySQL", "ib_logfile0 ?innodb_redo", "", "ib_logfile#")
    },
    FolderEngine {
        in_subfolders: "*.wt",
        ..engine(
            "MongoDB",
            "WiredTiger.turtle WiredTiger.wt",
            "",
            "WiredTiger* *.wt journal mongod.lock storage.bson diagnostic.data _tmp",
        )
    },
    engine("Redis", "dump.rdb appendonly.aof appendonlydir", "", "temp-*.rdb temp-*.aof"),
    engine("Redis", "*.manifest", "*.#.incr.aof *.#.base.*", "*.#.incr.aof *.#.base.* temp-*.aof"),
    engine(
        "LevelDB, RocksDB or Pebble",
        "CURRENT marker.manifest.*",
        "MANIFEST-#",
        "MANIFEST-# CURRENT.* OPTIONS-# IDENTITY LOCK LOG LOG.old* marker.* #.log #.ldb #.sst #.blob #.dbtmp",
    ),
    engine("Badger", "MANIFEST", "KEYREGISTRY #.vlog", "KEYREGISTRY DISCARD LOCK #.vlog #.sst #.mem"),
    engine("LMDB", "data.mdb", "lock.mdb", "lock.mdb"),
    engine("Lucene", "segments_*", "_*.si write.lock", "_*.* pending_segments_* segments.gen write.lock"),
    engine("Elasticsearch", "_state", "node.lock", "node.lock nodes indices snapshot_cache"),
    engine(
        "Prometheus",
        "wal",
        "chunks_head queries.active",
        "wbl chunks_head queries.active lock 0????????????????????????? 0?????????????????????????.tmp*",
    ),
    engine("InfluxDB", "influxd.bolt", "engine", "engine influxd.sqlite*"),
    engine("InfluxDB", "meta", "wal", "data wal"),
    engine("VictoriaMetrics", "indexdb", "flock.lock", "data metadata cache flock.lock"),
    engine(
        "ClickHouse",
        "metadata",
        "metadata_dropped",
        "store data metadata_dropped access flags uuid status",
    ),
    engine("etcd", "wal", "snap", "snap"),
    engine("Meilisearch", "tasks", "update_files", "indexes auth update_files VERSION instance-uid"),
    engine("CouchDB", "_dbs.couch", "", "*.couch shards .shards"),
    engine("Derby", "service.properties", "seg0", "seg0 log tmp db.lck dbex.lck"),
    engine("Bleve", "root.bolt", "*.zap", "*.zap"),
    engine("Whoosh", "_*_#.toc", "", "*.seg *_WRITELOCK"),
    engine("Xapian", "iamglass iamchert iamhoney", "", "*.glass *.honey *.DB *.baseA *.baseB flintlock"),
    engine(
        "Tantivy",
        "meta.json",
        ".managed.json",
        ".managed.json .tantivy-*.lock *.idx *.pos *.term *.store *.fast *.fieldnorm *.del",
    ),
    engine("sled", "db", "snap.0???????????????", "conf blobs snap.0???????????????*"),
];

/// Settings and the like. They belong to no database, but do not keep a folder from being a database's own.
const INCIDENTAL: &str = "*.conf *.cnf *.pem *.crt *.key *.sock *.log *.err log pg_log .* lost+found";

/// Files with these names may be databases although their size is not a number of pages.
const USUAL_NAMES: &str = "*.db *.sqlite *.sqlite3 *.rdb *.aof";
const SMALLEST_PAGE: u64 = 512;

/// Whether a file is worth reading, although nothing beside it points to a database.
pub(super) fn may_be_database(name: &OsStr, size: u64) -> bool {
    size > 0 && (size.is_multiple_of(SMALLEST_PAGE) || matches_any(USUAL_NAMES, name))
}

pub(super) fn is_incidental(name: &OsStr) -> bool {
    matches_any(INCIDENTAL, name)
}

impl FileEngine {
    pub fn is_main_file(&self, head: &[u8]) -> bool {
        self.magic
            .iter()
            .any(|(offset, magic)| head.get(*offset..).is_some_and(|rest| rest.starts_with(magic)))
    }

    pub fn is_log(&self, head: &[u8]) -> bool {
        self.log_magic.iter().any(|magic| head.starts_with(magic))
    }

    pub fn has_log_magic(&self) -> bool {
        !self.log_magic.is_empty()
    }

    /// The names that the companions of a main file would have.
    pub fn companions_of(&self, main: &OsStr) -> impl Iterator<Item = OsString> {
        self.companions.iter().filter_map(move |companion| companion.name_for(main))
    }
}

impl Companion {
    pub fn name_for(&self, main: &OsStr) -> Option<OsString> {
        const NAME_MAX: usize = 255;
        let main = main.as_bytes();
        let name = match self {
            Self::Suffix(suffix) => [main, suffix.as_bytes()].concat(),
            Self::BeforeExtension(infix) => {
                let (stem, extension) = split_extension(main);
                [stem, infix.as_bytes(), extension].concat()
            }
            Self::Ending(of_main, own) => [main.strip_suffix(of_main.as_bytes())?, own.as_bytes()].concat(),
        };
        (name.len() <= NAME_MAX).then(|| OsString::from_vec(name))
    }

    /// Returns the name of the main file, if `name` has the form of this companion.
    pub fn main_of(&self, name: &OsStr) -> Option<OsString> {
        let name = name.as_bytes();
        let main = match self {
            Self::Suffix(suffix) => name.strip_suffix(suffix.as_bytes())?.to_vec(),
            Self::BeforeExtension(infix) => {
                let (stem, extension) = split_extension(name);
                [stem.strip_suffix(infix.as_bytes())?, extension].concat()
            }
            Self::Ending(of_main, own) => [name.strip_suffix(own.as_bytes())?, of_main.as_bytes()].concat(),
        };
        (!main.is_empty()).then(|| OsString::from_vec(main))
    }
}

fn split_extension(name: &[u8]) -> (&[u8], &[u8]) {
    name.split_at(name.iter().rposition(|byte| *byte == b'.').unwrap_or(name.len()))
}

impl FolderEngine {
    /// Returns the anchor, if a folder with these entries has a database of this engine.
    pub fn anchor_among<'a>(
        &self,
        mut names: impl Iterator<Item = &'a OsString> + Clone,
    ) -> Option<&'a OsString> {
        let anchor = names.clone().find(|name| self.is_anchor(name))?;
        let is_confirmed = self.witnesses.is_empty() || names.any(|name| matches_any(self.witnesses, name));
        is_confirmed.then_some(anchor)
    }

    pub fn is_anchor(&self, name: &OsStr) -> bool {
        matches_any(self.anchors, name)
    }

    pub fn is_member(&self, name: &OsStr) -> bool {
        self.is_anchor(name) || (matches_any(self.members, name) && !matches_any("*.conf", name))
    }
}

/// Whether a name matches one of several patterns, which are separated by spaces.
pub(super) fn matches_any(patterns: &str, name: &OsStr) -> bool {
    patterns.split_ascii_whitespace().any(|pattern| matches(pattern.as_bytes(), name.as_bytes()))
}

fn matches(pattern: &[u8], name: &[u8]) -> bool {
    match pattern {
        [] => name.is_empty(),
        [b'*', rest @ ..] => (0..=name.len()).any(|skipped| matches(rest, &name[skipped..])),
        [b'#', rest @ ..] => {
            let digits = name.iter().take_while(|byte| byte.is_ascii_digit()).count();
            digits > 0 && matches(rest, &name[digits..])
        }
        [wanted, rest @ ..] => {
            name.first().is_some_and(|byte| byte == wanted || *wanted == b'?') && matches(rest, &name[1..])
        }
    }
}
