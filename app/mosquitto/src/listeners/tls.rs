//! The TLS settings of a listener. Its files are copied, because only mosquitto's user may be able
//! to read them.

use super::{Listener, UserNames};
use crate::certificates::Certificates;
use crate::context::Context;
use crate::lines::Line;
use crate::sections::Section;

/// What the lines of one listener say about TLS.
pub(super) struct Tls<'s, 'a> {
    section: &'s Section<'a>,
    /// `certfile` and `keyfile`.
    identity: Option<(&'a Line, &'a Line)>,
    pub(super) requires_certificate: bool,
    /// Set if the user names are from certificates.
    pub(super) user_names: Option<UserNames<'static>>,
}

impl<'s, 'a> Tls<'s, 'a> {
    /// Stops at a combination that may be meant to protect the listener, but does not.
    pub(super) fn of(context: &mut Context<'_>, section: &'s Section<'a>) -> Self {
        let (certificate, key) = (section.get("certfile"), section.get("keyfile"));
        if let Some(line) = certificate.xor(key) {
            context.stop(line, "TLS needs both certfile and keyfile");
        }
        let identity = certificate.zip(key);
        let mut enabled = |name| {
            section
                .get(name)
                .filter(|line| context.flag(Some(*line)) == Some(true))
        };
        let required = enabled("require_certificate");
        let (common_name, subject) = (
            enabled("use_identity_as_username"),
            enabled("use_subject_as_username"),
        );
        if let Some(line) = required.filter(|_| identity.is_none()) {
            context.stop(
                line,
                "it needs certfile and keyfile; without them, mosquitto asks for no certificate",
            );
        }
        if let Some(line) = common_name.or(subject).filter(|_| required.is_none()) {
            context.stop(line, "it needs require_certificate true");
        }
        match (common_name, subject) {
            (Some(line), _) => context.keep(
                line,
                "a rule in ssl.principal.mapping.rules; a common name with a comma is rejected",
            ),
            (None, Some(line)) => context.keep(
                line,
                "the subject is the user name, with ssl.openssl.subject.format=openssl",
            ),
            (None, None) => {}
        }
        Self {
            section,
            identity,
            requires_certificate: required.is_some(),
            user_names: common_name
                .map(|_| UserNames::CommonName)
                .or(subject.map(|_| UserNames::Subject)),
        }
    }

    pub(super) fn is_on(&self) -> bool {
        self.identity.is_some()
    }

    /// Copies the files, and writes the settings.
    pub(super) fn apply(&self, context: &mut Context<'_>, listener: &Listener<'_>) {
        let Some((certificate, key)) = self.identity else {
            return;
        };
        let copy = |context: &mut Context<'_>, line: &Line, setting, suffix, content| {
            let name = listener.bindings[0].0.to_ascii_lowercase();
            let path = context.add_file(&format!("{name}-{suffix}.pem"), content);
            listener.set(context, setting, &path);
            context.keep(line, format!("a copy in {path}"));
        };
        // It accepts the certificates and cipher suites that mosquitto does.
        listener.set(context, "ssl.provider", "openssl");
        if matches!(self.user_names, Some(UserNames::Subject)) {
            listener.set(context, "ssl.openssl.subject.format", "openssl");
        }
        let (ca_file, ca_path) = (self.section.get("cafile"), self.section.get("capath"));
        let trusted = Certificates::read(context, ca_file, ca_path);
        let mut chain = Certificates::read(context, Some(certificate), None);
        chain.complete_chain(&trusted);
        copy(
            context,
            certificate,
            "ssl.keystore.location",
            "cert",
            chain.to_pem(),
        );
        let content = context.read(key, &key.value).unwrap_or_default();
        copy(context, key, "ssl.key.location", "key", content);
        for (line, setting, value) in self.section.settings(context) {
            let result = listener.set(context, setting, &value);
            context.keep(line, result);
        }
        let authorities = ca_file.into_iter().chain(ca_path);
        let Some(required) = self
            .section
            .get("require_certificate")
            .filter(|_| self.requires_certificate)
        else {
            return authorities.for_each(|line| {
                context.keep(
                    line,
                    "the intermediate CAs of the listener's chain, if it has any",
                )
            });
        };
        if trusted.is_empty() {
            context.stop(required, "neither cafile nor capath has a certificate");
        }
        let result = listener.set(context, "ssl.client.auth", "required");
        context.keep(required, result);
        for line in authorities {
            copy(
                context,
                line,
                "ssl.truststore.location",
                "ca",
                trusted.to_pem(),
            );
        }
        if let Some(line) = self.section.get("crlfile") {
            let content = context.read(line, &line.value).unwrap_or_default();
            copy(context, line, "ssl.crl.location", "crl", content);
            if trusted.len() > 1 {
                context.notes.push(format!(
                    "mosquitto rejects the clients of a CA that has no list in {}. Here that CA has revoked nothing, \
                     so remove any such CA from the truststore.",
                    line.value
                ));
            }
        }
    }
}
