//! A broker's TLS contexts: loaded at startup, and reloaded when their files change or on request.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use highwater_broker::CertificateCheck;
use highwater_metadata::settings::{Listener, TlsSettings};
use highwater_real_runtime::blocking::Blocking;
use highwater_real_runtime::net::RealNet;
use highwater_real_runtime::runtime::RealRuntime;
use highwater_real_runtime::tls::{Reload, TlsContext};
use highwater_runtime::{error, info, warn};
use highwater_server::health::{TlsProbe, TlsProblem};

use crate::NodeError;
use crate::reload::{ReloadRequests, ReloadTrigger};

/// How often the files are compared with what was loaded.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How often the warning about a certificate's validity is repeated.
const WARNING_INTERVAL: Duration = Duration::from_secs(24 * 3_600);

/// The TLS contexts of one broker. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Certificates {
    listeners: BTreeMap<Arc<str>, Arc<TlsContext>>,
    inter_broker: Option<Arc<TlsContext>>,
}

impl Certificates {
    /// Reads the files of `listeners`, and those for the connections between brokers.
    ///
    /// # Errors
    /// The first file that cannot be used.
    pub(crate) fn load(
        listeners: &[Listener],
        inter_broker: Option<&TlsSettings>,
    ) -> Result<Self, NodeError> {
        let load =
            |tls| TlsContext::load(tls).map_err(|error| NodeError::usage(format!("{error}.")));
        let mut all = Self::default();
        for listener in listeners {
            if let Some(tls) = &listener.tls {
                all.listeners.insert(listener.name.clone(), load(tls)?);
            }
        }
        all.inter_broker = inter_broker.map(load).transpose()?;
        Ok(all)
    }

    /// The network on which `listener` accepts clients.
    ///
    /// # Panics
    /// If `listener` has TLS and was not passed to [`Certificates::load`].
    pub(crate) fn net_of(&self, listener: &Listener) -> RealNet {
        let has_tls = listener.security.has_tls();
        RealNet::new(has_tls.then(|| Arc::clone(&self.listeners[&listener.name])))
    }

    /// The network between brokers.
    pub(crate) fn inter_broker_net(&self) -> RealNet {
        RealNet::new(self.inter_broker.clone())
    }

    /// The contexts, each with the name of its listener or `inter-broker`.
    pub(crate) fn contexts(&self) -> impl Iterator<Item = (&str, &Arc<TlsContext>)> {
        let listeners = self.listeners.iter().map(|(name, it)| (&**name, it));
        listeners.chain(self.inter_broker.iter().map(|it| ("inter-broker", it)))
    }

    /// Reports the problems of any context to the health checks.
    pub(crate) fn probe(&self) -> TlsProbe {
        let all = self.clone();
        Box::new(move |problem| {
            all.contexts().any(|(_, context)| match problem {
                TlsProblem::ReloadFailed => context.has_failed_reload(),
                TlsProblem::CrlExpired => context.has_expired_crl(SystemTime::now()),
            })
        })
    }

    /// Checks the certificate of a client, which may have connected to another broker. If this one
    /// has no listener of that name, only its revocation lists apply.
    pub(crate) fn revocation_check(&self) -> CertificateCheck {
        let all = self.clone();
        Box::new(move |listener, chain| match all.listeners.get(listener) {
            Some(context) => context.revokes(chain),
            None => all.contexts().any(|(_, context)| context.lists(chain)),
        })
    }

    /// Keeps the contexts current, in tasks on this core.
    pub(crate) fn watch(&self, runtime: &RealRuntime, reload: &ReloadTrigger) {
        let listeners = self.listeners.iter();
        let listeners = listeners.map(|(name, context)| (format!("listener {name}"), context));
        let inter_broker = self.inter_broker.iter();
        let inter_broker = inter_broker.map(|it| ("inter-broker connections".to_owned(), it));
        // A hanging file system must not stop the core that sends the heartbeats.
        let pool = Blocking::named("tls", 1);
        for (owner, context) in listeners.chain(inter_broker) {
            let watcher = Watcher {
                runtime: runtime.clone(),
                owner,
                context: Arc::clone(context),
                pool: pool.clone(),
            };
            runtime.spawn("reload-certificates", watcher.run(reload.subscribe()));
        }
    }
}

struct Watcher {
    runtime: RealRuntime,
    /// What uses the context, for log lines.
    owner: String,
    context: Arc<TlsContext>,
    pool: Blocking,
}

impl Watcher {
    async fn run(self, mut reloads: ReloadRequests) {
        let (runtime, owner) = (&self.runtime, &self.owner);
        let mut warned: Option<Instant> = None;
        loop {
            if warned.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL)
                && let Some(warning) = self.context.validity_warning(SystemTime::now())
            {
                warn!(runtime, "{owner}: {warning}");
                warned = Some(Instant::now());
            }
            let when = tokio::select! {
                () = reloads.next() => Reload::Always,
                () = tokio::time::sleep(POLL_INTERVAL) => Reload::IfChanged,
            };
            let context = Arc::clone(&self.context);
            match self.pool.run(move || context.reload(when)).await {
                Ok(Ok(true)) => {
                    info!(runtime, "reloaded the certificates of {owner}");
                    warned = None;
                }
                Ok(Err(why)) => error!(runtime, "kept the previous certificates of {owner}: {why}"),
                // Without a thread, the next poll tries again.
                Ok(Ok(false)) | Err(_) => {}
            }
        }
    }
}
