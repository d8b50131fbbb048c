//! Keeps secrets out of clap's errors, which quote the argument that they reject.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use highwater_metadata::settings::{is_secret_key, shown_key};
use highwater_types::HIDDEN;

/// `error` without the parts of `args` that may be the value of a secret setting.
pub(super) fn hide_secrets(mut error: clap::Error, args: &[OsString]) -> clap::Error {
    let quoted = |kind| error.get(kind).map(ToString::to_string).unwrap_or_default();
    let (argument, value) = (
        quoted(ContextKind::InvalidArg),
        quoted(ContextKind::InvalidValue),
    );
    let has_secret = args.iter().any(|it| names_secret(&it.to_string_lossy()));
    let sets_user = args.get(1).is_some_and(|command| command == "user");
    let (kind, shown) = match error.kind() {
        // Such as `KEY:VALUE`.
        ErrorKind::ValueValidation if argument.contains("KEY=") && !value.contains('=') => {
            let is_value = has_secret && !names_secret(&value);
            let shown = if is_value {
                HIDDEN.into()
            } else {
                shown_key(&value)
            };
            (ContextKind::InvalidValue, shown.into_owned())
        }
        // Such as two settings in one argument.
        ErrorKind::ValueValidation if names_secret(&value) => {
            (ContextKind::InvalidValue, shown_key(&value).into_owned())
        }
        // Such as `KEY= VALUE`, or `user set NAME PASSWORD`.
        ErrorKind::UnknownArgument if (has_secret || sets_user) && !argument.starts_with('-') => {
            (ContextKind::InvalidArg, HIDDEN.to_owned())
        }
        _ => return error,
    };
    error.insert(kind, ContextValue::String(shown));
    error
}

/// Whether `argument` has the name of a secret setting.
pub(super) fn names_secret(argument: &str) -> bool {
    let argument = argument.strip_prefix("-c").unwrap_or(argument);
    argument.split(['=', ':', ' ', ',', ';']).any(is_secret_key)
}
