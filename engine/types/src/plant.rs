//! The macro that plants a bug in the engine.

/// One statement that does something wrong while the simulator has enabled a `Bug`. Deleting the
/// statement leaves the production code, and without the feature `planted-bugs` it expands to
/// nothing.
///
/// ```text
/// plant!(MinIsrIgnored => let min = 1);     // shadows a variable
/// plant!(PubrelNotResent => return);        // evaluates an expression
/// ```
#[cfg(feature = "planted-bugs")]
#[macro_export]
macro_rules! plant {
    ($bug:ident => let $name:ident = $value:expr) => {
        let $name = if $crate::Bug::$bug.is_planted() {
            $value
        } else {
            $name
        };
    };
    ($bug:ident => $action:expr) => {
        if $crate::Bug::$bug.is_planted() {
            $action;
        }
    };
}

/// Expands to nothing, because this build has no planted bugs.
#[cfg(not(feature = "planted-bugs"))]
#[macro_export]
macro_rules! plant {
    ($bug:ident => $($statement:tt)+) => {};
}
