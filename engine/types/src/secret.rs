//! A value that must not be printed: a password, a token or a key.

use std::fmt;
use std::path::Path;

/// Shown in place of a secret.
pub const HIDDEN: &str = "[hidden]";

/// A password, a token or a key. It has no `Display`, and `Debug` shows [`HIDDEN`], so that no log
/// line, error or response gets it by accident. Wrap the value where it is parsed.
///
/// `==` does not take constant time: use it to detect a change, not to check a login.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret<T = String>(T);

impl<T> Secret<T> {
    /// Wraps `value`.
    pub const fn new(value: T) -> Self {
        Self(value)
    }

    /// The value, for the code that authenticates, encrypts, sends or stores with it.
    pub const fn expose(&self) -> &T {
        &self.0
    }
}

impl From<&str> for Secret {
    fn from(value: &str) -> Self {
        Self(value.to_owned())
    }
}

impl<T> fmt::Debug for Secret<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HIDDEN)
    }
}

/// What a message may quote of `path`, which was given as the file of a secret and cannot be read.
/// Someone may have given the secret itself, so it is quoted only if it is spelled like a path.
#[must_use]
pub fn shown_secret_path(path: &Path) -> &str {
    let text = path.to_str().unwrap_or_default();
    // Base64 has slashes, but its parts are long. A JWT has dots, but a long last part.
    let is_short = |part: &str| part.len() <= 12;
    let is_path = path
        .extension()
        .is_some_and(|end| end.to_str().is_some_and(is_short))
        || text.starts_with(['/', '.']) && text.split(['/', '-', '_', '.']).all(is_short);
    if is_path { text } else { HIDDEN }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_in_place_of_its_file_is_not_quoted() {
        for path in [
            "cluster.secret",
            "/run/secrets/backup-key",
            "./key",
            "a/b.txt",
        ] {
            assert_eq!(shown_secret_path(path.as_ref()), path);
        }
        for secret in [
            "hunter2",
            "/0aB3dEf6hIj9lMn2pQr5tUv8xYz1bCd4fGh7jKl0nO=",
            "eyJhbGciOiJIUzI1NiJ9.e30.0aB3dEf6hIj9lMn2pQr5tUv8xYz1",
        ] {
            assert_eq!(shown_secret_path(secret.as_ref()), HIDDEN);
        }
    }
}
