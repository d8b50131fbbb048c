//! The OpenSSL configuration of a listener or a bridge, for peers that rustls does not support.

use std::net::IpAddr;
use std::sync::Arc;

use highwater_metadata::settings::{ClientAuth, OpenSslSettings};
use highwater_runtime::NetError;
use highwater_truststore::{Certificate, Purpose, Truststore};
use openssl::bn::BigNum;
use openssl::dh::Dh;
use openssl::error::ErrorStack;
use openssl::nid::Nid;
use openssl::pkey::PKey;
use openssl::ssl::{
    Ssl, SslContext, SslContextBuilder, SslMethod, SslMode, SslOptions, SslSessionCacheMode,
    SslVerifyMode, SslVersion,
};
use openssl::stack::StackRef;
use openssl::x509::store::X509StoreBuilder;
use openssl::x509::verify::X509VerifyFlags;
use openssl::x509::{X509, X509Crl, X509Ref, X509StoreContextRef, X509VerifyResult};
use rustls::pki_types::UnixTime;

use super::context::failed;
use super::openssl_connection::{OpenSslConnection, reasons};
use super::pem::{Identity, PemFile, TlsFileError};

/// The `openssl` crate has no constant for this result of a verification.
const X509_V_ERR_IP_ADDRESS_MISMATCH: i32 = 64;

/// Certificates and options for new connections.
pub(super) struct OpenSslContext {
    context: SslContext,
    /// Empty if peers present no certificate.
    truststore: Arc<Truststore>,
}

impl OpenSslContext {
    /// The stream checks for revocation, after the handshake.
    pub(super) fn server(
        own: Identity<'_>,
        truststore: Option<&Arc<Truststore>>,
        client_auth: ClientAuth,
        settings: &OpenSslSettings,
    ) -> Result<Self, TlsFileError> {
        let unusable = |error| TlsFileError::of_value("ssl.provider", "openssl", reasons(&error));
        let mut builder = server_builder(settings).map_err(unusable)?;
        // The list may set the security level, which applies to the broker's own certificate too.
        if let Some(ciphers) = &settings.ciphers {
            // The crate panics at a NUL character.
            let set = builder.set_cipher_list(&ciphers.replace('\0', "?"));
            set.map_err(|error| {
                TlsFileError::of_value("ssl.openssl.ciphers", ciphers, reasons(&error))
            })?;
        }
        set_identity(&mut builder, own)?;
        if let Some(truststore) = truststore.cloned() {
            set_truststore(&mut builder, &truststore).map_err(unusable)?;
            let mode = match client_auth {
                ClientAuth::Requested => SslVerifyMode::PEER,
                _ => SslVerifyMode::PEER | SslVerifyMode::FAIL_IF_NO_PEER_CERT,
            };
            builder.set_verify_callback(mode, move |is_valid, context| {
                is_valid && is_trusted(&truststore, Purpose::Client, context)
            });
        }
        Ok(Self {
            context: builder.build(),
            truststore: truststore.cloned().unwrap_or_default(),
        })
    }

    pub(super) fn client(
        truststore: &Arc<Truststore>,
        own: Option<Identity<'_>>,
        alpn: Option<&str>,
    ) -> Result<Self, NetError> {
        let mut builder = builder(SslVersion::TLS1_2).map_err(failed)?;
        set_truststore(&mut builder, truststore).map_err(failed)?;
        if let Some(own) = own {
            set_identity(&mut builder, own).map_err(failed)?;
        }
        if let Some(name) = alpn {
            let list = [&[name.len() as u8], name.as_bytes()].concat();
            builder.set_alpn_protos(&list).map_err(failed)?;
        }
        Ok(Self {
            context: builder.build(),
            truststore: Arc::clone(truststore),
        })
    }

    pub(super) fn accept(&self) -> Result<OpenSslConnection, NetError> {
        let mut ssl = Ssl::new(&self.context).map_err(failed)?;
        ssl.set_accept_state();
        OpenSslConnection::new(ssl).map_err(failed)
    }

    pub(super) fn connect(
        &self,
        host: &str,
        accepts_any_host: bool,
    ) -> Result<OpenSslConnection, NetError> {
        let mut ssl = Ssl::new(&self.context).map_err(failed)?;
        ssl.set_connect_state();
        let address = host.parse::<IpAddr>().ok();
        if address.is_none() {
            ssl.set_hostname(host).map_err(failed)?;
        }
        match address {
            _ if accepts_any_host => {}
            Some(address) => ssl.param_mut().set_ip(address).map_err(failed)?,
            None => ssl.param_mut().set_host(host).map_err(failed)?,
        }
        let (truststore, host) = (Arc::clone(&self.truststore), host.to_owned());
        ssl.set_verify_callback(SslVerifyMode::PEER, move |is_valid, context| {
            if is_valid {
                return is_trusted(&truststore, Purpose::Server, context);
            }
            // Unlike OpenSSL, mosquitto accepts an IP address in the place of a host name.
            context.error().as_raw() == X509_V_ERR_IP_ADDRESS_MISMATCH
                && context.current_cert().is_some_and(|it| has_name(it, &host))
        });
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

/// `None` if a certificate is not valid DER.
pub(super) fn parse_chain(chain: Option<&StackRef<X509>>) -> Option<Vec<Certificate>> {
    let parse = |it: &X509Ref| Certificate::parse(&it.to_der().ok()?).ok();
    chain.into_iter().flatten().map(parse).collect()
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

fn set_truststore(
    builder: &mut SslContextBuilder,
    truststore: &Truststore,
) -> Result<(), ErrorStack> {
    let mut store = X509StoreBuilder::new()?;
    // An entry that OpenSSL cannot parse matches nothing.
    let entries = truststore.entries().iter();
    for entry in entries.filter_map(|it| X509::from_der(&it.encoded).ok()) {
        store.add_cert(entry)?;
    }
    // An entry need not be self-signed.
    store.set_flags(X509VerifyFlags::PARTIAL_CHAIN)?;
    builder.set_verify_cert_store(store.build())?;
    // A resumed session would skip the verification of an expired or revoked certificate.
    builder.set_options(SslOptions::NO_TICKET);
    builder.set_num_tickets(0)
}

/// OpenSSL calls this for each certificate whose signature it has verified, the peer's own last.
fn is_trusted(
    truststore: &Truststore,
    purpose: Purpose,
    context: &mut X509StoreContextRef,
) -> bool {
    if context.error_depth() > 0 {
        return true;
    }
    let chain = parse_chain(context.chain());
    let is_trusted = chain.is_some_and(|it| {
        truststore
            .check_chain(&it, purpose, UnixTime::now())
            .is_ok()
    });
    if !is_trusted {
        context.set_error(X509VerifyResult::APPLICATION_VERIFICATION);
    }
    is_trusted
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

/// What OpenSSL calls the attribute type with the dotted `oid`, if it knows it.
pub(super) fn short_name(oid: &str) -> Option<&'static str> {
    let nid = openssl::asn1::Asn1Object::from_str(oid).ok()?.nid();
    (nid != openssl::nid::Nid::UNDEF).then(|| nid.short_name().ok())?
}
