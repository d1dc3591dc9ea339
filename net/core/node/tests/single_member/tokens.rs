//! The host revokes tokens after a turn, so that turn must publish no write that follows the revocation.

use super::{Member, new_device};
use reeve_engine::command::{AuthCommand, Body, Put, Secret};

#[test]
fn only_a_revocation_of_tokens_defers_the_next_write_to_another_turn() {
    let (user, password) = (&b"ann"[..], Secret(&b"hash"[..]));
    for (command, is_deferred) in [
        (AuthCommand::UserChangePassword { user, password }, true),
        (AuthCommand::UserDelete { user }, true),
        (AuthCommand::RoleAdd { role: b"app" }, false),
    ] {
        let mut member = Member::start(&new_device());
        member.settle();
        member.apply_command(&Body::Auth(AuthCommand::UserAdd {
            user,
            password,
            no_password: false,
        }));

        member.propose(&Body::Auth(command));
        member.propose(&Body::Put(Put {
            key: b"secret",
            value: b"new",
            ..Put::default()
        }));
        while member.run_turn() && member.turn.results.is_empty() {}
        assert_eq!(member.turn.token_changes.len(), usize::from(is_deferred));
        assert_eq!(member.all().is_empty(), is_deferred);

        member.settle();
        assert_eq!(member.all().len(), 1);
    }
}
