//! Member and cluster IDs, computed as in etcd. A member started with the same flags gets the same IDs, so tools that store them
//! keep working.

use sha1::{Digest, Sha1};

/// The ID of a founding member. It depends only on the peer URLs and the cluster token, so all members compute the same IDs.
#[must_use]
pub fn bootstrap_member_id(peer_urls: &[String], cluster_token: &str) -> u64 {
    member_id(peer_urls, cluster_token, None)
}

/// The ID of a member added to a running cluster. It includes the time of the addition, so a removed member's ID is not reused.
#[must_use]
pub fn added_member_id(peer_urls: &[String], unix_seconds: i64) -> u64 {
    member_id(peer_urls, "", Some(unix_seconds))
}

/// The ID of a cluster founded by the given members.
#[must_use]
pub fn cluster_id(member_ids: &[u64]) -> u64 {
    let mut sorted = member_ids.to_vec();
    sorted.sort_unstable();
    let mut hash = Sha1::new();
    for id in sorted {
        hash.update(id.to_be_bytes());
    }
    first_eight_bytes(hash)
}

fn member_id(peer_urls: &[String], cluster_token: &str, unix_seconds: Option<i64>) -> u64 {
    let mut sorted: Vec<&str> = peer_urls.iter().map(String::as_str).collect();
    sorted.sort_unstable();
    let mut hash = Sha1::new();
    for url in sorted {
        hash.update(url.as_bytes());
    }
    hash.update(cluster_token.as_bytes());
    if let Some(seconds) = unix_seconds {
        hash.update(seconds.to_string().as_bytes());
    }
    first_eight_bytes(hash)
}

fn first_eight_bytes(hash: Sha1) -> u64 {
    let digest = hash.finalize();
    digest
        .iter()
        .take(8)
        .fold(0, |id, byte| (id << 8) | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_those_of_etcd() {
        // The IDs that etcd prints for a member started without flags.
        let member = bootstrap_member_id(&["http://localhost:2380".to_owned()], "etcd-cluster");
        assert_eq!(member, 0x8e9e_05c5_2164_694d);
        assert_eq!(cluster_id(&[member]), 0xcdf8_1819_4e3a_8c32);
    }

    #[test]
    fn the_order_of_urls_and_members_does_not_matter() {
        let urls = ["http://a:1".to_owned(), "http://b:1".to_owned()];
        let reversed = ["http://b:1".to_owned(), "http://a:1".to_owned()];
        assert_eq!(
            bootstrap_member_id(&urls, "t"),
            bootstrap_member_id(&reversed, "t")
        );
        assert_eq!(cluster_id(&[1, 2]), cluster_id(&[2, 1]));
        assert_ne!(added_member_id(&urls, 1), added_member_id(&urls, 2));
    }
}
