//! Reads the credentials in `sasl.jaas.config`.
//!
//! Source: the documentation of `javax.security.auth.login.Configuration`.

use std::collections::BTreeMap;

use highwater_sasl::Mechanism;

const SYNTAX: &str = "expected MODULE required username=\"NAME\" password=\"PASSWORD\";";

/// One login module.
pub(super) struct Jaas {
    /// The mechanism, if the module has only one.
    pub(super) mechanism: Option<Mechanism>,
    /// Some are secret.
    pub(super) options: BTreeMap<String, String>,
}

#[derive(PartialEq)]
enum Token {
    Text(String),
    Equals,
    End,
}

/// Parses `text`. An error quotes nothing of it, since any part may be a piece of the password.
pub(super) fn parse(text: &str) -> Result<Jaas, &'static str> {
    let tokens = tokens(text).ok_or(SYNTAX)?;
    let [
        Token::Text(module),
        Token::Text(_flag),
        options @ ..,
        Token::End,
    ] = &tokens[..]
    else {
        return Err(SYNTAX);
    };
    let mechanism = match module.rsplit('.').next() {
        Some("PlainLoginModule") => Some(Mechanism::Plain),
        Some("OAuthBearerLoginModule") => Some(Mechanism::OAuthBearer),
        Some("ScramLoginModule") => None,
        _ => {
            return Err(
                "only PlainLoginModule, ScramLoginModule and OAuthBearerLoginModule are supported",
            );
        }
    };
    let options = options.chunks(3).map(|option| match option {
        [Token::Text(key), Token::Equals, Token::Text(value)] => {
            if key == "tokenauth" && value.eq_ignore_ascii_case("true") {
                return Err("delegation tokens are not supported");
            }
            Ok((key.clone(), value.clone()))
        }
        _ => Err(SYNTAX),
    });
    let options = options.collect::<Result<_, _>>()?;
    Ok(Jaas { mechanism, options })
}

/// `None` if a quote or a comment is not closed.
fn tokens(text: &str) -> Option<Vec<Token>> {
    let (mut tokens, mut letters) = (Vec::new(), text.chars().peekable());
    while let Some(first) = letters.next() {
        let mut word = String::new();
        match first {
            '=' => tokens.push(Token::Equals),
            ';' => tokens.push(Token::End),
            '"' | '\'' => {
                loop {
                    word.push(match letters.next()? {
                        '\\' => match letters.next()? {
                            'n' => '\n',
                            'r' => '\r',
                            't' => '\t',
                            other => other,
                        },
                        letter if letter == first => break,
                        letter => letter,
                    });
                }
                tokens.push(Token::Text(word));
            }
            '/' if letters.next_if_eq(&'/').is_some() => _ = letters.find(|letter| *letter == '\n'),
            '/' if letters.next_if_eq(&'*').is_some() => {
                while letters.next()? != '*' || letters.next_if_eq(&'/').is_none() {}
            }
            _ if first.is_whitespace() => {}
            _ => {
                word.push(first);
                let is_inner =
                    |letter: &char| !letter.is_whitespace() && !"=;\"'".contains(*letter);
                word.extend(std::iter::from_fn(|| letters.next_if(is_inner)));
                tokens.push(Token::Text(word));
            }
        }
    }
    Some(tokens)
}
