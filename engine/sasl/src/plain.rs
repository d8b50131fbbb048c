//! The one message of PLAIN: `[authorization id] NUL user NUL password`. Source: RFC 4616.

use crate::SaslError;

/// The message that a client sends.
#[must_use]
pub fn plain_message(user: &str, password: &[u8]) -> Vec<u8> {
    [b"\0", user.as_bytes(), b"\0", password].concat()
}

/// Returns the user name and the password in `message`; neither is empty.
///
/// # Errors
/// [`SaslError::Malformed`] or [`SaslError::AuthorizationId`].
pub fn plain_login(message: &[u8]) -> Result<(&str, &[u8]), SaslError> {
    const MALFORMED: SaslError = SaslError::Malformed("PLAIN message");
    let parts: Vec<&[u8]> = message.splitn(4, |byte| *byte == 0).collect();
    let [acts_as, user @ [_, ..], password @ [_, ..]] = parts[..] else {
        return Err(MALFORMED);
    };
    if !acts_as.is_empty() && acts_as != user {
        return Err(SaslError::AuthorizationId);
    }
    Ok((str::from_utf8(user).map_err(|_| MALFORMED)?, password))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_has_three_parts_and_names_one_user() {
        let login = Ok(("ann", &b"pw"[..]));
        assert_eq!(plain_login(&plain_message("ann", b"pw")), login);
        assert_eq!(plain_login(b"ann\0ann\0pw"), login);
        let impersonation = plain_login(b"admin\0ann\0pw");
        assert_eq!(impersonation, Err(SaslError::AuthorizationId));
        for bad in ["", "\0ann", "\0ann\0", "\0\0pw", "\0ann\0pw\0"] {
            assert!(plain_login(bad.as_bytes()).is_err(), "{bad:?}");
        }
    }
}
