use super::*;

fn framed(messages: &[&[u8]]) -> Vec<u8> {
    let framed = messages
        .iter()
        .map(|m| [&prefix(m.len() as u32)[..], m].concat());
    framed.collect::<Vec<_>>().concat()
}

#[test]
fn messages_are_reassembled_from_any_split() {
    let large = vec![7; 200_000];
    let messages: [&[u8]; 5] = [b"one", b"", b"three", &large, b"five"];
    let bytes = framed(&messages);
    for size in [1, 2, 4, 5, 6, 7, 13, 1_000, 65_536, bytes.len()] {
        let mut splitter = Messages::default();
        let mut found = Vec::new();
        let mut received = 0;
        for mut piece in bytes.chunks(size) {
            received += piece.len();
            while let Some(message) = splitter.next(&mut piece, 1 << 20).unwrap() {
                found.push(message.into_bytes());
            }
            assert!(piece.is_empty());
            assert!(splitter.held_bytes() <= 2 * received + GROWTH_BYTES);
        }
        assert_eq!(found, messages);
        assert!(splitter.at_boundary());
        assert_eq!((splitter.held_bytes(), splitter.missing_bytes()), (0, 0));
    }
}

#[test]
fn a_message_within_the_input_is_not_copied() {
    let bytes = framed(&[b"first", b"second"]);
    let mut input = &bytes[..];
    let mut splitter = Messages::default();
    for expected in [&b"first"[..], b"second"] {
        match splitter.next(&mut input, 100).unwrap() {
            Some(Message::Whole(slice)) => {
                assert_eq!(slice, expected);
                assert!(bytes.as_ptr_range().contains(&slice.as_ptr()));
            }
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(splitter.next(&mut input, 100), Ok(None));
}

#[test]
fn missing_bytes_are_reported() {
    let mut splitter = Messages::default();
    let bytes = framed(&[&[1; 100_000]]);
    assert_eq!(splitter.next(&mut &bytes[..3], 1 << 20), Ok(None));
    assert_eq!(
        (splitter.missing_bytes(), splitter.at_boundary()),
        (0, false)
    );
    assert_eq!(splitter.next(&mut &bytes[3..1_005], 1 << 20), Ok(None));
    assert_eq!(splitter.missing_bytes(), 99_000);
    assert!(
        splitter.held_bytes() <= GROWTH_BYTES,
        "a length prefix alone must not allocate"
    );
}

#[test]
fn bad_messages_are_refused() {
    let error = |bytes: &[u8]| Messages::default().next(&mut { bytes }, 100).unwrap_err();
    let too_large = MessageError::TooLarge {
        length: 101,
        limit: 100,
    };
    assert_eq!(error(&[0, 0, 0, 0, 101]), too_large);
    assert_eq!(
        too_large.to_string(),
        "grpc: received message larger than max (101 vs. 100)"
    );
    assert_eq!(error(&[2, 0, 0, 0, 5]), MessageError::BadFlag(2));
    // The size limit also applies when the prefix arrives in two pieces.
    let mut splitter = Messages::default();
    assert_eq!(splitter.next(&mut &[0, 0][..], 100), Ok(None));
    assert_eq!(splitter.next(&mut &[0, 0, 101][..], 100), Err(too_large));
}

#[test]
fn status_texts_are_percent_encoded() {
    let mut encoded = b"x".to_vec();
    percent_encode("etcdserver: 100 % \"größe\"\n~", &mut encoded);
    assert_eq!(encoded, b"xetcdserver: 100 %25 \"gr%C3%B6%C3%9Fe\"%0A~");
}

#[test]
fn compressed_messages_are_marked() {
    let bytes = [&compressed_prefix(3)[..], b"abc", &prefix(2), b"de"].concat();
    for size in [1, 4, 8, 15] {
        let (mut splitter, mut marks) = (Messages::default(), Vec::new());
        for mut piece in bytes.chunks(size) {
            while splitter.next(&mut piece, 100).unwrap().is_some() {
                marks.push(splitter.is_compressed());
            }
        }
        assert_eq!(marks, [true, false], "{size}");
    }
}

/// grpc-java resets the stream if the trailers exceed 8 KiB in total.
#[test]
fn long_status_messages_are_truncated_at_a_char_boundary() {
    for text in ["x", "ö", "%", "語", "\u{1f600}"] {
        let mut encoded = Vec::new();
        percent_encode(&text.repeat(10_000), &mut encoded);
        let mut one = Vec::new();
        percent_encode(text, &mut one);
        assert!(encoded.len() <= 7168 && encoded.len() + one.len() > 7168);
        assert_eq!(
            encoded.len() % one.len(),
            0,
            "{text} was truncated mid-character"
        );
    }
}
