//! Former names of public items.

use super::{ListenerSet, ListenerTasks, ReactorListeners};

/// The former name of [`ListenerSet`].
#[deprecated(note = "renamed to `ListenerSet`")]
pub type Reception = ListenerSet;

/// The former name of [`ReactorListeners`].
#[deprecated(note = "renamed to `ReactorListeners`")]
pub type ReceptionPart = ReactorListeners;

/// The former name of [`ListenerTasks`].
#[deprecated(note = "renamed to `ListenerTasks`")]
pub type Receiving = ListenerTasks;
