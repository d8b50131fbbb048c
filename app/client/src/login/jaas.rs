//! Reads the credentials in `sasl.jaas.config`.
//!
//! Source: the documentation of `javax.security.auth.login.Configuration`.

use highwater_types::Secret;

const SYNTAX: &str = "expected MODULE required username=\"NAME\" password=\"PASSWORD\";";

/// One login module.
pub(super) struct Jaas {
    /// Whether the module is that of PLAIN.
    pub(super) is_plain: bool,
    pub(super) user: Option<String>,
    pub(super) password: Option<Secret>,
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
    let is_plain = match module.rsplit('.').next() {
        Some("PlainLoginModule") => true,
        Some("ScramLoginModule") => false,
        _ => return Err("only PlainLoginModule and ScramLoginModule are supported"),
    };
    let mut jaas = Jaas {
        is_plain,
        user: None,
        password: None,
    };
    for option in options.chunks(3) {
        let [Token::Text(key), Token::Equals, Token::Text(value)] = option else {
            return Err(SYNTAX);
        };
        match key.as_str() {
            "username" => jaas.user = Some(value.clone()),
            "password" => jaas.password = Some(value.as_str().into()),
            "tokenauth" if value.eq_ignore_ascii_case("true") => {
                return Err("delegation tokens are not supported");
            }
            _ => {}
        }
    }
    Ok(jaas)
}

/// `None` if a quote is not closed.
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
