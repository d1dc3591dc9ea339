//! The `lease` commands.

use super::{Context, lease_id, single_argument};
use crate::client::{Client, UNLIMITED};
use crate::failure::Failure;
use crate::go_json::OrderedObject;
use crate::go_text::quoted;
use crate::options::{Format, LeaseCommand};
use crate::output::{Display, Text, header, lease_id as shown_id, print};
use crate::pipe::while_open;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use prost::Message as _;
use reeve_api::etcdserverpb::{self as pb, lease_methods};
use reeve_api::lease_to_hex;
use reeve_api::schema::{Kind, Message, method};
use reeve_client::{LeaseError, LeaseKeeper};

pub(super) async fn run(context: &Context, command: LeaseCommand) -> Result<(), Failure> {
    match command {
        LeaseCommand::Grant { args } => grant(context, &args).await,
        LeaseCommand::Revoke { args } => {
            let id = read_id(single_argument(
                &args,
                "lease revoke command needs 1 argument",
            )?)?;
            let (client, display) = context.connect().await?;
            let request = pb::LeaseRevokeRequest { id };
            let response = client.call(lease_methods::LEASE_REVOKE, &request).await;
            let response =
                response.map_err(|failure| failure.with_context("failed to revoke lease"))?;
            if display.format == Format::Protobuf {
                return Err(Failure::unsupported_value(
                    "marshal unsupported for type *clientv3.LeaseRevokeResponse",
                ));
            }
            display.show_message::<pb::LeaseRevokeResponse>(
                &response,
                &format!("lease {} revoked", lease_to_hex(id)),
            )
        }
        LeaseCommand::Timetolive { keys, args } => time_to_live(context, keys, &args).await,
        LeaseCommand::List { .. } => list(context).await,
        LeaseCommand::KeepAlive { once: true, args } => keep_alive(context, true, &args).await,
        LeaseCommand::KeepAlive { args, .. } => while_open(keep_alive(context, false, &args)).await,
    }
}

fn read_id(word: &str) -> Result<i64, Failure> {
    let text = |reason| format!("bad lease ID arg ({reason}), expecting ID in Hex");
    lease_id(word).map_err(|reason| Failure::arguments(text(reason)))
}

/// Starts a JSON object with the header's fields.
fn object(header: &Option<pb::ResponseHeader>) -> OrderedObject {
    let schema = method(lease_methods::LEASE_GRANT).and_then(|method| method.response.field(1));
    let Some(Kind::Message(schema)) = schema.map(|field| field.kind) else {
        return OrderedObject::default();
    };
    let bytes = header.unwrap_or_default().encode_to_vec();
    let schema: &'static Message = schema;
    let object = crate::go_json::message(schema, &bytes).unwrap_or_default();
    OrderedObject::default().with_all(&object, schema)
}

fn show(
    display: &Display,
    own_header: &Option<pb::ResponseHeader>,
    simple: String,
    fields: &[String],
    json: impl FnOnce(OrderedObject) -> OrderedObject,
) -> Result<(), Failure> {
    display.render(|text: &mut Text| {
        match display.format {
            Format::Simple => text.line(simple),
            Format::Fields => {
                header(display, own_header, text);
                fields.iter().for_each(|field| text.line(field));
            }
            Format::Json => text.line(json(object(own_header)).to_string()),
            // etcdctl prints only the header in this format, because the rest of its lease responses is not a protobuf message.
            Format::Protobuf => text
                .0
                .extend(own_header.unwrap_or_default().encode_to_vec()),
            Format::Table => return Err(display.unsupported()),
        }
        Ok(())
    })
}

/// Grants a lease.
pub(super) async fn grant_lease(
    client: &Client,
    ttl: i64,
) -> Result<pb::LeaseGrantResponse, Failure> {
    let request = pb::LeaseGrantRequest { ttl, id: 0 };
    let response = client.call(lease_methods::LEASE_GRANT, &request).await;
    let response = response.map_err(|failure| failure.with_context("failed to grant lease"))?;
    response.read()
}

/// The message printed for a new lease.
pub(super) fn grant_message(granted: &pb::LeaseGrantResponse) -> String {
    let (id, ttl) = (granted.id, granted.ttl);
    format!("lease {} granted with TTL({ttl}s)", lease_to_hex(id))
}

