//! Lists the connections of this member, by merging the reports of its reactors.

use super::report::{add_usage, keep_first};
use super::{Clients, bounded, invalid, selector, too_many_inquiries};
use crate::protocols::grpc::{Code, RequestContext, Status};
use crate::runtime::client_load::{Inquiry, ListQuery, MAX_SAMPLES};
use reeve_api::clientspb::{self as pb, list_request::Order};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const DEFAULT_MILLISECONDS: u32 = 500;
const MAX_MILLISECONDS: u32 = 60_000;
const DEFAULT_LIMIT: u32 = 100;
const MAX_LIMIT: u32 = 10_000;
const MAX_LIMIT_WITH_DETAILS: u32 = 100;

fn query(milliseconds: u32, limit: u32, max_limit: u32) -> Result<ListQuery, Status> {
    let (default, max) = (DEFAULT_MILLISECONDS, MAX_MILLISECONDS);
    let milliseconds = bounded("milliseconds", milliseconds, default, max)?;
    Ok(ListQuery {
        interval: Duration::from_millis(milliseconds.into()),
        limit: bounded("limit", limit, DEFAULT_LIMIT, max_limit)? as usize,
        ..ListQuery::default()
    })
}

impl Clients {
    pub(super) async fn sample(
        self: Rc<Self>,
        request: pb::SampleRequest,
    ) -> Result<pb::SampleResponse, Status> {
        let query = ListQuery {
            is_usage_only: true,
            ..query(request.milliseconds, request.limit, MAX_LIMIT)?
        };
        let list = self.gather(query).await?;

        let client = |connection: pb::Connection| pb::Client {
            user: connection.users.into_iter().next().unwrap_or_default(),
            address: connection.address,
            usage: connection.usage,
        };
        Ok(pb::SampleResponse {
            microseconds: list.microseconds,
            clients: list.connections.into_iter().map(client).collect(),
            others: list.others,
        })
    }

    pub(super) async fn list(
        self: Rc<Self>,
        context: RequestContext,
        request: pb::ListRequest,
    ) -> Result<pb::ListResponse, Status> {
        let max_limit = if request.details {
            MAX_LIMIT_WITH_DETAILS
        } else {
            MAX_LIMIT
        };
        let client = request.client.as_ref().map(|client| selector(Some(client)));
        let query = ListQuery {
            order: Order::try_from(request.order).map_err(|_| invalid("unknown order"))?,
            client: client.transpose()?,
            watched_key: request.watched_key,
            lease: request.lease,
            details: request.details,
            caller: Some(Arc::clone(&context.connection.load.usage)),
            ..query(request.milliseconds, request.limit, max_limit)?
        };
        self.gather(query).await
    }

    async fn gather(&self, query: ListQuery) -> Result<pb::ListResponse, Status> {
        let _permit = self.controls.begin_sample().ok_or_else(|| {
            let text = format!("{MAX_SAMPLES} client samples are already in progress");
            Status::new(Code::ResourceExhausted, text)
        })?;
        let query = Arc::new(query);
        let inquiry = |reply| Inquiry::List(Arc::clone(&query), reply);
        let reports = self.controls.ask(inquiry).await;

        let mut list = pb::ListResponse::default();
        for report in reports.ok_or_else(too_many_inquiries)? {
            list.microseconds = list.microseconds.max(report.microseconds);
            list.connections.extend(report.connections);
            list.unlisted += report.unlisted;
            add_usage(&mut list.others, report.others);
        }
        for row in keep_first(&mut list.connections, &query, |row| row) {
            list.unlisted += 1;
            add_usage(&mut list.others, row.usage);
        }
        Ok(list)
    }
}
