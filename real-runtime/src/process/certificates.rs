//! A broker's TLS contexts: loaded at startup, and reloaded when their files change or on SIGHUP.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use highwater_metadata::settings::{Listener, TlsSettings};
use highwater_runtime::{error, info, warn};

use super::ProcessError;
use super::signals::Hangups;
use crate::blocking::Blocking;
use crate::net::RealNet;
use crate::runtime::RealRuntime;
use crate::tls::{Reload, TlsContext};

/// How often the files are compared with what was loaded.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How often the warning about a certificate's validity is repeated.
const WARNING_INTERVAL: Duration = Duration::from_secs(24 * 3_600);

/// The TLS contexts of one broker. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Certificates {
    listeners: BTreeMap<Arc<str>, Arc<TlsContext>>,
    inter_broker: Option<Arc<TlsContext>>,
}

impl Certificates {
    /// Reads the files of `listeners`, and those for the connections between brokers.
    ///
    /// # Errors
    /// The first file that cannot be used.
    pub(super) fn load(
        listeners: &[Listener],
        inter_broker: Option<&TlsSettings>,
    ) -> Result<Self, ProcessError> {
        let load =
            |tls| TlsContext::load(tls).map_err(|error| ProcessError::usage(format!("{error}.")));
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
    pub(super) fn net_of(&self, listener: &Listener) -> RealNet {
        let has_tls = listener.security.has_tls();
        RealNet::new(has_tls.then(|| Arc::clone(&self.listeners[&listener.name])))
    }

    /// The network between brokers.
    pub(super) fn inter_broker_net(&self) -> RealNet {
        RealNet::new(self.inter_broker.clone())
    }

    /// The contexts, each with the name of its listener or `inter-broker`.
    pub(super) fn contexts(&self) -> impl Iterator<Item = (&str, &Arc<TlsContext>)> {
        let listeners = self.listeners.iter().map(|(name, it)| (&**name, it));
        listeners.chain(self.inter_broker.iter().map(|it| ("inter-broker", it)))
    }

    /// Keeps the contexts current, in tasks on this core.
    ///
    /// # Errors
    /// If the signal handler cannot be installed.
    pub(super) fn watch(&self, runtime: &RealRuntime) -> Result<(), ProcessError> {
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
            runtime.spawn("reload-certificates", watcher.run(Hangups::new()?));
        }
        Ok(())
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
    async fn run(self, mut hangups: Hangups) {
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
                () = hangups.next() => Reload::Always,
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
