//! The OpenSSL configuration of a listener or a bridge, for peers that rustls does not support.

use std::net::IpAddr;

use highwater_metadata::settings::{ClientAuth, OpenSslSettings};
use highwater_runtime::NetError;
use openssl::bn::BigNum;
use openssl::dh::Dh;
use openssl::error::ErrorStack;
use openssl::nid::Nid;
use openssl::pkey::PKey;
use openssl::ssl::{
    Ssl, SslContext, SslContextBuilder, SslMethod, SslMode, SslOptions, SslSessionCacheMode,
    SslVerifyMode, SslVersion,
};
use openssl::x509::store::X509StoreBuilder;
use openssl::x509::verify::X509VerifyFlags;
use openssl::x509::{X509, X509Crl, X509Ref};
use rustls::pki_types::CertificateDer;

use super::context::failed;
use super::openssl_connection::{OpenSslConnection, reasons};
use super::pem::{Identity, PemFile, TlsFileError};

/// The `openssl` crate has no constant for this result of a verification.
const X509_V_ERR_IP_ADDRESS_MISMATCH: i32 = 64;

/// Certificates and options for new connections.
pub(super) struct OpenSslContext(SslContext);

impl OpenSslContext {
    /// The stream checks for revocation, after the handshake.
    pub(super) fn server(
        own: Identity<'_>,
        truststore: Option<&PemFile>,
        client_auth: ClientAuth,
        settings: &OpenSslSettings,
    ) -> Result<Self, TlsFileError> {
        let mut builder = server_builder(settings)
            .map_err(|error| TlsFileError::of_value("ssl.provider", "openssl", reasons(&error)))?;
        // The list may set the security level, which applies to the broker's own certificate too.
        if let Some(ciphers) = &settings.ciphers {
            // The crate panics at a NUL character.
            let set = builder.set_cipher_list(&ciphers.replace('\0', "?"));
            set.map_err(|error| {
                TlsFileError::of_value("ssl.openssl.ciphers", ciphers, reasons(&error))
            })?;
        }
        set_identity(&mut builder, own)?;
        if let Some(file) = truststore {
            let roots = parse_certificates(file)?;
            verify_peers(&mut builder, roots).map_err(rejected(file))?;
            if client_auth != ClientAuth::Requested {
                builder.set_verify(SslVerifyMode::PEER | SslVerifyMode::FAIL_IF_NO_PEER_CERT);
            }
        }
        Ok(Self(builder.build()))
    }

