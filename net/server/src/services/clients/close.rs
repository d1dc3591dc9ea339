//! Closes a client's connections.

use super::{Clients, selector, too_many_inquiries};
use crate::protocols::grpc::{RequestContext, Status};
use crate::runtime::client_load::{CloseQuery, Inquiry};
use crate::runtime::reactor::yield_if_needed;
use reeve_api::clientspb as pb;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

/// The number of users that a response names.
const MAX_USERS: usize = 1000;

fn add_users(all: &mut BTreeSet<String>, users: Vec<String>) {
    all.extend(users);
    while all.len() > MAX_USERS {
        all.pop_last();
    }
}

impl Clients {
    pub(super) async fn close(
        self: Rc<Self>,
        context: RequestContext,
        request: pb::CloseRequest,
    ) -> Result<pb::CloseResponse, Status> {
        let query = Arc::new(CloseQuery {
            client: selector(request.client.as_ref())?,
            is_dry_run: request.dry_run,
            caller: Arc::clone(&context.connection.load.usage),
        });
        let inquiry = |reply| Inquiry::Close(Arc::clone(&query), reply);
        let answers = self.controls.ask(inquiry).await;

        let (mut connections, mut users) = (0, BTreeSet::new());
        for answer in answers.ok_or_else(too_many_inquiries)? {
            connections += answer.connections;
            add_users(&mut users, answer.users);
        }
        if !query.is_dry_run {
            reeve_platform::always!(
                Warn,
                "closed a client's connections",
                "client" => query.client.to_message().to_string(),
                "connections" => connections,
                "by" => self.operator(&context),
            );
        }
        let users = users.into_iter().collect();
        Ok(pb::CloseResponse { connections, users })
    }

    /// Does this reactor's part.
    pub(super) async fn close_own(&self, query: &CloseQuery) -> pb::CloseResponse {
        let (mut connections, mut users) = (0, BTreeSet::new());
        for client in self.directory.open_connections() {
            if !client.belongs_to(&query.client) || Arc::ptr_eq(&client.usage, &query.caller) {
                continue;
            }

            connections += 1;
            add_users(&mut users, client.users());
            if !query.is_dry_run {
                for carrier in client.carriers() {
                    carrier.disconnect();
                }
            }
            yield_if_needed().await;
        }
        let users = users.into_iter().collect();
        pb::CloseResponse { connections, users }
    }
}
