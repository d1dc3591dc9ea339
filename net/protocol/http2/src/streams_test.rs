use super::*;
use std::collections::BTreeMap;

fn stream(id: u32) -> Stream {
    Stream { id, ..VACANT }
}

#[test]
fn the_stream_table_agrees_with_a_btree_map() {
    let mut streams = Streams::default();
    let mut model = BTreeMap::new();
    let mut ended = Vec::new();
    let mut random = reeve_tier::Random::new(12_345);
    for id in (1..40_000).step_by(2) {
        let handle = streams.open(stream(id));
        assert!(model.insert(id, handle).is_none());
        while model.len() > 1 && random.chance(2, 3) {
            let at = random.index(model.len());
            let (&id, &handle) = model.iter().nth(at).unwrap();
            model.remove(&id);
            assert_eq!(streams.remove(handle).unwrap().id, id);
            assert!(streams.remove(handle).is_none());
            ended.push(handle);
        }
        assert_eq!(streams.len(), model.len());
        assert!(
            model
                .values()
                .all(|handle| streams.get(*handle).unwrap().id == handle.id)
        );
        assert!(
            model
                .iter()
                .all(|(id, handle)| streams.find(*id) == Some(*handle))
        );
        assert!(
            streams.index.len() <= 2 * model.len() + 34,
            "tombstones must be removed"
        );
    }
    for handle in ended {
        assert!(streams.get(handle).is_none() && streams.find(handle.id).is_none());
    }
    let slots = streams.slots.len();
    assert!(model.values().all(|handle| handle.slot() < slots));
}

#[test]
fn a_long_lived_stream_does_not_make_the_index_grow() {
    let mut streams = Streams::default();
    let watch = streams.open(stream(1));
    for id in (3..100_001).step_by(2) {
        let handle = streams.open(stream(id));
        assert_eq!(handle.slot(), 1);
        streams.remove(handle);
    }
    assert_eq!((streams.index.len(), streams.find(1)), (1, Some(watch)));
}

#[test]
fn recently_ended_streams_are_remembered() {
    let mut ended = ClosedStreams::default();
    for id in 0..1_000 {
        ended.push(
            id,
            if id % 2 == 0 {
                CloseReason::Complete
            } else {
                CloseReason::OwnReset
            },
        );
    }
    assert_eq!(ended.find(999), Some(CloseReason::OwnReset));
    assert_eq!(ended.find(872), Some(CloseReason::Complete));
    assert_eq!(ended.find(871), None);
}
