//! Standard output of the simulator.

use std::io::Write;

/// Prints one line to standard output, ignoring errors such as a closed pipe.
pub fn line(text: &str) {
    let _ = writeln!(std::io::stdout().lock(), "{text}");
}
