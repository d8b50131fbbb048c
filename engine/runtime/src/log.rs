//! Diagnostic logging: the macros [`error!`], [`warn!`], [`info!`] and [`debug!`].
//!
//! ```text
//! warn!(self.runtime, topic = %name.topic, partition = name.partition, "cannot open {name}: {error}");
//! ```
//!
//! The arguments are a `Runtime`, any number of fields, and a message as for `format!`. A field
//! is `name = value` for numbers, booleans and strings, or `name = %value` for any `Display` type.
//! Pass text from a client as a string, without `%`, so that it is quoted. The message must be
//! complete without the fields, which exist for filtering. `docs/operators/logging.md` lists the field names;
//! `node` is added by the runtime.
//!
//! In production a macro expands to `tracing::event!`, and its arguments are evaluated only if the
//! event is enabled, so they must have no side effects. Other runtimes receive a [`LogEvent`].
//!
//! [`error!`]: crate::error
//! [`warn!`]: crate::warn
//! [`info!`]: crate::info
//! [`debug!`]: crate::debug

mod limiter;

use std::fmt;

pub use limiter::LogLimiter;
pub use tracing::Level;

/// A log event, as [`crate::RuntimeBackend::log`] receives it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEvent {
    /// The severity.
    pub level: Level,
    /// The path of the module that logged the event, or a target of the audit log.
    pub target: &'static str,
    /// What happened, why, and what to do.
    pub message: String,
    /// Names and formatted values, in the order of the call.
    pub fields: Vec<(&'static str, String)>,
}

impl LogEvent {
    /// Returns the value of the field `name`, if the event has it.
    #[must_use]
    pub fn field(&self, name: &str) -> Option<&str> {
        let (_, value) = self.fields.iter().find(|(key, _)| *key == name)?;
        Some(value)
    }
}

impl fmt::Display for LogEvent {
    /// Omits the target, so that moving a module does not change the simulator's trace hashes.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.level, self.message)?;
        let mut fields = self.fields.iter();
        fields.try_for_each(|(name, value)| write!(f, " {name}={value}"))
    }
}

/// Logs that data is lost or unavailable, or that an operator must act. See [`log`](crate::log).
#[macro_export]
macro_rules! error {
    ($runtime:expr, $($rest:tt)+) => { $crate::log_event!(ERROR, module_path!(), $runtime, [] $($rest)+) };
}

/// Logs a fault that the broker handles, or a rejected client. See [`log`](crate::log).
#[macro_export]
macro_rules! warn {
    ($runtime:expr, $($rest:tt)+) => { $crate::log_event!(WARN, module_path!(), $runtime, [] $($rest)+) };
}

/// Logs a normal change of state. See [`log`](crate::log).
#[macro_export]
macro_rules! info {
    ($runtime:expr, $($rest:tt)+) => { $crate::log_event!(INFO, module_path!(), $runtime, [] $($rest)+) };
}

/// Logs a detail that is hidden by default. See [`log`](crate::log).
#[macro_export]
macro_rules! debug {
    ($runtime:expr, $($rest:tt)+) => { $crate::log_event!(DEBUG, module_path!(), $runtime, [] $($rest)+) };
}

/// Logs with an explicit level and target. Pass empty brackets: the macro moves one field at a time
/// into them, then emits the event.
#[macro_export]
macro_rules! log_event {
    ($level:ident, $target:expr, $runtime:expr, [$($done:tt)*] $name:ident = %$value:expr, $($rest:tt)+) => {
        $crate::log_event!(
            $level, $target, $runtime,
            [$($done)* ($name, $crate::log::private::tracing::field::display(&$value))] $($rest)+
        )
    };
    ($level:ident, $target:expr, $runtime:expr, [$($done:tt)*] $name:ident = $value:expr, $($rest:tt)+) => {
        $crate::log_event!($level, $target, $runtime, [$($done)* ($name, $value)] $($rest)+)
    };
    ($level:ident, $target:expr, $runtime:expr, [$(($name:ident, $value:expr))*] $($message:tt)+) => {{
        let runtime: &$crate::Runtime = &$runtime;
        if runtime.is_simulated() {
            $crate::log::private::emit(
                runtime,
                ($crate::log::Level::$level, $target),
                format_args!($($message)+),
                &[$((stringify!($name), &$value)),*],
            );
        } else {
            $crate::log::private::tracing::event!(
                target: $target,
                $crate::log::Level::$level,
                node = runtime.node_id().map(|id| id.0),
                $($name = $value,)*
                $($message)+
            );
        }
    }};
}

/// Used by the macros only.
#[doc(hidden)]
pub mod private {
    use std::fmt::{Arguments, Display};

    pub use tracing;

    use super::{Level, LogEvent};
    use crate::Runtime;

    pub fn emit(
        runtime: &Runtime,
        (level, target): (Level, &'static str),
        message: Arguments<'_>,
        fields: &[(&'static str, &dyn Display)],
    ) {
        let fields = fields
            .iter()
            .map(|(name, value)| (*name, value.to_string()));
        runtime.log(LogEvent {
            level,
            target,
            message: message.to_string(),
            fields: fields.collect(),
        });
    }
}
