//! Backups: the names of their files, files of entries, labelled dumps, and damaged folders.

use crate::Seeds;
use crate::disk::{Files, MemoryDisk};
use crate::input::{Input, flip, words};
use crate::memory::within;
use crc_fast::CrcAlgorithm;
use redisraft_backup::{BackupError, Catalog, Dump, Moment, Reach, Writer, copy_status};
use redisraft_model::records::restore_point::RestorePoint;
use redisraft_model::records::timestamp::Timestamp;
use redisraft_storage::log::disk::{Disk, FileHandle, Mode};
use redisraft_storage::log::{Entry, Kind};
use redisraft_storage::snapshot::{GivenDump, Id, Label, config_field, copy_with_config, split_config};
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

const CLUSTER: &str = "id";
const FOLDER: &str = "/backups/raft-id-00000001";
/// The entries of the two dumps, and the last entry.
const DUMPS: [u64; 2] = [10, 16];
const LAST: u64 = 22;

/// A form, and then names, the records of a file of entries, a dump, or damage.
pub fn check(data: &[u8]) {
    let mut input = Input(data);
    LazyLock::force(&SAMPLE);
    assert!(copy_status::parse(data, 0).is_none_or(|copy| !copy.failure.contains(char::is_control)));
    for point in RestorePoint::decode(data).into_iter().chain(RestorePoint::logged_in(data)) {
        assert_eq!(
            RestorePoint::decode(point.encode().as_bytes()),
            Some(point),
            "what is encoded comes back"
        );
    }
    // A dump is read in pieces of some MiB.
    within((8 << 20) + 256 * data.len(), || match input.u8() % 4 {
        0 => names(&words(input.rest())),
        1 => records(input),
        2 => dump(input),
        _ => damaged(input),
    });
}

/// Each even entry is a timestamp of the second 100 + its index.
fn entry(index: u64) -> Entry {
    let payload = match index % 2 {
        0 => Timestamp { time_ms: (100 + index) * 1000, origin: 1, offset: index }.encode(),
        _ => crate::input::encoded(&[&format!("SET k {index}")]),
    };
    Entry::new(index, 1, Kind::Normal, payload.into())
}

fn file(bytes: &[u8]) -> FileHandle {
    MemoryDisk::of(&[("/file".into(), bytes.to_vec())].into())
        .open(Path::new("/file"), Mode::Read)
        .expect("a file")
}

/// A snapshot with the end that a server gives it.
fn snapshot(body: &[u8], index: u64) -> (FileHandle, Id) {
    let mut bytes = [b"REDIS0010", body, b"\xff"].concat();
    bytes.extend(crc_fast::checksum(CrcAlgorithm::Crc64Redis, &bytes).to_le_bytes());
    (file(&bytes), Id { index, term: 1, bytes: bytes.len() as u64, crc: crc32fast::hash(&bytes) })
}

/// Two dumps, three files of entries in a row, and one of another node that overlaps two of them.
static SAMPLE: LazyLock<Files> = LazyLock::new(|| {
    let disk = MemoryDisk::of(&Files::new());
    let mut writer = Writer::open(disk.clone(), Path::new("/backups"), CLUSTER, 1, 1).expect("a folder");
    let [first, second] = DUMPS.map(|index| {
        let ((file, id), time) = (snapshot(&[index as u8], index), 100 + index as i64);
        let dump = Dump { file, path: "/file".into(), id, written: Some(time), config: b"users".into() };
        writer.store(&dump, time, &mut |_| ()).expect("a backup").reach()
    });
    let mut append = |after: Reach, last| {
        let entries: Vec<Entry> = (after.index + 1..=last).map(entry).collect();
        let reach = writer.append(&after, &entries).expect("entries");
        writer.complete().map(|()| reach).expect("a complete file")
    };
    [14, 18, LAST].into_iter().fold(first, &mut append);
    append(second, 20);
    disk.files()
});

fn catalog(files: &Files) -> Catalog {
    Catalog::read_from(MemoryDisk::of(files), Path::new(FOLDER), CLUSTER).expect("memory can be read")
}

fn one_line(error: &BackupError) {
    assert!(!error.to_string().contains('\n'), "{error}");
}

/// Asks what `RAFT.RESTORE` and `raftlog-tool` ask. Returns the last entry of each moment that is rebuilt, with its entries.
fn rebuilt(catalog: &Catalog) -> Vec<(Moment, u64, Vec<Entry>)> {
    for folder in &catalog.folders {
        folder.verify_all().iter().chain(folder.last_entry().err().as_ref()).for_each(one_line);
        assert!(folder.damaged_files().iter().all(|line| line.contains(FOLDER)));
        assert!(folder.entries_without_backup().is_none_or(|entries| !entries.is_empty()));
    }
    let times = [111, 115, 117, 122].map(Moment::Time);
    let rebuild = |moment| {
        let past = catalog.at(moment)?;
        let entries = past.entries.collect::<Result<Vec<Entry>, _>>()?;
        assert!(entries.iter().map(|entry| entry.index).eq(past.backup.index + 1..=past.index), "K3: no gap");
        assert!(entries.iter().all(Entry::is_intact));
        let mut dump = vec![0; past.backup.bytes as usize];
        past.dump.read_at(&mut dump, 0).expect("a dump that was verified");
        let (_, original) = SAMPLE.iter().nth(usize::from(past.backup.index == DUMPS[1])).expect("a dump");
        // A checksum of zeros stands for none.
        assert!(dump == *original || dump.ends_with(&[0; 8]), "K3: a damaged dump is called intact");
        Ok((moment, past.index, entries))
    };
    let moments = [10, 13, 15, 19, LAST].map(Moment::Entry).into_iter().chain(times);
    moments.filter_map(|moment| rebuild(moment).inspect_err(one_line).ok()).collect()
}

