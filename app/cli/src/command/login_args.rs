//! The TLS and login options that all client commands share.

use std::env;
use std::path::PathBuf;

use clap::Args;
use highwater_client::login::{
    ClientConfig, Login, Pem, SECRET_BYTES_MAX, Sasl, Tls, read_secret, reason,
};
use highwater_sasl::Mechanism;
use highwater_types::Secret;

use super::failure::Failure;
use super::{CLIENT_CONFIG, PASSWORD};

const HEADING: &str = "Login";

/// The options override the client configuration file. None of them takes a secret, because other
/// users of a machine can read a command line.
#[derive(Args)]
pub(super) struct LoginArgs {
    /// Addresses and credentials as properties of Kafka's Java clients or of librdkafka.
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    #[arg(env = CLIENT_CONFIG, hide_env_values = true)]
    pub(super) client_config: Option<PathBuf>,
    /// Use TLS and trust the system's root certificates.
    #[arg(long, help_heading = HEADING)]
    tls: bool,
    /// Use TLS and trust only the CAs in this PEM file.
    #[arg(long, alias = "cafile", value_name = "FILE", help_heading = HEADING)]
    ca: Option<PathBuf>,
    /// Use TLS with the client certificate in this PEM file.
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    cert: Option<PathBuf>,
    /// The private key of --cert [default: in the same file].
    #[arg(long, value_name = "FILE", requires = "cert", help_heading = HEADING)]
    cert_key: Option<PathBuf>,
    /// Log in as this user.
    #[arg(long = "user", short_alias = 'u', value_name = "NAME", help_heading = HEADING)]
    login_user: Option<String>,
    /// The file with the user's password [default: HIGHWATER_PASSWORD, or a prompt].
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    password_file: Option<PathBuf>,
    /// SCRAM-SHA-256, SCRAM-SHA-512, PLAIN or OAUTHBEARER [default: the first; PLAIN for MQTT].
    #[arg(long, value_name = "NAME", value_parser = mechanism, help_heading = HEADING)]
    mechanism: Option<Mechanism>,
    /// Log in with the OAuth token in this file, which is read again for every login.
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    #[arg(conflicts_with_all = ["login_user", "password_file"])]
    token_file: Option<PathBuf>,
}

impl LoginArgs {
    /// Reads the client configuration file, if there is one.
    pub(super) fn config(&self) -> Result<ClientConfig, Failure> {
        let config = self.client_config.as_deref().map(ClientConfig::read);
        Ok(config.transpose()?.unwrap_or_default())
    }

    /// Reads the certificates and the password, with a prompt if needed. A password is used with
    /// `default` unless a mechanism is configured.
    pub(super) fn login(
        &self,
        config: &ClientConfig,
        default: Mechanism,
    ) -> Result<Login, Failure> {
        Ok(Login {
            tls: self.tls(config)?,
            sasl: self.sasl(config, default)?,
        })
    }

    fn tls(&self, config: &ClientConfig) -> Result<Option<Tls>, Failure> {
        if !(self.tls || self.ca.is_some() || self.cert.is_some() || config.uses_tls) {
            return Ok(None);
        }
        let [ca, certificate, key] =
            [&self.ca, &self.cert, &self.cert_key].map(|path| path.clone().map(Pem::File));
        let identity = match &certificate {
            Some(certificate) => Some((certificate, key.as_ref().unwrap_or(certificate))),
            None => config.identity(),
        };
        let ca = ca.as_ref().or(config.ca.as_ref());
        Ok(Some(Tls::new(ca, identity, config.server_rules)?))
    }

    fn sasl(&self, config: &ClientConfig, default: Mechanism) -> Result<Option<Sasl>, Failure> {
        if let Some(file) = &self.token_file {
            if self
                .mechanism
                .is_some_and(|it| it != Mechanism::OAuthBearer)
            {
                return Err(Failure::usage(
                    "--token-file works only with OAUTHBEARER. Omit --mechanism.",
                ));
            }
            return Ok(Some(Sasl::Token { file: file.clone() }));
        }
        let mechanism = self.mechanism(config, default)?;
        if mechanism == Mechanism::OAuthBearer {
            return Err(Failure::usage(
                "OAUTHBEARER needs a token. Pass it with --token-file FILE.",
            ));
        }
        let Some(user) = self.login_user.as_ref().or(config.user.as_ref()) else {
            if config.uses_sasl || self.mechanism.is_some() || self.password_file.is_some() {
                return Err(Failure::usage(
                    "the login has no user name. Pass it with --user NAME.",
                ));
            }
            return Ok(None);
        };
        let password = self.password(user, config)?;
        if password.expose().is_empty() || password.expose().len() > SECRET_BYTES_MAX {
            return Err(Failure::usage(format!(
                "a password must have 1 to {SECRET_BYTES_MAX} bytes."
            )));
        }
        Ok(Some(Sasl::Password {
            mechanism,
            user: user.clone(),
            password,
        }))
    }

    /// The mechanism that is configured, or else `default`.
    pub(super) fn mechanism(
        &self,
        config: &ClientConfig,
        default: Mechanism,
    ) -> Result<Mechanism, Failure> {
        match (self.mechanism, &config.mechanism) {
            (Some(chosen), _) => Ok(chosen),
            (None, Some(name)) => mechanism(name).map_err(|why| {
                Failure::usage(format!("sasl.mechanism={name} is not supported: {why}."))
            }),
            (None, None) => Ok(default),
        }
    }

    fn password(&self, user: &str, config: &ClientConfig) -> Result<Secret, Failure> {
        if let Some(path) = &self.password_file {
            return Ok(read_secret(path, "the password file")?);
        }
        // The password in the file is not sent on behalf of another user.
        let is_same_user = config.user.as_deref().is_none_or(|other| other == user);
        let configured = config.password.clone().filter(|_| is_same_user);
        match configured.or_else(|| env::var(PASSWORD).ok().map(Secret::new)) {
            Some(password) => Ok(password),
            None => prompt(
                &format!("Password of {user}"),
                &format!("Pass --password-file FILE, or set {PASSWORD}."),
            ),
        }
    }
}

/// Reads a password from the terminal without echo. Standard input stays free for data.
///
/// # Errors
/// [`Failure::usage`], ending in `alternative`, without a terminal.
pub(super) fn prompt(label: &str, alternative: &str) -> Result<Secret, Failure> {
    let password = if super::terminal::is_stderr_terminal() {
        rpassword::prompt_password(format!("{label}: ")).map_err(|error| reason(&error))
    } else {
        Err("standard error is not a terminal".to_owned())
    };
    password.map(Secret::new).map_err(|why| {
        Failure::usage(format!(
            "cannot prompt for a password: {why}. {alternative}"
        ))
    })
}

fn mechanism(text: &str) -> Result<Mechanism, &'static str> {
    Mechanism::from_name(&text.to_ascii_uppercase())
        .ok_or("expected SCRAM-SHA-256, SCRAM-SHA-512, PLAIN or OAUTHBEARER")
}