    pub(super) fn client(
        roots: &[CertificateDer<'_>],
        own: Option<Identity<'_>>,
    ) -> Result<Self, NetError> {
        let mut builder = builder(SslVersion::TLS1_2).map_err(failed)?;
        let roots = roots.iter().filter_map(|it| X509::from_der(it).ok());
        verify_peers(&mut builder, roots.collect()).map_err(failed)?;
        if let Some(own) = own {
            set_identity(&mut builder, own).map_err(failed)?;
        }
        Ok(Self(builder.build()))
    }

    pub(super) fn accept(&self) -> Result<OpenSslConnection, NetError> {
        let mut ssl = Ssl::new(&self.0).map_err(failed)?;
        ssl.set_accept_state();
        OpenSslConnection::new(ssl).map_err(failed)
    }

    pub(super) fn connect(
        &self,
        host: &str,
        accepts_any_host: bool,
    ) -> Result<OpenSslConnection, NetError> {
        let mut ssl = Ssl::new(&self.0).map_err(failed)?;
        ssl.set_connect_state();
        if host.parse::<IpAddr>().is_err() {
            ssl.set_hostname(host).map_err(failed)?;
        }
        if !accepts_any_host {
            require_host(&mut ssl, host.to_owned()).map_err(failed)?;
        }
        OpenSslConnection::new(ssl).map_err(failed)
    }
}

/// Whether the key of the certificate `issuer` has signed a certificate or a CRL. Both are DER.
pub(super) fn has_signed(issuer: &[u8], signed: &[u8]) -> bool {
    let verify = || {
        let key = X509::from_der(issuer)?.public_key()?;
        match X509::from_der(signed) {
            Ok(certificate) => certificate.verify(&key),
            Err(_) => X509Crl::from_der(signed)?.verify(&key),
        }
    };
    verify().unwrap_or(false)
}

fn builder(min_version: SslVersion) -> Result<SslContextBuilder, ErrorStack> {
    let mut builder = SslContext::builder(SslMethod::tls())?;
    builder.set_min_proto_version(Some(min_version))?;
    builder.set_options(SslOptions::NO_RENEGOTIATION | SslOptions::NO_COMPRESSION);
    builder.set_mode(SslMode::RELEASE_BUFFERS | SslMode::AUTO_RETRY);
    builder.set_session_cache_mode(SslSessionCacheMode::OFF);
    Ok(builder)
}

fn server_builder(settings: &OpenSslSettings) -> Result<SslContextBuilder, ErrorStack> {
    let mut builder = builder(match settings.min_version.as_deref() {
        Some("TLSv1.1") => SslVersion::TLS1_1,
        Some("TLSv1.3") => SslVersion::TLS1_3,
        _ => SslVersion::TLS1_2,
    })?;
    builder.set_options(SslOptions::CIPHER_SERVER_PREFERENCE);
    // Without a group, OpenSSL offers no DHE cipher suites.
    let group = Dh::from_pqg(
        BigNum::get_rfc3526_prime_2048()?,
        None,
        BigNum::from_u32(2)?,
    )?;
    builder.set_tmp_dh(&group)?;
    Ok(builder)
}

fn set_identity(builder: &mut SslContextBuilder, own: Identity<'_>) -> Result<(), TlsFileError> {
    let mut chain = parse_certificates(own.chain)?;
    builder
        .set_certificate(&chain.remove(0))
        .map_err(rejected(own.chain))?;
    for certificate in chain {
        builder
            .add_extra_chain_cert(certificate)
            .map_err(rejected(own.chain))?;
    }
    PKey::private_key_from_der(own.key.private_key()?.secret_der())
        .and_then(|key| builder.set_private_key(&key))
        .and_then(|()| builder.check_private_key())
        .map_err(rejected(own.key))
}

fn verify_peers(builder: &mut SslContextBuilder, roots: Vec<X509>) -> Result<(), ErrorStack> {
    let mut store = X509StoreBuilder::new()?;
    roots.into_iter().try_for_each(|it| store.add_cert(it))?;
    // As with rustls, a trusted CA need not be self-signed.
    store.set_flags(X509VerifyFlags::PARTIAL_CHAIN)?;
    builder.set_verify_cert_store(store.build())?;
    builder.set_verify(SslVerifyMode::PEER);
    // A resumed session would skip the verification of an expired or revoked certificate.
    builder.set_options(SslOptions::NO_TICKET);
    builder.set_num_tickets(0)
}

fn require_host(ssl: &mut Ssl, host: String) -> Result<(), ErrorStack> {
    let Ok(address) = host.parse() else {
        return ssl.param_mut().set_host(&host);
    };
    // Unlike OpenSSL, mosquitto accepts an IP address in the place of a host name.
    ssl.set_verify_callback(SslVerifyMode::PEER, move |is_valid, context| {
        is_valid
            || context.error().as_raw() == X509_V_ERR_IP_ADDRESS_MISMATCH
                && context.current_cert().is_some_and(|it| has_name(it, &host))
    });
    ssl.param_mut().set_ip(address)
}

fn has_name(certificate: &X509Ref, name: &str) -> bool {
    if let Some(alternatives) = certificate.subject_alt_names() {
        return alternatives.iter().any(|it| it.dnsname() == Some(name));
    }
    let mut common = certificate.subject_name().entries_by_nid(Nid::COMMONNAME);
    common.any(|it| it.data().as_slice() == name.as_bytes())
}

fn parse_certificates(file: &PemFile) -> Result<Vec<X509>, TlsFileError> {
    let all = file.certificates()?.into_iter();
    all.map(|it| X509::from_der(&it).map_err(rejected(file)))
        .collect()
}

fn rejected(file: &PemFile) -> impl Fn(ErrorStack) -> TlsFileError {
    move |error| file.error(format!("OpenSSL rejects it: {}", reasons(&error)))
}
