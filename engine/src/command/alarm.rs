//! The types used in alarm commands.

/// An alarm's type and the member that it concerns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Alarm {
    /// The value of etcd's `AlarmType`. It can be any number, because clients may raise unknown types.
    pub kind: i64,
    /// The ID of the affected member, or 0 if that is unknown.
    pub member: u64,
}

/// What raised an alarm.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AlarmCause {
    /// A client request.
    #[default]
    Request,
    /// A corruption check, in which the members compare their states.
    Comparison,
}
