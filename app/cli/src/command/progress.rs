//! Shows the progress, notes and faults of an import, an export, a restore or a verification.

use std::cell::{Cell, RefCell};
use std::io::{self, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use highwater_kafka_log::Faults;
use highwater_kafka_log::json::JsonLines;
use highwater_tools::Observer;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

use super::{interrupt, output};
use crate::command::terminal;

/// How often the progress is printed if standard error is not a terminal.
pub(super) const PRINT_INTERVAL: Duration = Duration::from_secs(10);

/// A progress bar on standard error, which is drawn only on a terminal.
pub(super) struct Progress {
    template: &'static str,
    /// The first word of a line of progress.
    verb: &'static str,
    has_json_faults: bool,
    /// When the progress was last printed as a line; `None` if it never is.
    printed_at: Cell<Option<Instant>>,
    /// Dropping the bar clears it.
    bar: RefCell<Option<ProgressBar>>,
}

impl Progress {
    pub(super) fn of_import(has_json_faults: bool) -> Self {
        Self {
            template: "[{bar:24}] {percent:>3}%  {bytes_per_sec}, {eta} left  {wide_msg}",
            verb: "imported",
            has_json_faults,
            printed_at: Cell::new(None),
            bar: RefCell::new(None),
        }
    }

    /// Without a terminal, prints lines that begin with `verb`.
    pub(super) fn with_lines(verb: &'static str) -> Self {
        Self {
            template: "[{bar:24}] {percent:>3}%  {eta}  {msg}",
            verb,
            has_json_faults: false,
            printed_at: Cell::new(Some(Instant::now())),
            bar: RefCell::new(None),
        }
    }

    /// Hides the bar while `write` runs.
    fn suspend<T>(&self, write: impl FnOnce() -> T) -> T {
        match &*self.bar.borrow() {
            Some(bar) => bar.suspend(write),
            None => write(),
        }
    }
}

impl Observer for Progress {
    fn is_interrupted(&self) -> bool {
        interrupt::is_requested()
    }

    fn note(&self, text: &str) {
        self.suspend(|| output::note(text));
    }

    fn begin(&self, total_len: u64) {
        let style = ProgressStyle::with_template(self.template).expect("the template is valid");
        let bar = ProgressBar::new(total_len).with_style(style.progress_chars("=> "));
        self.bar
            .replace(Some(bar.with_finish(ProgressFinish::AndClear)));
        self.printed_at.update(|at| at.map(|_| Instant::now()));
    }

    fn progress(&self, partition: &str, done_len: u64) {
        let Some(bar) = &*self.bar.borrow() else {
            return;
        };
        if !bar.is_hidden() {
            bar.set_position(done_len);
            bar.set_message(partition.to_owned());
        } else if self
            .printed_at
            .get()
            .is_some_and(|at| at.elapsed() >= PRINT_INTERVAL)
        {
            let total = output::size(bar.length().unwrap_or(0));
            output::note(&format!(
                "{} {} of {total}",
                self.verb,
                output::size(done_len)
            ));
            self.printed_at.set(Some(Instant::now()));
        }
    }

    fn end(&self) {
        self.bar.take();
    }

    fn faults(
        &self,
        dir: &Path,
        partition: Option<(&str, u32)>,
        faults: &Faults,
    ) -> io::Result<()> {
        let (mut lines, json) = (Vec::new(), JsonLines::new(partition));
        for fault in faults.listed() {
            if self.has_json_faults {
                json.fault(&mut lines, fault)?;
            } else {
                writeln!(lines, "{}: {fault}", dir.display())?;
            }
        }
        self.suspend(|| terminal::stdout().write_all(&lines))
    }
}
