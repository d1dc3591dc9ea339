//! The `member` commands.

use super::{Context, is_serializable, single_argument};
use crate::failure::Failure;
use crate::go_json::{self, OrderedObject};
use crate::options::{Format, MemberCommand};
use crate::output::{Display, member_row, print, table};
use crate::response::RawResponse;
use reeve_api::etcdserverpb::{self as pb, cluster_methods};
use serde_json::Value;

const HEADER: [&str; 6] = [
    "ID",
    "Status",
    "Name",
    "Peer Addrs",
    "Client Addrs",
    "Is Learner",
];

pub(super) async fn run(context: &Context, command: MemberCommand) -> Result<(), Failure> {
    match command {
        MemberCommand::Add {
            peer_urls,
            learner,
            args,
        } => add(context, &peer_urls, learner, &args).await,
        MemberCommand::Remove { args } => {
            let id = member_id(&args)?;
            let (client, display) = context.connect().await?;
            let request = pb::MemberRemoveRequest { id };
            let response = client
                .call(cluster_methods::MEMBER_REMOVE, &request)
                .await?;
            print_change(&display, &response, id, "removed from")
        }
        MemberCommand::Update { peer_urls, args } => {
            let id = member_id(&args)?;
            let request = pb::MemberUpdateRequest {
                id,
                peer_ur_ls: urls(&peer_urls)?,
            };
            let (client, display) = context.connect().await?;
            let response = client
                .call(cluster_methods::MEMBER_UPDATE, &request)
                .await?;
            print_change(&display, &response, id, "updated in")
        }
        MemberCommand::Promote { args } => {
            let id = member_id(&args)?;
            let (client, display) = context.connect().await?;
            let request = pb::MemberPromoteRequest { id };
            let response = client
                .call(cluster_methods::MEMBER_PROMOTE, &request)
                .await?;
            print_change(&display, &response, id, "promoted in")
        }
        MemberCommand::Replace(options) => super::replace::replace(context, &options).await,
        MemberCommand::List { consistency, .. } => list(context, &consistency).await,
    }
}

fn member_id(args: &[String]) -> Result<u64, Failure> {
    let word = single_argument(args, "member ID is not provided")?;
    u64::from_str_radix(word, 16).map_err(|_| {
        let reason = format!("strconv.ParseUint: parsing {word:?}: invalid syntax");
        Failure::arguments(format!("bad member ID arg ({reason}), expecting ID in Hex"))
    })
}

pub(super) fn urls(text: &str) -> Result<Vec<String>, Failure> {
    if text.is_empty() {
        return Err(Failure::arguments("member peer urls not provided"));
    }
    let urls: Vec<String> = text.split(',').map(str::to_owned).collect();
    urls.iter().try_for_each(|url| check_url(url.trim()))?;
    Ok(urls)
}

/// Validates a peer URL, with the error messages of etcd's client.
fn check_url(url: &str) -> Result<(), Failure> {
    let Some((scheme, rest)) = url.split_once("://") else {
        let first = url.split('/').next().unwrap_or_default();
        if first.contains(':')
            && first.starts_with(|character: char| !character.is_ascii_alphabetic())
        {
            let text = "first path segment in URL cannot contain colon";
            return Err(Failure::error(format!("parse {url:?}: {text}")));
        }
        let text = format!("URL scheme must be http, https, unix, or unixs: {url}");
        return Err(Failure::error(text));
    };
    match scheme {
        "unix" | "unixs" => return Ok(()),
        "http" | "https" => {}
        _ => {
            let text = format!("URL scheme must be http, https, unix, or unixs: {url}");
            return Err(Failure::error(text));
        }
    }
    let (address, path) = rest.find('/').map_or((rest, ""), |at| rest.split_at(at));
    let port = address
        .rsplit_once(':')
        .filter(|(host, _)| !host.contains(':') || host.ends_with(']'));
    if port.is_none() {
        let text = format!("URL address does not have the form \"host:port\": {url}");
        return Err(Failure::error(text));
    }
    match path {
        "" => Ok(()),
        _ => Err(Failure::error(format!(
            "URL must not contain a path: {url}"
        ))),
    }
}