/// What is rebuilt is the true past.
fn is_true(rebuilt: &[(Moment, u64, Vec<Entry>)]) {
    for (moment, index, entries) in rebuilt {
        let expected = match *moment {
            Moment::Entry(index) => index,
            Moment::Time(second) => (second as u64 - 100).next_multiple_of(2) - 1,
        };
        assert_eq!(*index, expected, "{moment:?}");
        assert!(entries.iter().all(|it| *it == entry(it.index)), "K3: a damaged entry is called intact");
    }
}

/// Further files have these names, and the bytes of one of the sample's or none. They take nothing away.
fn names(names: &[&[u8]]) {
    let mut files = SAMPLE.clone();
    for (which, name) in names.iter().take(4).filter_map(|name| name.split_first()) {
        let name = String::from_utf8_lossy(name).replace(['/', '\n'], "");
        let folder = Catalog::read_from(MemoryDisk::of(&Files::new()), Path::new(&name), CLUSTER);
        assert!(folder.is_ok_and(|it| it.entries().is_empty()));
        if !name.ends_with(".damaged") {
            let bytes = SAMPLE.values().nth(usize::from(which % 8)).cloned().unwrap_or_default();
            files.entry(Path::new(FOLDER).join(name)).or_insert(bytes);
        }
    }
    let rebuilt = rebuilt(&catalog(&files));
    assert_eq!(rebuilt.len(), 9);
    is_true(&rebuilt);
}

/// A record of a file of entries, by docs/internals/log-format.md.
fn record(salt: u32, kind: u8, [index, term]: [u64; 2], payload: &[u8]) -> Vec<u8> {
    let mut header = vec![kind];
    header.extend([index, term, payload.len() as u64].into_iter().flat_map(u64::to_le_bytes));
    header.extend(crc32fast::hash(payload).to_le_bytes());
    let mut crc = crc32fast::Hasher::new_with_initial(salt);
    crc.update(&header);
    [&header, &crc.finalize().to_le_bytes()[..], payload].concat()
}

/// Any records with right checksums follow the first dump. The file ends with the offset of the last one.
fn records(mut input: Input) {
    let (mut bytes, mut last, mut written) = (Vec::new(), 0, Vec::new());
    while !input.is_empty() {
        let (kind, index, term, length) = (input.u8(), input.u64(), input.u8().into(), input.u8());
        let payload = input.bytes(length.into());
        last = bytes.len() as u64;
        bytes.extend(record(7, kind, [index, term], payload));
        written.push((kind, index, term, payload));
    }
    bytes.extend(last.to_le_bytes());
    let path = Path::new(FOLDER).join("log-00000000000000000011-00000007.entries");
    let files = SAMPLE.clone().into_iter().take(1).chain([(path, bytes)]).collect();
    for (_, _, entries) in rebuilt(&catalog(&files)) {
        let read = entries.iter().map(|it| (it.kind as u8, it.index, it.term, &it.payload[..]));
        assert!(
            read.eq(written.iter().copied().skip(1).take(entries.len())),
            "only what was written is read"
        );
    }
}

/// Any bytes are read as a dump. As the keys of a snapshot, they cannot pass for its label or its users.
fn dump(mut input: Input) {
    let (path, length) = (Path::new("dump"), input.u8());
    let (config, body) = (input.bytes(length.into()), input.rest());
    let (peeked, read) = (Label::peek(&file(body), path), Label::read(&file(body), path));
    assert!(read.is_err() || read.ok() == peeked.ok().map(|found| found.map(|(label, _)| label)));
    assert!(split_config(body).expect("memory can be read").0.len() <= body.len());
    if let Ok(GivenDump { end: Some(end), .. }) = GivenDump::examine(&file(body), path) {
        assert!(Label::read(&file(&body[..end as usize]), path).is_ok(), "a dump ends with its checksum");
    }

    // A server begins with fields of its own.
    let body = [b"\xfa\x09redis-ver\x058.8.0", body].concat();
    let ((source, id), label) = (snapshot(&body, 5), Label { cluster_id: CLUSTER.into(), index: 5, term: 1 });
    let (mut copy, encoded) = (Vec::new(), label.encode(&[("raft-time", &Label::time(Some(77)))]));
    copy_with_config(&source, path, id, (&config_field(config), &encoded), |bytes| copy.write_all(bytes))
        .expect("an intact snapshot");
    assert_eq!(Label::peek(&file(&copy), path).ok(), Some(Some((label.clone(), Some(77)))));
    assert_eq!(Label::read(&file(&copy), path).ok(), Some(Some(label)));
    let ((found, mut rest), mut bytes) = (split_config(&copy[..]).expect("memory can be read"), Vec::new());
    rest.read_to_end(&mut bytes).expect("memory can be read");
    assert!(found == config && bytes[9..].starts_with(&body));
}

