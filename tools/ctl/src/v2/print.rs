//! The output formats of a keys response.

use super::options::Format;
use crate::output::Text;
use reeve_v2::client::{ClientError, Reply};
use reeve_v2::{Event, Node, to_json};
use serde::Serialize;

pub(super) struct Response {
    pub(super) action: String,
    pub(super) node: Node,
    previous: Option<Node>,
    index: u64,
}

impl Response {
    pub(super) fn of(reply: &Reply) -> Result<Self, ClientError> {
        let event: Event = reply.decode()?;
        Ok(Response {
            action: event.action,
            node: event.node.ok_or(ClientError::Unexpected(reply.status))?,
            previous: event.prev_node,
            index: reply.index,
        })
    }

    pub(super) fn print(&self, format: Format) {
        let (node, is_deletion) = (&self.node, self.action == "delete");
        let previous = self.previous.as_ref();
        let previous_line = previous.map(|node| format!("PrevNode.Value: {}", value_of(node)));
        let mut text = Text::default();
        match format {
            Format::Simple if is_deletion => text.line(previous_line.unwrap_or_default()),
            Format::Simple => text.line(value_of(node)),
            Format::Extended => {
                text.line(format!("Key: {}", node.key));
                text.line(format!("Created-Index: {}", node.created_index));
                text.line(format!("Modified-Index: {}", node.modified_index));
                if let Some(line) = previous_line {
                    text.line(line);
                }
                text.line(format!("TTL: {}", node.ttl));
                text.line(format!("Index: {}", self.index));
                if !is_deletion {
                    text.line(format!("\n{}", value_of(node)));
                }
            }
            Format::Json => text.line(to_json(&JsonResponse {
                action: &self.action,
                node: JsonNode::of(node),
                prev_node: previous.map(JsonNode::of),
            })),
        }
        text.print();
    }

    /// The output of `ls`. `slash` marks directories.
    pub(super) fn print_names(&self, slash: bool) {
        let mut text = Text::default();
        if !self.node.dir {
            text.line(&self.node.key);
        }
        let mut pending: Vec<&Node> = self.node.nodes.iter().rev().collect();
        while let Some(node) = pending.pop() {
            let mark = if node.dir && slash { "/" } else { "" };
            text.line(format!("{}{mark}", node.key));
            pending.extend(node.nodes.iter().rev());
        }
        text.print();
    }
}

fn value_of(node: &Node) -> &str {
    node.value.as_deref().unwrap_or_default()
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct JsonResponse<'a> {
    action: &'a str,
    node: JsonNode<'a>,
    prev_node: Option<JsonNode<'a>>,
}

/// etcdctl orders and omits fields differently from the server.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct JsonNode<'a> {
    key: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    dir: Option<bool>,
    value: &'a str,
    nodes: Option<Vec<JsonNode<'a>>>,
    created_index: u64,
    modified_index: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    expiration: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl: Option<i64>,
}

impl<'a> JsonNode<'a> {
    fn of(node: &'a Node) -> Self {
        let children = node.nodes.iter().map(JsonNode::of);
        JsonNode {
            key: &node.key,
            dir: node.dir.then_some(true),
            value: value_of(node),
            nodes: (!node.nodes.is_empty()).then(|| children.collect()),
            created_index: node.created_index,
            modified_index: node.modified_index,
            expiration: node.expiration.as_deref(),
            ttl: (node.ttl != 0).then_some(node.ttl),
        }
    }
}
