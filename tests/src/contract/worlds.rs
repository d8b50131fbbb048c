//! Test environments for the real runtime and the simulated runtime.

use std::future::Future;

use highwater_metadata::settings::{ClientAuth, TlsSettings};
use highwater_real_runtime::tls::TlsContext;
use highwater_real_runtime::{RealDisk, RealNet, RealRuntime, runtime};
use highwater_runtime::Runtime;
use highwater_sim_runtime::TestRuntime;
use tempfile::TempDir;

use super::World;

/// A real process in a temporary directory. A crash drops everything without an fsync, so the page
/// cache survives, as after SIGKILL.
pub struct Real {
    dir: TempDir,
    runtime: RealRuntime,
}

impl Real {
    /// Returns the path of the data directory.
    #[must_use]
    pub fn dir(&self) -> &std::path::Path {
        self.dir.path()
    }

    fn on(dir: TempDir) -> Self {
        let disk = RealDisk::open(dir.path()).expect("the directory is not in use");
        Self {
            dir,
            runtime: RealRuntime::new(disk).expect("the system gives random bytes"),
        }
    }
}

impl World for Real {
    fn start(_seed: u64) -> Self {
        Self::on(tempfile::tempdir().expect("a temporary directory"))
    }

    fn runtime(&self) -> &Runtime {
        &self.runtime
    }

    fn run<T>(&self, main: impl Future<Output = T>) -> T {
        runtime::on_core(main).expect("the system gives an event loop")
    }

    fn crash(self) -> Self {
        let Self { dir, runtime } = self;
        drop(runtime);
        Self::on(dir)
    }
}

/// Like [`Real`], with mutual TLS on every connection.
pub struct RealTls(Real);

impl RealTls {
    /// The subject of the certificate that both ends present.
    pub const SUBJECT: &str = "CN=contract";

    fn on(dir: TempDir) -> Self {
        let mut params =
            rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).expect("an address");
        params
            .distinguished_name
            .push(rcgen::DnType::CommonName, "contract");
        let key = rcgen::KeyPair::generate().expect("the system gives random bytes");
        let pem = params.self_signed(&key).expect("it is signed").pem() + &key.serialize_pem();
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        std::fs::write(&file, pem).expect("the file is writable");
        let path = file.path().display().to_string();
        let tls = TlsContext::load(&TlsSettings {
            keystore: path.clone(),
            key: None,
            truststore: Some(path),
            crl: None,
            client_auth: ClientAuth::Required,
            principal_mapping: "DEFAULT".parse().expect("it is valid"),
            record_bytes_max: None,
            openssl: None,
        });
        let net = RealNet::new(Some(tls.expect("the file is valid")));
        let disk = RealDisk::open(dir.path()).expect("the directory is not in use");
        let runtime =
            RealRuntime::for_node(disk, net, None, 1, 2).expect("the system gives random bytes");
        Self(Real { dir, runtime })
    }
}

impl World for RealTls {
    fn start(_seed: u64) -> Self {
        Self::on(tempfile::tempdir().expect("a temporary directory"))
    }

    fn runtime(&self) -> &Runtime {
        self.0.runtime()
    }

    fn run<T>(&self, main: impl Future<Output = T>) -> T {
        self.0.run(main)
    }

    fn crash(self) -> Self {
        let Real { dir, runtime } = self.0;
        drop(runtime);
        Self::on(dir)
    }
}

/// A process on simulated devices, with virtual time.
pub struct Sim(pub TestRuntime);

impl World for Sim {
    fn start(seed: u64) -> Self {
        Self(TestRuntime::new(seed))
    }

    fn runtime(&self) -> &Runtime {
        &self.0
    }

    fn run<T>(&self, main: impl Future<Output = T>) -> T {
        self.0.block_on(main)
    }

    fn crash(self) -> Self {
        Self(self.0.kill())
    }
}