async fn add(
    context: &Context,
    peer_urls: &str,
    learner: bool,
    args: &[String],
) -> Result<(), Failure> {
    let name = match args {
        [] => return Err(Failure::arguments("member name not provided")),
        [name] => name,
        many => {
            let urls = many
                .iter()
                .filter(|arg| arg.to_lowercase().starts_with("http"));
            let hints = urls.map(|url| format!(", did you mean --peer-urls={url}"));
            let hints: Vec<String> = hints.collect();
            return Err(Failure::arguments(format!(
                "too many arguments{}",
                hints.concat()
            )));
        }
    };
    let request = pb::MemberAddRequest {
        peer_ur_ls: urls(peer_urls)?,
        is_learner: learner,
    };
    let (client, display) = context.connect().await?;
    let response = client.call(cluster_methods::MEMBER_ADD, &request).await?;
    let added: pb::MemberAddResponse = response.read()?;
    let id = added.member.as_ref().map_or(0, |member| member.id);
    print_change(
        &display,
        &response,
        id,
        if learner {
            "added as learner to"
        } else {
            "added to"
        },
    )?;
    if display.format != Format::Simple {
        return Ok(());
    }
    print("");
    let variables = cluster_variables(&added, id, name, peer_urls);
    variables.iter().for_each(print);
    Ok(())
}

/// The environment variables with which to start a new member.
pub(super) fn cluster_variables(
    added: &pb::MemberAddResponse,
    id: u64,
    name: &str,
    peer_urls: &str,
) -> [String; 4] {
    let part = |member: &pb::Member| {
        let name = if member.id == id { name } else { &member.name };
        let urls = member.peer_ur_ls.iter();
        urls.map(|url| format!("{name}={url}")).collect::<Vec<_>>()
    };
    let cluster: Vec<String> = added.members.iter().flat_map(part).collect();
    [
        format!("ETCD_NAME={name:?}"),
        format!("ETCD_INITIAL_CLUSTER={:?}", cluster.join(",")),
        format!("ETCD_INITIAL_ADVERTISE_PEER_URLS={peer_urls:?}"),
        "ETCD_INITIAL_CLUSTER_STATE=\"existing\"".to_owned(),
    ]
}

fn print_change(
    display: &Display,
    response: &RawResponse,
    id: u64,
    done: &str,
) -> Result<(), Failure> {
    if display.format == Format::Json && display.hex {
        return print_hex_json(response);
    }
    // All member responses start with the header, so any of their types can decode it.
    let header = response.read::<pb::MemberListResponse>();
    let cluster = header
        .ok()
        .and_then(|list| list.header)
        .unwrap_or_default()
        .cluster_id;
    display.show_message_without_fields(
        response,
        &format!("Member {id:16x} {done} cluster {cluster:16x}"),
    )
}

async fn list(context: &Context, consistency: &str) -> Result<(), Failure> {
    let request = pb::MemberListRequest {
        linearizable: !is_serializable(consistency)?,
    };
    let (client, display) = context.connect().await?;
    let response = client.call(cluster_methods::MEMBER_LIST, &request).await?;
    match display.format {
        Format::Table => {
            let list: pb::MemberListResponse = response.read()?;
            let rows: Vec<Vec<String>> = list.members.iter().map(member_row).collect();
            print(table(&HEADER, &rows).trim_end());
            Ok(())
        }
        Format::Json if display.hex => print_hex_json(&response),
        _ => display.show::<pb::MemberListResponse>(&response),
    }
}

/// Prints JSON with IDs as hexadecimal strings, for `--hex`.
fn print_hex_json(response: &RawResponse) -> Result<(), Failure> {
    let object = go_json::decode_response(response.path, &response.bytes)?;
    let id = |value: &Value| format!("\"{:x}\"", value.as_u64().unwrap_or(0));
    let header = &object["header"];
    let mut shown = OrderedObject::default()
        .with("cluster_id", id(&header["cluster_id"]))
        .with("member_id", id(&header["member_id"]));
    for name in ["revision", "raft_term"] {
        if let Some(number) = header.get(name) {
            shown = shown.with(name, number);
        }
    }
    let member = |member: &Value| {
        let mut shown = OrderedObject::default().with("ID", id(&member["ID"]));
        for name in ["name", "peerURLs", "clientURLs", "isLearner"] {
            if let Some(value) = member.get(name) {
                shown = shown.with(name, go_json::escaped(value));
            }
        }
        shown.to_string()
    };
    let mut document = OrderedObject::default().with("header", shown);
    if let Some(added) = object.get("member") {
        document = document.with("member", member(added));
    }
    let members = object["members"].as_array().into_iter().flatten();
    let members: Vec<String> = members.map(member).collect();
    print(
        document
            .with("members", format!("[{}]", members.join(",")))
            .to_string(),
    );
    Ok(())
}
