//! OpenTelemetry tracing, with `--enable-distributed-tracing`: one span per sampled unary RPC.
//!
//! A client can pass its trace ID and its sampling decision in the `traceparent` header. RPCs without that header are sampled at
//! random. Without the flag, tracing costs one comparison per RPC.

mod export;
mod otlp;
mod parent;

use crate::config::Tracing;
use crate::protocols::grpc::{BeginTrace, Code, RequestContext};
use crate::runtime::scope::{self, MemberLocal};
use export::ExportMessage;
use parent::Parent;
use reeve_random::SplitMix64;
use std::cell::RefCell;
use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher, Hasher};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::{Duration, SystemTime};

/// The maximum number of queued spans. Further ones are dropped.
const QUEUE_CAPACITY: usize = 2048;

/// How long shutdown waits for the last spans to be exported.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The member's exporter, if tracing is enabled.
static EXPORTER: MemberLocal<Option<Arc<Exporter>>> = MemberLocal::new();

struct Exporter {
    spans: SyncSender<ExportMessage>,
    /// The sampling rate, as a fraction of 2^63.
    sampling_threshold: u64,
}

/// Starts the exporter thread if tracing is enabled.
pub(crate) fn start(options: &Tracing) -> std::io::Result<()> {
    if !options.is_enabled {
        return Ok(());
    }
    let (sender, receiver) = sync_channel(QUEUE_CAPACITY);
    let thread_options = options.clone();
    std::thread::Builder::new()
        .name("traces".to_owned())
        .spawn(scope::inherit(move || {
            export::run(&thread_options, &receiver)
        }))?;
    let rate = options.sampling_rate.clamp(0, 1_000_000) as u128;
    let sampling_threshold = (rate << 63) / 1_000_000;
    let exporter = Arc::new(Exporter {
        spans: sender,
        sampling_threshold: u64::try_from(sampling_threshold).unwrap_or(u64::MAX),
    });
    EXPORTER.with(|current| *current = Some(exporter));
    Ok(())
}

/// Flushes the queued spans at shutdown.
pub(crate) fn finish() {
    let Some(exporter) = EXPORTER.get() else {
        return;
    };
    let (sender, receiver) = sync_channel(1);
    if exporter.spans.try_send(ExportMessage::End(sender)).is_ok() {
        // Spans that are not exported in time are lost.
        let _ = receiver.recv_timeout(FLUSH_TIMEOUT);
    }
}

/// One reactor's tracer.
pub(crate) struct Tracer {
    exporter: Arc<Exporter>,
    /// The generator of trace and span IDs, seeded randomly at startup.
    rng: RefCell<SplitMix64>,
}

/// The span of an RPC in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Span {
    trace: [u8; 16],
    id: [u8; 8],
    /// The caller's span.
    parent: Option<[u8; 8]>,
    path: &'static str,
    started_at: SystemTime,
}

impl Tracer {
    /// The hook that traces a reactor's RPCs; `None` if tracing is disabled.
    pub(crate) fn hook() -> Option<BeginTrace> {
        let seed = RandomState::new().build_hasher().finish();
        let tracer = Rc::new(Tracer {
            exporter: EXPORTER.get()?,
            rng: RefCell::new(SplitMix64::new(seed)),
        });
        Some(Box::new(move |context| {
            let (tracer, span) = (Rc::clone(&tracer), tracer.begin(context)?);
            Some(Box::new(move |code| tracer.end(span, code)))
        }))
    }

    /// Starts a span if the RPC is sampled.
    fn begin(&self, context: &RequestContext) -> Option<Span> {
        let parent = context
            .metadata()
            .get("traceparent")
            .and_then(Parent::parse);
        let (trace, parent) = match parent {
            Some(Parent {
                is_sampled: false, ..
            }) => return None,
            Some(parent) => (parent.trace, Some(parent.span)),
            None => {
                let (high, low) = (self.random_id(), self.random_id());
                if low >> 1 >= self.exporter.sampling_threshold {
                    return None;
                }
                let trace = u128::from(high) << 64 | u128::from(low);
                (trace.to_be_bytes(), None)
            }
        };
        Some(Span {
            trace,
            id: self.random_id().to_be_bytes(),
            parent,
            path: context.path(),
            started_at: SystemTime::now(),
        })
    }

    /// Finishes a span and queues it for export.
    fn end(&self, span: Span, code: Code) {
        let end = SystemTime::now();
        let _ = self
            .exporter
            .spans
            .try_send(ExportMessage::Span(otlp::Span::new(&span, end, code)));
    }

    /// A random ID.
    fn random_id(&self) -> u64 {
        // Zero is not a valid ID.
        self.rng.borrow_mut().draw().max(1)
    }
}
