//! The OAuth settings of a client configuration file. Source: KIP-768, KIP-1139 and librdkafka's
//! CONFIGURATION.md.

use std::collections::BTreeMap;

use highwater_types::{LinkOAuth, Secret};

use super::{Entries, invalid};
use crate::login::Pem;

/// Other ways to get a token, for which the link would send the wrong request.
const UNSUPPORTED: [&str; 5] = [
    "sasl.oauthbearer.assertion.file",
    "sasl.oauthbearer.assertion.private.key.file",
    "sasl.oauthbearer.assertion.private.key.pem",
    "sasl.oauthbearer.metadata.authentication.type",
    "sasl.oauthbearer.config",
];

/// The keys that name a Java class, and Kafka's own classes that do what a link does.
const CLASSES: [(&str, &[&str]); 2] = [
    (
        "sasl.login.callback.handler.class",
        &["OAuthBearerLoginCallbackHandler"],
    ),
    (
        "sasl.oauthbearer.jwt.retriever.class",
        &[
            "DefaultJwtRetriever",
            "ClientCredentialsJwtRetriever",
            "FileJwtRetriever",
        ],
    ),
];

/// How to get a token.
pub(super) struct OAuth {
    /// Without `ca`. Its URL is empty if the file has none.
    pub(super) source: LinkOAuth,
    pub(super) ca: Option<Pem>,
    pub(super) client_id: String,
    pub(super) client_secret: Secret,
}

impl OAuth {
    /// `options` are those of the login module. As in Java, a property overrides them.
    pub(super) fn parse(
        entries: &Entries,
        options: &BTreeMap<String, String>,
    ) -> Result<Self, String> {
        let mut unsupported = entries.get(&UNSUPPORTED)?;
        for (key, known) in CLASSES {
            let is_known = |class: &str| known.contains(&class.rsplit('.').next().unwrap_or(class));
            let named = entries.get(&[key])?;
            unsupported = unsupported.or(named.filter(|entry| !is_known(entry.value.trim())));
        }
        if let Some(entry) = unsupported {
            return Err(invalid(
                entry,
                "is not supported. Use client credentials or a token file",
            ));
        }
        let value = |keys: &[&str], option: &str| -> Result<String, String> {
            let given = entries
                .value(keys)?
                .or_else(|| options.get(option).cloned());
            Ok(given.unwrap_or_default())
        };
        let of_module = options.iter().filter_map(|(name, value)| {
            Some((name.strip_prefix("extension_")?.to_owned(), value.clone()))
        });
        let mut extensions = Vec::from_iter(of_module);
        if let Some(entry) = entries.get(&["sasl.oauthbearer.extensions"])? {
            for pair in entry.value.split(',') {
                let pair = pair.split_once('=');
                let (name, value) = pair.ok_or_else(|| invalid(entry, "must be NAME=VALUE,..."))?;
                extensions.push((name.trim().to_owned(), value.trim().to_owned()));
            }
        }
        let ca = value(&["https.ca.location"], "ssl.truststore.location")?;
        let id_keys = [
            "sasl.oauthbearer.client.credentials.client.id",
            "sasl.oauthbearer.client.id",
        ];
        let secret_keys = [
            "sasl.oauthbearer.client.credentials.client.secret",
            "sasl.oauthbearer.client.secret",
        ];
        // Source: KIP-1025.
        let is_encoded = (entries.value(&["sasl.oauthbearer.header.urlencode"])?)
            .is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
        let for_header = |text: String| {
            if is_encoded {
                form_urlencoded::byte_serialize(text.as_bytes()).collect()
            } else {
                text
            }
        };
        let mut url =
            (entries.value(&["sasl.oauthbearer.token.endpoint.url"])?).unwrap_or_default();
        let scheme_len = url.find(':').unwrap_or(0);
        url[..scheme_len].make_ascii_lowercase();
        Ok(Self {
            source: LinkOAuth {
                url,
                scope: value(&["sasl.oauthbearer.scope"], "scope")?,
                ca: None,
                extensions,
            },
            // `probe` is librdkafka's name for the system's root certificates.
            ca: (!["", "probe"].contains(&&*ca)).then(|| Pem::File(ca.into())),
            client_id: for_header(value(&id_keys, "clientId")?),
            client_secret: Secret::new(for_header(value(&secret_keys, "clientSecret")?)),
        })
    }
}
