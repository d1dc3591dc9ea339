//! Tests that written files can be read back, and that corrupt files are rejected.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use reeve_bbolt::{Database, FileError, FileWriter, PAGE_BYTES, WriteError};

type Rows = Vec<(Vec<u8>, Vec<u8>)>;

/// Generates `count` records.
fn rows(count: u32) -> Rows {
    let row = |number: u32| {
        let key = [&number.to_be_bytes()[..], &vec![b'k'; number as usize % 60]].concat();
        let length = if number % 501 == 500 {
            3 * PAGE_BYTES
        } else {
            number as usize % 200
        };
        (key, vec![number as u8; length])
    };
    (0..count).map(row).collect()
}

fn write(buckets: &[(&str, Rows)], writer: &mut FileWriter) -> Vec<u8> {
    let mut file = Vec::new();
    for (name, rows) in buckets {
        writer.bucket(name).unwrap();
        for (key, value) in rows {
            writer.put(key, value).unwrap();
            file.append(&mut writer.take());
        }
    }
    file
}

fn file(buckets: &[(&str, Rows)]) -> Vec<u8> {
    let mut measuring = FileWriter::measuring();
    assert!(write(buckets, &mut measuring).is_empty());
    let layout = measuring.finish().unwrap();
    let mut writer = FileWriter::writing(layout);
    let mut file = write(buckets, &mut writer);
    assert_eq!(writer.finish(), Ok(layout));
    file.append(&mut writer.take());
    assert_eq!(file.len() as u64, layout.bytes());
    file
}

fn read(file: &[u8]) -> Result<Vec<(String, Rows)>, FileError> {
    let database = Database::open(file)?;
    let mut found = Vec::new();
    let mut buckets = database.buckets();
    while let Some(record) = buckets.next()? {
        let name = String::from_utf8_lossy(record.key).into_owned();
        let mut rows = Rows::new();
        if let Some(bucket) = record.bucket() {
            let mut records = database.records(bucket);
            while let Some(record) = records.next()? {
                rows.push((record.key.to_vec(), record.value.to_vec()));
            }
        }
        found.push((name, rows));
    }
    Ok(found)
}

#[test]
fn a_file_round_trips() {
    for count in [0, 1, 2, 40, 41, 5000, 30_000] {
        let buckets = [("a", rows(count)), ("b", Rows::new()), ("c", rows(3))];
        let file = file(&buckets);
        let found = read(&file).unwrap();
        let names: Vec<&str> = found.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(names, ["a", "b", "c"]);
        for ((_, expected), (_, found)) in buckets.iter().zip(&found) {
            assert!(expected == found, "{count} records");
        }
        let database = Database::open(&file[..]).unwrap();
        let records = database.records(database.bucket(b"a").unwrap().unwrap());
        let last = buckets[0].1.last().map(|(key, _)| key.clone());
        assert_eq!(records.last_key().unwrap(), last);
        assert_eq!(database.bytes(), file.len() as u64);
        assert!(!database.has_hash());
        assert!(database.bucket(b"d").unwrap().is_none());
    }
}

#[test]
fn one_intact_meta_page_is_enough() {
    let intact = file(&[("a", rows(100))]);
    let expected = read(&intact).unwrap();
    for page in [0, 1] {
        let mut corrupt = intact.clone();
        corrupt[page * PAGE_BYTES + 40] ^= 1;
        assert!(read(&corrupt).unwrap() == expected);
        corrupt[(1 - page) * PAGE_BYTES + 40] ^= 1;
        assert!(matches!(read(&corrupt), Err(FileError::MetaDamaged)));
    }
}

#[test]
fn invalid_files_are_rejected_with_a_reason() {
    let intact = file(&[("a", rows(3000))]);
    let refusal = |bytes: &[u8]| read(bytes).unwrap_err().to_string();
    for text in ["", "SQLite format 3", &"x".repeat(20_000)] {
        assert!(refusal(text.as_bytes()).contains("not a bbolt file"));
    }
    for length in [intact.len() - 1, PAGE_BYTES * 3, PAGE_BYTES * 2] {
        assert!(refusal(&intact[..length]).contains("truncated"));
    }
    let mut newer_version = intact.clone();
    for page in [0, PAGE_BYTES] {
        newer_version[page + 20] = 3;
    }
    assert!(refusal(&newer_version).contains("version 3"));
    // Page 5 is copied over page 6.
    let (mut misplaced, at) = (intact.clone(), 5 * PAGE_BYTES);
    misplaced.copy_within(at..at + PAGE_BYTES, at + PAGE_BYTES);
    assert!(refusal(&misplaced).contains("page 6 has the wrong page number"));
}

#[test]
fn overlapping_elements_and_repeated_pages_are_rejected() {
    let put = |at: usize, number: u32, file: &mut Vec<u8>| {
        file[at..at + 4].copy_from_slice(&number.to_le_bytes());
    };
    let rows = |length: usize| -> Rows {
        let row = |key: u8| (vec![key], vec![key; length]);
        (0..4).map(row).collect()
    };
    // Page 3 is the leaf. Enlarge the value length of its first element, which is the element's last field.
    let mut overlapping = file(&[("a", rows(500))]);
    put(3 * PAGE_BYTES + 16 + 12, 3000, &mut overlapping);
    let refused = read(&overlapping).unwrap_err().to_string();
    assert!(
        refused.contains("page 3 has elements that overlap"),
        "{refused}"
    );
    // Page 19 is a branch over four leaves of four pages each. Make it refer to the first leaf ten times, and empty that leaf so
    // that no key is out of order.
    let mut repeated = file(&[("a", rows(3 * PAGE_BYTES))]);
    let branch = 19 * PAGE_BYTES;
    assert_eq!(repeated[branch + 8..branch + 12], [1, 0, 4, 0]);
    repeated[branch + 10] = 10;
    for element in 0..10 {
        put(branch + 16 + element * 16 + 8, 3, &mut repeated);
        put(branch + 16 + element * 16 + 12, 0, &mut repeated);
    }
    repeated[3 * PAGE_BYTES + 10] = 0;
    let refused = read(&repeated).unwrap_err().to_string();
    assert!(
        refused.contains("is referenced more than once"),
        "{refused}"
    );
}

#[test]
fn a_writer_rejects_misuse() {
    let mut writer = FileWriter::measuring();
    assert_eq!(writer.put(b"k", b"v"), Err(WriteError::NoBucket));
    assert_eq!(writer.finish(), Err(WriteError::NoBucket));
    writer.bucket("b").unwrap();
    writer.put(b"k", b"v").unwrap();
    assert_eq!(writer.put(b"k", b"v"), Err(WriteError::Disordered));
    assert_eq!(writer.bucket("a"), Err(WriteError::Disordered));
    let mut writer = FileWriter::measuring();
    write(&[("a", rows(500))], &mut writer);
    let layout = writer.finish().unwrap();
    let mut writer = FileWriter::writing(layout);
    write(&[("a", rows(5))], &mut writer);
    assert_eq!(writer.finish(), Err(WriteError::Differs));
    let short = writer
        .bucket("z")
        .and_then(|()| writer.put_with(b"k", 5, |_| {}));
    assert_eq!(short, Err(WriteError::Differs));
}
