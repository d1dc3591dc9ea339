//! The OpenTelemetry tracing flags.

/// The collector and the sampling rate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tracing {
    /// `--enable-distributed-tracing`.
    pub is_enabled: bool,
    /// Host and port of the collector.
    pub address: String,
    /// The `service.name` attribute.
    pub service_name: String,
    /// The `service.instance.id` attribute; empty to omit it.
    pub instance_id: String,
    /// The number of traced requests per million.
    pub sampling_rate: i64,
}

impl Default for Tracing {
    fn default() -> Self {
        Tracing {
            is_enabled: false,
            address: "localhost:4317".to_owned(),
            service_name: "etcd".to_owned(),
            instance_id: String::new(),
            sampling_rate: 0,
        }
    }
}

impl Tracing {
    /// Validates the sampling rate. The error is etcd's.
    pub(super) fn check(&self) -> Result<(), String> {
        let wrong = match self.sampling_rate {
            _ if !self.is_enabled => return Ok(()),
            ..0 => "tracing sampling rate must be positive",
            0..=1_000_000 => return Ok(()),
            _ => "tracing sampling rate must be less than 1000000",
        };
        Err(format!(
            "distributed tracing configurition is not valid: ({wrong})"
        ))
    }
}
