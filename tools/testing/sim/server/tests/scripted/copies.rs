//! Members that start on a copy of their files, or on a part of them.

use crate::forced::{FORCE, force_with_jump};
use reeve_api::etcdserverpb::{self as pb, watch_methods};
use reeve_server_sim::{Member, Script};

const CAUSE: &str = "runs on a copy of its files";

/// Puts back older files, and returns their revision and one that they lack.
async fn roll_back(member: &Member) -> (i64, i64) {
    let kept = member.write("kept").await;
    member.stop().await;
    let older = member.copy_files();

    member.restart().await;
    member.write("lost").await;
    let seen = member.write("lost").await;
    member.stop().await;
    member.replace_files(&older);
    (kept, seen)
}

#[test]
fn a_forced_copy_of_a_single_member_jumps() {
    Script::new().run(async |cluster, [m1]| {
        let (kept, _) = roll_back(&m1).await;
        force_with_jump(&cluster, &m1, kept).await;
        assert_eq!(m1.count().await, 1);
    });
}

#[test]
fn a_copy_from_a_forced_start_is_forced_again() {
    Script::new().run(async |cluster, [m1]| {
        let kept = m1.write("kept").await;
        m1.stop().await;
        m1.add_flag(FORCE).restart().await;
        m1.stop().await;
        let older = m1.copy_files();

        m1.remove_flag(FORCE).restart().await;
        m1.write("lost").await;
        m1.stop().await;
        force_with_jump(&cluster, m1.replace_files(&older), kept).await;
    });
}

#[test]
fn a_watcher_that_has_seen_lost_revisions_is_canceled() {
    Script::new().run(async |cluster, [m1]| {
        let (kept, seen) = roll_back(&m1).await;
        cluster.expect_rollback_to(kept);
        m1.restart().await;

        // The checks would not accept this use of a compact revision.
        let create = pb::watch_request::RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: "key".into(),
            start_revision: seen + 1,
            ..pb::WatchCreateRequest::default()
        });
        let (stream, request_union) = (m1.open(watch_methods::WATCH).await.unwrap(), Some(create));
        stream.send(&pb::WatchRequest { request_union }, false);
        stream.next::<()>().await.unwrap();
        let response: pb::WatchResponse = stream.next().await.unwrap().unwrap();
        assert!(response.canceled && response.compact_revision == kept);
        assert!(m1.has_logged(&[CAUSE, "--force-new-cluster"]));
    });
}

#[test]
fn a_moved_member_keeps_its_revisions_and_watchers() {
    Script::new().run(async |_, [m1]| {
        let seen = m1.write("kept").await;
        m1.stop().await;
        m1.replace_files(&m1.copy_files()).restart().await;
        let mut watch = m1.watch(seen + 1).await.unwrap();
        assert_eq!(m1.write("key").await, seen + 1);
        assert_eq!(watch.next().await.unwrap().events.len(), 1);
        assert!(!m1.has_logged(&[CAUSE]));

        // On its own files, a member accepts a watcher at any future revision.
        m1.stop().await;
        m1.restart().await;
        let mut watch = m1.watch(seen + 5).await.unwrap();
        while m1.write("key").await < seen + 5 {}
        assert_eq!(watch.next().await.unwrap().events.len(), 1);
    });
}

#[test]
fn a_follower_that_was_reverted_to_an_older_copy_catches_up() {
    Script::new().run(async |_, [m1, m2, _]| {
        m1.lead().await;
        roll_back(&m2).await;
        m2.restart().await;
        assert_eq!(m2.count().await, 2);
        assert!(m1.has_logged(&["has lost entries that it acknowledged"]));
    });
}

#[test]
fn the_bootstrap_record_refuses_a_member_whose_data_was_deleted() {
    Script::new().run(async |_, [m1, m2, m3]| {
        // No peer can report that this member has run before.
        m2.kill();
        m3.kill();
        m1.wipe_data()
            .start()
            .needs_repair("and so is snap/db")
            .await;
    });
}
