//! Tests of the client configuration file, in the syntax of Java and of librdkafka.

use std::fs;

use super::*;

fn parse(text: &str) -> Result<ClientConfig, String> {
    ClientConfig::parse(Path::new("f"), text)
}

fn link_login(text: &str) -> Result<LinkLogin, String> {
    parse(text)?.link_login().map_err(|error| error.to_string())
}

/// A self-signed certificate and its key.
fn identity() -> (String, String) {
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate = rcgen::CertificateParams::default()
        .self_signed(&key)
        .unwrap();
    (certificate.pem(), key.serialize_pem())
}

#[test]
fn a_password_of_librdkafka_keeps_its_backslashes_and_other_properties_are_ignored() {
    let text = "# kcat\n\nsasl.password=a=b#c\\u\\\nsecurity.protocol = sasl_ssl\r\nlinger.ms=5\n";
    let config = parse(text).unwrap();
    assert!(config.uses_tls && config.uses_sasl);
    assert_eq!(config.password, Some("a=b#c\\u\\".into()));
}

#[test]
fn credentials_are_unused_unless_the_protocol_has_sasl() {
    let config = parse("security.protocol=SSL\nsasl.username=a\nssl.ca.location=ca.pem").unwrap();
    assert_eq!(
        (config.user, config.ca),
        (None, Some(Pem::File("ca.pem".into())))
    );
}

#[test]
fn the_credentials_of_a_java_client_are_read_from_its_login_module() {
    let text = r#"security.protocol: SASL_PLAINTEXT
        sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
            username=alice \
            password="a b;=\\"c\\\\'";"#;
    let expected = LinkSasl {
        mechanism: "PLAIN".to_owned(),
        user: "alice".to_owned(),
        password: r#"a b;="c\'"#.into(),
        oauth: None,
    };
    assert_eq!(link_login(text).unwrap().sasl, Some(expected));
}

#[test]
fn an_error_names_the_line_and_never_its_value() {
    for line in [
        "sasl.jaas.config=ScramLoginModule required; /* secret",
        "security.protocol=secret",
        "sasl.jaas.config=secret",
        "sasl.jaas.config=secret required;",
        "sasl.jaas.config=ScramLoginModule required password=\"secret;",
        "sasl.jaas.config=ScramLoginModule required password=secret tokenauth=true;",
        "sasl.jaas.config=ScramLoginModule required password=secret;\nsasl.password=other",
        "sasl.password=${file:secret}\nconfig.providers=file",
        "ssl.key.pem=secret",
        "ssl.crl.location=secret",
        "ssl.enabled.protocols=secret",
        "ssl.endpoint.identification.algorithm=secret",
        "ssl.truststore.location=secret\nssl.ca.location=other",
    ] {
        let why = parse(&format!("security.protocol=SASL_SSL\n{line}"))
            .err()
            .expect(line);
        assert!(why.starts_with("line 2: "), "{why}");
        assert!(!why.contains("secret"), "{why}");
    }
}

#[test]
fn a_link_is_never_plaintext_because_security_protocol_is_missing() {
    for text in ["sasl.username=a", "source.security.protocol=SSL"] {
        let why = link_login(text).unwrap_err();
        assert!(why.contains("no security.protocol"), "{why}");
    }
    assert_eq!(link_login("bootstrap.servers=a"), Ok(LinkLogin::default()));
}

#[test]
fn pem_in_a_property_survives_the_loss_of_its_line_breaks() {
    let (certificate, key) = identity();
    let continued = |pem: &str| pem.trim().replace('\n', " \\\n  ");
    let text = format!(
        "security.protocol=SSL\nssl.truststore.certificates={0}\nssl.keystore.key={1}\n\
         ssl.keystore.certificate.chain={0}\nssl.endpoint.identification.algorithm=",
        continued(&certificate),
        continued(&key)
    );
    let expected = LinkTls {
        ca: Some(certificate.clone()),
        certificate: Some(certificate),
        key: Some(Secret::new(key)),
        verifies_host_name: false,
        requires_tls_1_3: false,
    };
    assert_eq!(link_login(&text).unwrap().tls, Some(expected));
}

#[test]
fn host_names_are_always_verified_with_the_cas_of_the_system() {
    let login = link_login("security.protocol=SSL\nssl.endpoint.identification.algorithm=");
    assert!(login.unwrap().tls.unwrap().verifies_host_name);
}

/// The login for a file with `content`, which each of `stores` names.
fn with_store(stores: &[&str], content: impl AsRef<[u8]>) -> Result<LinkLogin, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), content).unwrap();
    let line = |store| format!("\nssl.{store}.location={}", file.path().display());
    link_login(&format!(
        "security.protocol=SSL{}",
        String::from_iter(stores.iter().map(line))
    ))
}

#[test]
fn the_key_in_a_keystore_is_only_in_the_secret_of_a_link() {
    let (certificate, key) = identity();
    let login = with_store(&["truststore", "keystore"], format!("{key}{certificate}"));
    let tls = login.unwrap().tls.unwrap();
    assert_eq!(tls.ca.as_ref(), Some(&certificate));
    assert_eq!(
        (tls.certificate, tls.key),
        (Some(certificate), Some(Secret::new(key)))
    );
}

