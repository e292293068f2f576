//! Tests with folders as each engine leaves them, beside files that belong to no database.

use super::*;

pub(crate) const SQLITE: &[u8] = b"SQLite format 3\0";
pub(crate) const WAL: &[u8] = b"\x37\x7f\x06\x82";
const JOURNAL: &[u8] = b"\xd9\xd5\x05\xf9\x20\xa1\x63\xd7";

/// Creates files of one page each, which begin with the given bytes.
pub(crate) fn put_pages(folder: &Path, files: &[(&str, &[u8])]) {
    for (name, head) in files {
        let mut page = head.to_vec();
        page.resize(4096, 0);
        std::fs::create_dir_all(folder.join(name).parent().unwrap()).unwrap();
        std::fs::write(folder.join(name), page).unwrap();
    }
}

/// Describes each database of two sides by its engine and the names that either side has of it.
fn databases_in(one: &[(&str, &[u8])], other: &[(&str, &[u8])]) -> Vec<String> {
    let dir = tempfile::tempdir().unwrap();
    put_pages(&dir.path().join("one"), one);
    put_pages(&dir.path().join("other"), other);

    let root = OpenFolder::open(dir.path()).unwrap();
    let mut first = &root;
    let mut second = &root;
    let mut sides = [
        CopySide::read(&mut first, "one".as_ref()).unwrap(),
        CopySide::read(&mut second, "other".as_ref()).unwrap(),
    ];

    let names: BTreeSet<OsString> = sides.iter().flat_map(|side| side.entries.keys().cloned()).collect();
    let describe = |database: Database| {
        let members = names.iter().filter(|name| database.has(name)).map(|name| name.to_str().unwrap());
        format!("{}: {}", database.engine(), Vec::from_iter(members).join(" "))
    };
    databases_among(&mut sides, names.iter().map(OsString::as_os_str))
        .unwrap()
        .into_iter()
        .map(describe)
        .collect()
}

#[test]
fn sqlite_is_recognised_by_any_of_its_files_on_either_side() {
    let other: &[u8] = b"encrypted or damaged";
    assert_eq!(databases_in(&[("notes", SQLITE)], &[]), ["SQLite: notes"]);
    assert_eq!(databases_in(&[("a.jpg", SQLITE)], &[("a.jpg-shm", b"")]), ["SQLite: a.jpg a.jpg-shm"]);
    assert_eq!(databases_in(&[("a", other)], &[("a-wal", WAL)]), ["SQLite: a a-wal"]);
    assert_eq!(databases_in(&[("a-journal", JOURNAL)], &[("a", other)]), ["SQLite: a a-journal"]);
    assert_eq!(databases_in(&[("a-journal", b"")], &[("a", SQLITE)]), ["SQLite: a a-journal"]);
    assert_eq!(databases_in(&[("a", other), ("b", SQLITE)], &[("a", SQLITE)]), ["SQLite: a", "SQLite: b"]);
    assert_eq!(databases_in(&[("a-wal", WAL)], &[]), ["SQLite: a-wal"]);
}

#[test]
fn other_databases_of_one_file_are_recognised_by_their_content() {
    let at = |offset: usize, magic: &[u8]| [&vec![0; offset], magic].concat();
    for (head, main, log, expected) in [
        (at(8, b"DUCK"), "a", "a.wal", "DuckDB: a a.wal"),
        (at(32, b"** This is a LiteDB file **"), "a.db", "a-log.db", "LiteDB: a-log.db a.db"),
        (at(0, b"H:2,block:9"), "a.mv.db", "a.trace.db", "H2: a.mv.db"),
        (at(0, b"SET DATABASE UNIQUE NAME"), "a.script", "a.log", "HSQLDB: a.log a.script"),
        (at(16, &0xED0C_DAED_u32.to_le_bytes()), "a", "a-wal", "bbolt: a"),
        (at(16, &0xBEEF_C0DE_u32.to_le_bytes()), "a", "a-lock", "LMDB: a a-lock"),
        (at(0, b"REDIS0011"), "cache.rdb", "of-r.rdb", "Redis: cache.rdb"),
    ] {
        assert_eq!(databases_in(&[(main, &head)], &[(log, b"x")]), [expected]);
    }
}

#[test]
fn a_database_of_many_files_takes_its_own_and_no_other() {
    for (engine, files) in [
        (
            "PostgreSQL",
            "PG_VERSION base/1/1259 global/pg_control pg_wal/000000010000000000000001 postmaster.pid",
        ),
        (
            "MariaDB or MySQL",
            "aria_log.00000001 aria_log_control ib_logfile0 ibdata1 mysql/db.frm shop/db.opt",
        ),
        ("MariaDB or MySQL", "#ib_16384_0.dblwr #innodb_redo/x binlog.000002 mysql.ibd shop/a.ibd undo_001"),
        ("MongoDB", "WiredTiger WiredTiger.turtle _mdb_catalog.wt journal/WiredTigerLog.1 unifi/index-1.wt"),
        ("Redis", "appendonlydir/appendonly.aof.manifest dump.rdb"),
        ("Redis", "appendonly.aof"),
        ("Redis", "words.1.base.rdb words.1.incr.aof words.manifest"),
        ("LevelDB, RocksDB or Pebble", "000005.ldb 000006.log CURRENT LOCK LOG MANIFEST-000004"),
        ("LevelDB, RocksDB or Pebble", "000007.sst MANIFEST-000001 marker.manifest.000001.MANIFEST-000001"),
        ("Badger", "000001.sst 000001.vlog DISCARD KEYREGISTRY MANIFEST"),
        ("LMDB", "data.mdb lock.mdb"),
        ("Lucene", "_0.cfs _0.si segments_2 write.lock"),
        ("Prometheus", "01HF7YAT00ABCDEFGHJKMNPQRS/meta.json chunks_head/000001 lock wal/00000000"),
        ("InfluxDB", "engine/wal/x influxd.bolt influxd.sqlite"),
        ("InfluxDB", "data/home/1.tsm meta/meta.db wal/home/_00001.wal"),
        ("Xapian", "flintlock iamglass postlist.glass termlist.glass"),
        ("Tantivy", ".managed.json 7c1f.idx 7c1f.store meta.json"),
        ("sled", "blobs/1 conf db snap.0000000000000060"),
        ("etcd", "snap/db wal/0-0.wal"),
    ] {
        let own = Vec::from_iter(files.split(' ').map(|name| (name, &b"x"[..])));
        let beside = "pg_dump.sql uploads/a.jpg pg_hba.conf 2024.pdf undo.txt photos.7z.001 film.info";
        let beside = Vec::from_iter(beside.split(' ').map(|name| (name, &b"x"[..])));
        let names = Vec::from_iter(files.split(' ').map(|file| file.split('/').next().unwrap()));
        assert_eq!(databases_in(&own, &beside), [format!("{engine}: {}", names.join(" "))]);
    }
}

#[test]
fn a_familiar_name_makes_no_database() {
    let names =
        "travel travel-journal a.db a.db-wal CURRENT MANIFEST PG_VERSION tasks/a wal/a app.manifest 1.log";
    let files = Vec::from_iter(names.split(' ').map(|name| (name, &b"text"[..])));
    assert_eq!(databases_in(&files, &[]), [""; 0]);
}
