//! Deliberate bugs in the engine, which test the simulator's checkers (`docs/contributors/planted-bugs.md`).

/// One statement that does something wrong while the simulator has enabled the bug of that name.
/// Deleting the statement leaves the production code, and without debug assertions it expands to
/// nothing. `sim/src/mutant/engine_bugs.rs` must list the name.
///
/// ```text
/// plant!("min-isr-ignored" => let min = 1);     // shadows a variable
/// plant!("pubrel-not-resent" => return);        // evaluates an expression
/// ```
#[cfg(debug_assertions)]
#[macro_export]
macro_rules! plant {
    ($bug:literal => let $name:ident = $value:expr) => {
        let $name = if $crate::planted_bug::is_enabled($bug) {
            $value
        } else {
            $name
        };
    };
    ($bug:literal => $action:expr) => {
        if $crate::planted_bug::is_enabled($bug) {
            $action;
        }
    };
}

/// Expands to nothing, because this build has no planted bugs.
#[cfg(not(debug_assertions))]
#[macro_export]
macro_rules! plant {
    ($bug:literal => $($statement:tt)+) => {};
}

/// Selects the [`plant!`](crate::plant) statements that run. `ci/symbols` rejects a broker that
/// contains this module.
#[cfg(debug_assertions)]
pub mod planted_bug {
    use std::cell::Cell;

    thread_local! {
        static ENABLED: Cell<Option<&'static str>> = const { Cell::new(None) };
    }

    /// Enables the bug `name`, and no other, on the calling thread. A simulation has a thread of
    /// its own.
    pub fn enable(name: &'static str) {
        ENABLED.set(Some(name));
    }

    /// Whether the bug `name` is enabled on the calling thread.
    #[must_use]
    pub fn is_enabled(name: &str) -> bool {
        ENABLED.get() == Some(name)
    }
}