#[test]
fn a_store_that_cannot_be_used_gets_the_command_that_converts_it() {
    let (certificate, key) = identity();
    let encrypted = certificate.clone() + &key.replace("PRIVATE", "ENCRYPTED PRIVATE");
    let mismatched = certificate + &identity().1;
    let (jks, pkcs12) = (&b"\xfe\xed\xfe\xed"[..], &b"\x30\x82\x01"[..]);
    for (store, content, expected) in [
        ("truststore", jks, "keytool -list -rfc -keystore /"),
        ("truststore", pkcs12, "-nokeys -out ca.pem"),
        ("keystore", jks, "keytool -importkeystore -srckeystore /"),
        ("keystore", pkcs12, "-nodes -out client.pem"),
        ("keystore", encrypted.as_bytes(), "openssl pkey -in /"),
        ("keystore", mismatched.as_bytes(), "does not fit"),
    ] {
        let why = with_store(&[store], content).unwrap_err();
        assert!(why.contains(expected), "{why}");
    }
}

#[test]
fn comments_a_line_without_a_value_and_only_tls_1_3_are_accepted_as_in_java() {
    let text = r#"security.protocol=SASL_SSL
        client.id
        ssl.enabled.protocols=TLSv1.3
        sasl.jaas.config=ScramLoginModule /* a=b; **/ required username="a//b" password="/*"; // test"#;
    let LinkLogin { tls, sasl } = link_login(text).unwrap();
    assert!(tls.unwrap().requires_tls_1_3);
    let sasl = sasl.unwrap();
    assert_eq!((&*sasl.user, sasl.password), ("a//b", "/*".into()));
    assert_eq!(parse("secret").err().unwrap(), "line 1: expected KEY=VALUE");
}

#[test]
fn the_cas_of_a_directory_are_those_under_their_hashes() {
    let (dir, trusted) = (tempfile::tempdir().unwrap(), identity().0);
    let text = format!(
        "security.protocol=SSL\nssl.ca.location={}",
        dir.path().display()
    );
    fs::write(dir.path().join("other.pem"), identity().0).unwrap();
    assert!(link_login(&text).unwrap_err().contains("openssl rehash"));
    fs::write(dir.path().join("9d66eef0.0"), &trusted).unwrap();
    assert_eq!(link_login(&text).unwrap().tls.unwrap().ca, Some(trusted));
}

#[test]
fn client_credentials_mean_the_same_in_each_syntax() {
    let expected = LinkSasl {
        mechanism: "OAUTHBEARER".to_owned(),
        user: "id".to_owned(),
        password: "secret".into(),
        oauth: Some(LinkOAuth {
            url: "https://idp/token".to_owned(),
            scope: "a b".to_owned(),
            ca: None,
            extensions: vec![("logicalCluster".to_owned(), "c1".to_owned())],
        }),
    };
    for lines in [
        "sasl.jaas.config=OAuthBearerLoginModule required clientId=id clientSecret=secret scope='a b' \
         extension_logicalCluster=c1;",
        "sasl.jaas.config=OAuthBearerLoginModule required extension_logicalCluster=c1;
         sasl.oauthbearer.client.credentials.client.id=id
         sasl.oauthbearer.client.credentials.client.secret=secret
         sasl.oauthbearer.scope=a b",
        "sasl.mechanism=oauthbearer
         sasl.oauthbearer.method=oidc
         sasl.oauthbearer.client.id=id
         sasl.oauthbearer.client.secret=secret
         sasl.oauthbearer.scope=a b
         sasl.oauthbearer.extensions=logicalCluster=c1",
    ] {
        let text = format!("security.protocol=SASL_PLAINTEXT\n{lines}\n");
        assert!(
            link_login(&text)
                .unwrap_err()
                .contains("token.endpoint.url")
        );
        let text = text + "sasl.oauthbearer.token.endpoint.url=https://idp/token";
        assert_eq!(link_login(&text).unwrap().sasl.as_ref(), Some(&expected));
    }
}

#[test]
fn oauth_credentials_are_encoded_on_request_and_another_way_to_get_a_token_is_refused() {
    let file = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n\
                sasl.oauthbearer.token.endpoint.url=HTTPS://idp/Token\n\
                sasl.oauthbearer.client.id=site 7\nsasl.oauthbearer.client.secret=a+b/c=\n";
    let with = |line: &str| link_login(&format!("{file}{line}")).map(|login| login.sasl.unwrap());
    let handler = "sasl.login.callback.handler.class=org.apache.kafka.common.security.oauthbearer.\
                   OAuthBearerLoginCallbackHandler";
    for (line, user, secret) in [
        (handler, "site 7", "a+b/c="),
        (
            "sasl.oauthbearer.header.urlencode=TRUE",
            "site+7",
            "a%2Bb%2Fc%3D",
        ),
    ] {
        let sasl = with(line).unwrap();
        assert_eq!((&*sasl.user, sasl.password), (user, secret.into()));
        assert_eq!(sasl.oauth.unwrap().url, "https://idp/Token");
    }
    for line in [
        "sasl.login.callback.handler.class=a.IAMOAuthBearerLoginCallbackHandler",
        "sasl.oauthbearer.jwt.retriever.class=a.JwtBearerJwtRetriever",
    ] {
        assert!(with(line).is_err_and(|why| why.contains("is not supported")));
    }
}
