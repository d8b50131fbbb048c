//! The simulator's output: text or JSON on standard output, and a progress bar on standard error.

use std::io::Write;

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

/// The format of a command's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// Text, printed as the command runs.
    Text,
    /// One JSON value, printed at the end.
    Json,
}

/// The output of one command. Threads may share it.
pub struct Output {
    format: Format,
    bar: ProgressBar,
}

impl Output {
    /// Creates an output without a progress bar.
    pub fn new(format: Format) -> Self {
        let bar = ProgressBar::hidden();
        Self { format, bar }
    }

    /// Creates an output with a progress bar that counts `total` of `unit`. The bar is drawn only
    /// if standard error is a terminal, and is erased at the end.
    pub fn with_progress(format: Format, total: u64, unit: &str) -> Self {
        let template = format!("{{bar:30}} {{pos}}/{{len}} {unit}, {{elapsed}} {{wide_msg}}");
        let style = ProgressStyle::with_template(&template).expect("the template is valid");
        let bar = ProgressBar::new(total).with_style(style);
        let bar = bar.with_finish(ProgressFinish::AndClear);
        Self { format, bar }
    }

    /// The progress bar.
    pub fn bar(&self) -> &ProgressBar {
        &self.bar
    }

    /// Prints `text` if the format is text.
    pub fn text(&self, text: &str) {
        if self.format == Format::Text {
            self.bar.suspend(|| line(text));
        }
    }

    /// Erases the progress bar, and prints `result` if the format is JSON.
    pub fn finish(&self, result: &serde_json::Value) {
        self.bar.finish_and_clear();
        if self.format == Format::Json {
            line(&format!("{result:#}"));
        }
    }
}

/// Prints one line to standard output, ignoring errors such as a closed pipe.
pub fn line(text: &str) {
    let _ = writeln!(std::io::stdout().lock(), "{text}");
}