async fn grant(context: &Context, args: &[String]) -> Result<(), Failure> {
    let word = single_argument(args, "lease grant command needs TTL argument")?;
    let ttl: i64 = word.parse().map_err(|_| {
        let reason = format!("strconv.ParseInt: parsing {word:?}: invalid syntax");
        Failure::arguments(format!("bad TTL ({reason})"))
    })?;
    let (client, display) = context.connect().await?;
    let granted = grant_lease(&client, ttl).await?;
    let (id, ttl) = (granted.id, granted.ttl);
    let error = quoted(granted.error.as_bytes());
    show(
        &display,
        &granted.header,
        grant_message(&granted),
        &[
            format!("\"ID\" : {}", shown_id(&display, id)),
            format!("\"TTL\" : {ttl}"),
        ],
        |object| object.with("ID", id).with("TTL", ttl).with("Error", error),
    )
}

async fn time_to_live(context: &Context, keys: bool, args: &[String]) -> Result<(), Failure> {
    let word = single_argument(args, "lease timetolive command needs lease ID as argument")?;
    let request = pb::LeaseTimeToLiveRequest {
        id: read_id(word)?,
        keys,
    };
    let (client, display) = context.connect().await?;
    let response = client
        .call(lease_methods::LEASE_TIME_TO_LIVE, &request)
        .await;
    let response: pb::LeaseTimeToLiveResponse =
        response.map_err(Failure::into_connection_error)?.read()?;
    let (id, ttl, granted) = (response.id, response.ttl, response.granted_ttl);
    let mut simple = format!(
        "lease {} granted with TTL({granted}s), remaining({ttl}s)",
        lease_to_hex(id)
    );
    if keys {
        let keys = response.keys.iter().map(|key| String::from_utf8_lossy(key));
        let keys: Vec<_> = keys.collect();
        simple += &format!(", attached keys([{}])", keys.join(" "));
    }
    if granted == 0 && ttl == -1 {
        simple = format!("lease {} already expired", lease_to_hex(id));
    }
    let mut fields = vec![
        format!("\"ID\" : {}", shown_id(&display, id)),
        format!("\"TTL\" : {ttl}"),
        format!("\"GrantedTTL\" : {granted}"),
    ];
    fields.extend(
        response
            .keys
            .iter()
            .map(|key| format!("\"Key\" : {}", quoted(key))),
    );
    let encoded = response
        .keys
        .iter()
        .map(|key| format!("\"{}\"", STANDARD.encode(key)));
    let keys = match encoded.collect::<Vec<_>>() {
        keys if keys.is_empty() => "null".to_owned(),
        keys => format!("[{}]", keys.join(",")),
    };
    show(&display, &response.header, simple, &fields, |object| {
        let object = object.with("id", id).with("ttl", ttl);
        object.with("granted-ttl", granted).with("keys", keys)
    })
}

async fn list(context: &Context) -> Result<(), Failure> {
    let (client, display) = context.connect().await?;
    let request = pb::LeaseLeasesRequest {};
    let response = client.call(lease_methods::LEASE_LEASES, &request).await;
    let response: pb::LeaseLeasesResponse =
        response.map_err(Failure::into_connection_error)?.read()?;
    let leases = response.leases.iter();
    let mut simple = vec![format!("found {} leases", response.leases.len())];
    simple.extend(leases.clone().map(|lease| lease_to_hex(lease.id)));
    let fields = leases.clone();
    let fields = fields.map(|lease| format!("\"ID\" : {}", shown_id(&display, lease.id)));
    let fields: Vec<String> = fields.collect();
    let json: Vec<String> = leases
        .map(|lease| format!("{{\"id\":{}}}", lease.id))
        .collect();
    show(
        &display,
        &response.header,
        simple.join("\n"),
        &fields,
        |object| object.with("leases", format!("[{}]", json.join(","))),
    )
}

async fn keep_alive(context: &Context, once: bool, args: &[String]) -> Result<(), Failure> {
    let word = single_argument(args, "lease keep-alive command needs lease ID as argument")?;
    let id = read_id(word)?;
    let (client, display) = if once {
        context.connect().await?
    } else {
        context.connect_retrying(UNLIMITED).await?
    };

    let mut keeper = LeaseKeeper::new(client.inner(), id);
    loop {
        let response = match keeper.renew().await {
            Ok(response) => response,
            // Revoking the lease is the usual way to end this command, so etcdctl does not treat it as an error.
            Err(LeaseError::NotFound) if !once => {
                if display.format == Format::Simple {
                    print(format!("lease {} expired or revoked.", lease_to_hex(id)));
                }
                return Ok(());
            }
            Err(error) => return Err(Failure::error(error.to_string()).into_connection_error()),
        };

        let ttl = response.ttl;
        show(
            &display,
            &response.header,
            format!("lease {} keepalived with TTL({ttl})", lease_to_hex(id)),
            &[
                format!("\"ID\" : {}", shown_id(&display, id)),
                format!("\"TTL\" : {ttl}"),
            ],
            |object| object.with("ID", id).with("TTL", ttl),
        )?;
        if once {
            return Ok(());
        }
    }
}