fn damaged(mut input: Input) {
    let (mut files, paths) = (SAMPLE.clone(), SAMPLE.keys().cloned().collect::<Vec<PathBuf>>());
    for _ in 0..input.u8() % 6 {
        let (what, path, other) = (input.u8() % 7, input.u8(), input.u8());
        let [path, other] = [path, other].map(|which| &paths[usize::from(which) % paths.len()]);
        let Some(bytes) = files.get_mut(path) else { continue };
        match what {
            0 | 1 => _ = flip(bytes, &mut input, 1),
            2 => bytes.truncate(input.u16().into()),
            3 => bytes.iter_mut().skip(input.u16().into()).take(input.u8().into()).for_each(|byte| *byte = 0),
            4 => *bytes = SAMPLE[other].clone(),
            5 => _ = files.remove(path),
            _ => _ = files.insert(format!("{}.damaged", path.display()).into(), Vec::new()),
        }
    }
    let catalog = catalog(&files);
    let rebuilt = rebuilt(&catalog);
    is_true(&rebuilt);
    assert!(files != *SAMPLE || rebuilt.len() == 9);

    let Some(folder) = catalog.folders.first() else { return };
    let is_changed = |(path, bytes): (&PathBuf, &Vec<u8>)| {
        let lacks_checksum = path.extension().is_some_and(|it| it == "rdb") && bytes.ends_with(&[0; 8]);
        SAMPLE.get(path).is_some_and(|original| original != bytes) && !lacks_checksum
    };
    let is_reported = !folder.verify_all().is_empty()
        || !folder.damaged_files().is_empty()
        || folder.open_files().next().is_some();
    assert!(is_reported || !files.iter().any(is_changed), "a damaged file is not reported");
    let has_newest = SAMPLE.keys().next_back().is_some_and(|path| files.contains_key(path));
    if let Some(last) = folder.last_entry().ok().filter(|_| has_newest && files.len() <= SAMPLE.len()) {
        assert!(last >= 19, "K8: a file that is there shows its first entry");
    }
}

pub fn seeds() -> Seeds {
    let record = |kind: u8, index: u64, payload: &[u8]| {
        [&[kind], &index.to_le_bytes()[..], &[1, payload.len() as u8], payload].concat()
    };
    let ticks = |indexes: &[u64]| -> Vec<u8> {
        indexes.iter().flat_map(|at| [*at, 1, 100 + at]).flat_map(u64::to_le_bytes).collect()
    };
    let head = record(0, 11, &[b"id\n", &ticks(&[10])[..], &[1]].concat());
    let entries: Vec<u8> = (11..=13).flat_map(|index| record(1, index, &entry(index).payload)).collect();
    let summary =
        record(255, 13, &[&entry(13).payload_crc.to_le_bytes()[..], &ticks(&[10, 12, 12])].concat());
    let (_, dump) = SAMPLE.first_key_value().expect("a dump");
    vec![
        (
            "dump-names",
            b"\x000backup-20261223T000002Z-10.rdb\t7partial-20261223T000002Z-1.tmp\t7raft-a%2fb-0000001f"
                .into(),
        ),
        (
            "log-names",
            b"\x002log-00000000000000000030-0000000f.entries\t7retention-20261223T000002Z-7-604800.note"
                .into(),
        ),
        ("complete", [&[1], &head[..], &entries, &summary].concat()),
        ("without-summary", [&[1], &head[..], &entries].concat()),
        ("found-last-index", [&[1], &head[..], &entries, &record(255, u64::MAX, &[0; 4])].concat()),
        ("dump", [&[2, 1, b'u'], &dump[..]].concat()),
        ("point", b"20261223T000002Z-01c00005 a id 11 b other 40".into()),
        (
            "point-names",
            b"\x002point-20261223T000002Z-01c00005.note\t7point-20261223T000002Z-01c00005-1.tmp".into(),
        ),
        ("intact", vec![3, 0]),
        ("flipped-dump", vec![3, 1, 0, 1, 0, 32, 0, 1]),
        ("flipped-entry", vec![3, 1, 0, 2, 0, 118, 0, 1]),
        ("cut-and-removed", vec![3, 2, 2, 5, 0, 150, 0, 5, 3, 0]),
        ("noted", vec![3, 2, 6, 1, 0, 6, 2, 0]),
        ("noted-and-removed", vec![3, 3, 6, 5, 0, 5, 5, 0, 5, 4, 0]),
    ]
}
