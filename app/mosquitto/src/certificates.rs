//! Collects the certificates that mosquitto finds in a file and a directory, and completes a chain.

use base64::prelude::{BASE64_STANDARD as BASE64, Engine};
use highwater_truststore::Certificate;

use crate::context::{Context, join};
use crate::lines::Line;

const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
const END: &str = "-----END CERTIFICATE-----";

/// OpenSSL's default limit on the length of a chain.
const CHAIN_LEN_MAX: usize = 100;

/// Certificates as PEM blocks. The other blocks of their files, such as keys, are left out.
#[derive(Default)]
pub(crate) struct Certificates(Vec<String>);

impl Certificates {
    /// Those of the file that `file` names, and of the directory that `directory` names.
    pub(crate) fn read(
        context: &mut Context<'_>,
        file: Option<&Line>,
        directory: Option<&Line>,
    ) -> Self {
        let mut all = Self::default();
        if let Some(line) = file {
            all.add(context, line, &line.value);
        }
        if let Some(line) = directory {
            let mut names = context.list(line);
            names.sort_unstable();
            for name in names.iter().filter(|name| is_hashed(name)) {
                all.add(context, line, &join(&line.value, name));
            }
        }
        all
    }

    fn add(&mut self, context: &mut Context<'_>, line: &Line, path: &str) {
        let content = context.read(line, path).unwrap_or_default();
        let text = String::from_utf8_lossy(&content);
        let bodies = text
            .split(BEGIN)
            .skip(1)
            .filter_map(|rest| rest.split_once(END));
        self.0.extend(bodies.map(|(body, _)| body.to_owned()));
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Appends the issuers of a single certificate that are among `trusted`, as OpenSSL does when it
    /// sends one. A typical `cafile` of a public certificate has its intermediate CA.
    pub(crate) fn complete_chain(&mut self, trusted: &Self) {
        let [own] = &self.0[..] else {
            return;
        };
        let candidates = trusted
            .0
            .iter()
            .filter_map(|body| Some((body, parse(body)?.fields)));
        let mut candidates = Vec::from_iter(candidates);
        // A client has the root itself, and a small device has no room for it.
        candidates.retain(|(_, fields)| fields.subject() != fields.issuer());
        let mut issuer = parse(own).map(|certificate| certificate.fields.issuer().clone());
        while self.0.len() < CHAIN_LEN_MAX
            && let Some(name) = &issuer
            && let Some(at) = candidates
                .iter()
                .position(|(_, fields)| fields.subject() == name)
        {
            let (body, fields) = candidates.remove(at);
            self.0.push(body.clone());
            issuer = Some(fields.issuer().clone());
        }
    }

    pub(crate) fn to_pem(&self) -> Vec<u8> {
        let blocks = self.0.iter().map(|body| format!("{BEGIN}{body}{END}\n"));
        String::from_iter(blocks).into_bytes()
    }
}

/// OpenSSL trusts only the files of a directory that `openssl rehash` has named, such as `5ad8a5d6.0`.
fn is_hashed(name: &str) -> bool {
    name.split_once('.').is_some_and(|(hash, number)| {
        hash.len() == 8 && u32::from_str_radix(hash, 16).is_ok() && number.parse::<u32>().is_ok()
    })
}

fn parse(body: &str) -> Option<Certificate> {
    let encoded = BASE64
        .decode(String::from_iter(body.split_ascii_whitespace()))
        .ok()?;
    Certificate::parse(&encoded).ok()
}
