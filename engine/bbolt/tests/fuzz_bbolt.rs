//! Fuzzes the reader with corrupt files. It must terminate, use little memory and never panic.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::print_stdout,
    dead_code,
    unreachable_pub
)]

use reeve_fuzz as fuzz;

use reeve_bbolt::{Database, FileError, FileWriter};

/// A small file with branches, a large value and an empty bucket.
fn file() -> Vec<u8> {
    let put = |writer: &mut FileWriter| {
        writer.bucket("key").unwrap();
        for number in 0..400_u32 {
            let length = if number == 7 { 9000 } else { 10 };
            writer.put(&number.to_be_bytes(), &vec![1; length]).unwrap();
        }
        writer.bucket("meta").unwrap();
    };
    let mut measuring = FileWriter::measuring();
    put(&mut measuring);
    let mut writer = FileWriter::writing(measuring.finish().unwrap());
    put(&mut writer);
    writer.finish().unwrap();
    writer.take()
}

/// Reads the whole file and returns the number of buckets and records, or the first error.
fn read(file: &[u8]) -> Result<u64, FileError> {
    let database = Database::open(file)?;
    let mut buckets = database.buckets();
    let mut count = 0;
    while let Some(record) = buckets.next()? {
        count += 1;
        let Some(bucket) = record.bucket() else {
            continue;
        };
        let mut records = database.records(bucket);
        while records.next()?.is_some() {
            count += 1;
        }
    }
    Ok(count)
}

#[test]
fn fuzz_bbolt() {
    let intact = file();
    assert_eq!(read(&intact).unwrap(), 402);
    let pages = intact.len() / 4096;
    fuzz::run("bbolt", &[intact], |input| match read(input) {
        Ok(count) => {
            assert!(count <= (input.len() / 16) as u64 * pages as u64);
            count
        }
        Err(FileError::Damaged { page, what }) => 1000 + page % 1000 * 64 + what.len() as u64 % 64,
        Err(error) => 100_000 + error.to_string().len() as u64,
    });
}
