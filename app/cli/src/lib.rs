//! The command line of `highwater`: parses the arguments and turns failures into exit codes.
//!
//! This is a library so that Cargo compiles it at the same time as the engine; a binary would wait.

mod command;
mod kafka_settings;
mod panic_hook;
mod process;
mod settings_environment;
mod settings_file;
mod settings_sources;

use std::env;
use std::process::ExitCode;

use highwater_client::units;

use crate::command::{BOOTSTRAP, CLIENT_CONFIG, MQTT, PASSWORD};
use crate::process::log;

/// Runs the process. Call it before any other thread is started.
pub fn main() -> ExitCode {
    panic_hook::install();
    unset_empty_variables();
    let cli = command::aliases::parse(env::args_os().collect()).unwrap_or_else(|it| it.exit());
    if !cli.is_start() {
        restore_default_sigpipe();
    }
    let done = command::run(cli);
    log::flush();
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) if failure.message.is_empty() => ExitCode::from(failure.code),
        Err(failure) => {
            log::write(format!("highwater: {failure}\n"));
            log::flush();
            ExitCode::from(failure.code)
        }
    }
}

/// Treats an empty `HIGHWATER_*` variable as unset, as most shell scripts do.
fn unset_empty_variables() {
    for name in [BOOTSTRAP, MQTT, CLIENT_CONFIG, PASSWORD] {
        if env::var_os(name).is_some_and(|value| value.is_empty()) {
            // SAFETY: no other thread runs yet.
            unsafe { env::remove_var(name) };
        }
    }
}

/// Restores the default SIGPIPE action, so that `highwater consume t | head` exits silently when
/// `head` does. Not for the broker, where a write to a closed connection must remain an error.
fn restore_default_sigpipe() {
    // SAFETY: no other thread runs yet, and the default action needs no handler.
    unsafe { libc::signal(libc::SIGPIPE, libc::SIG_DFL) };
}
