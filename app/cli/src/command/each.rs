//! Applies one operation to several names, continuing after failures.

use std::io::Write;

use serde_json::Value;

use super::failure::{Failure, exit};
use super::output::{self, Output};
use crate::command::terminal;

/// Calls `verb` for each of `names`.
///
/// # Errors
/// One failure with all messages and the exit code of the first.
pub fn each<T>(
    names: impl IntoIterator<Item = T>,
    mut verb: impl FnMut(T) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut first: Option<Failure> = None;
    for name in names {
        let Err(failure) = verb(name) else { continue };
        // No broker responds, so the remaining names would fail the same way.
        let ends = matches!(failure.code, exit::NO_CONNECTION | exit::TIMED_OUT);
        match &mut first {
            None => first = Some(failure),
            Some(first) => first.message = format!("{}\n{}", first.message, failure.message),
        }
        if ends {
            break;
        }
    }
    first.map_or(Ok(()), Err)
}

/// Prints the JSON or the text that `describe` returns for each of `names`.
///
/// # Errors
/// As for [`each`]; the other names are still printed.
pub fn describe_each(
    names: &[String],
    output: Output,
    mut describe: impl FnMut(&str) -> Result<(Value, String), Failure>,
) -> Result<(), Failure> {
    let mut json = Vec::new();
    let described = each(names, |name| {
        let (value, text) = describe(name)?;
        if output == Output::Table {
            let gap = if json.is_empty() { "" } else { "\n" };
            terminal::stdout().write_all(format!("{gap}{text}").as_bytes())?;
        }
        json.push(value);
        Ok(())
    });
    if output == Output::Json {
        output::print_json(&json.into())?;
    }
    described
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_is_tried_and_every_failure_is_reported() {
        let names = ["a", "b", "c"].map(str::to_owned);
        let mut tried = Vec::new();
        let failure = each(&names, |name| {
            tried.push(name.clone());
            match name.as_str() {
                "a" => Err(Failure::usage("a is wrong")),
                "b" => Ok(()),
                _ => Err(Failure::failed("c is wrong")),
            }
        })
        .expect_err("two fail");
        assert_eq!(tried, names);
        assert_eq!(failure.code, exit::USAGE);
        assert_eq!(failure.message, "a is wrong\nc is wrong");
    }
}
