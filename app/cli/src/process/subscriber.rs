//! The `tracing` subscriber: filters log events, formats them as text or JSON, and passes the lines
//! to the non-blocking queue in [`super::log`].

use std::{env, io};

use highwater_broker::audit::Category;
pub use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::filter::{ParseError, Targets};
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::{Layer, SubscriberExt};

use super::log::{self, LogFormat};
use crate::command::terminal::printable;

/// The level of targets for which the user has set none.
const DEFAULT_LEVEL: LevelFilter = LevelFilter::INFO;

/// Installs the subscriber for the whole process, unless one is installed already.
///
/// `level` takes precedence over `RUST_LOG`. An invalid `RUST_LOG` is logged and ignored.
pub(crate) fn install(format: LogFormat, level: Option<LevelFilter>) {
    let directives = env::var_os("RUST_LOG").unwrap_or_default();
    let directives = directives.to_string_lossy();
    let filter = match level {
        Some(level) => Ok(Targets::new().with_default(level)),
        None => parse_filter(&directives),
    };
    let (filter, invalid) = match filter {
        Ok(filter) => (filter, None),
        Err(error) => (Targets::new().with_default(DEFAULT_LEVEL), Some(error)),
    };
    let lines = tracing_subscriber::fmt::layer()
        .with_ansi(false)
        .with_writer(QueueWriter(None));
    let lines = match format {
        LogFormat::Text => lines.boxed(),
        LogFormat::Json => lines.json().flatten_event(true).boxed(),
    };
    let subscriber = tracing_subscriber::registry().with(lines).with(filter);
    if tracing::subscriber::set_global_default(subscriber).is_ok() {
        log::set_format(format);
    }
    if let Some(error) = invalid {
        tracing::warn!(
            "ignoring RUST_LOG={directives:?} and logging at level info: {error}. A valid example \
             is RUST_LOG=warn,highwater_partition=debug"
        );
    }
}

/// Parses comma-separated `level` and `target=level` directives. Targets that they do not cover
/// keep the default level: a `RUST_LOG` meant for another program must not hide errors.
fn parse_filter(directives: &str) -> Result<Targets, ParseError> {
    let directives = directives.split(',').map(str::trim);
    let directives: Vec<&str> = directives.filter(|one| !one.is_empty()).collect();
    let filter = if directives.is_empty() {
        Targets::new()
    } else {
        directives.join(",").parse()?
    };
    let level = filter.default_level().unwrap_or(DEFAULT_LEVEL);
    Ok(filter.with_default(level))
}

/// Queues each write as one line. The formatter writes an event in a single call.
struct QueueWriter(Option<Category>);

impl MakeWriter<'_> for QueueWriter {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        Self(None)
    }

    fn make_writer_for(&self, event: &tracing::Metadata<'_>) -> Self {
        Self(
            Category::ALL
                .into_iter()
                .find(|it| it.target() == event.target()),
        )
    }
}

impl io::Write for QueueWriter {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        log::write_as(single_line(&String::from_utf8_lossy(event)), self.0);
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Escapes line breaks too, so that text from a client cannot forge a log line.
fn single_line(event: &str) -> String {
    printable(event.strip_suffix('\n').unwrap_or(event)) + "\n"
}

#[cfg(test)]
mod tests {
    use tracing::Level;

    use super::*;

    #[test]
    fn an_event_is_one_line_without_control_characters() {
        let line = single_line("é\nERROR forged\r\x1b[2J\u{2028}\n");
        assert_eq!(line, "é\\u000aERROR forged\\u000d\\u001b[2J\\u2028\n");
    }

    #[test]
    fn targets_without_a_directive_log_at_the_default_level() {
        for directives in ["", " , ", "other=debug", "other=off,"] {
            let filter = parse_filter(directives).expect("valid directives");
            let enables = |level| filter.would_enable("highwater_broker", &level);
            assert!(enables(Level::INFO), "{directives:?}");
            assert!(!enables(Level::DEBUG), "{directives:?}");
        }
    }
}
