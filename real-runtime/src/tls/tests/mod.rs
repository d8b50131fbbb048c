//! Real handshakes with the certificates of [`cases`], on each kind of connection that verifies one.

mod cases;
mod connections;
mod holder;
mod reloads;

use self::cases::Trusted;
use self::connections::Kind;

#[test]
fn every_kind_of_connection_trusts_the_same_certificates() {
    let mut wrong = Vec::new();
    for case in cases::all() {
        for kind in Kind::ALL {
            let expected = match case.trusted {
                Trusted::Yes => true,
                Trusted::No => false,
                Trusted::AsClient => kind.verifies_client() && kind != Kind::PeerListener,
                Trusted::AsServer => !kind.verifies_client(),
                Trusted::WithOpenSsl => matches!(kind, Kind::OpenSslListener | Kind::OpenSslBridge),
                Trusted::AsVersion1 => {
                    !kind.verifies_client() && kind != Kind::PeerClient
                        || kind == Kind::OpenSslListener
                }
                Trusted::WithoutCrl => !kind.has_crl(),
            };
            let result = kind.handshake(&case);
            if result.is_ok() != expected {
                wrong.push(format!("{}, {kind:?}: {result:?}", case.name));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn an_entry_that_is_not_a_ca_cannot_sign_a_revocation_list() {
    let device = holder::Holder::new("device", None, holder::leaf);
    let files = connections::Files::new(&device.pem(), &device.crl(&[]));
    for kind in [Kind::RustlsListener, Kind::OpenSslListener] {
        let error = super::TlsContext::load(&files.settings(kind)).err();
        assert!(error.is_some_and(|it| it.to_string().contains("is not a CA of")));
    }
}

#[test]
fn a_server_with_a_version_1_certificate_needs_its_host_as_the_common_name() {
    let server = holder::Holder::version_1("elsewhere", None);
    let case = cases::case("another host", &[&server], &[&server], Trusted::No);
    let error = Kind::RustlsBridge.handshake(&case).unwrap_err();
    assert!(error.contains("elsewhere"), "{error}");
}
