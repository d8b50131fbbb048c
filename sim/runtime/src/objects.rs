//! An in-memory object store with latency, errors, outages, late writes and corrupt reads.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::Range;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use highwater_runtime::{
    Lock, ObjectError, ObjectErrorKind, ObjectFuture, Objects, ObjectsBackend, ObjectsConfig,
};

use crate::net::VirtualClock;
use crate::rng::{SimRng, between, chance, stream};

/// The store's fault configuration. The default has no delays and no errors.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ObjectFaults {
    /// A request takes between half of this time and all of it.
    pub latency: Duration,
    /// The probability that a request fails, per mille.
    pub fail_permille: u32,
    /// Unless this is zero, half of the failed writes take effect, up to this long after they began.
    pub late_max: Duration,
    /// The probability that a read returns a wrong byte, per mille. The object stays intact.
    pub corrupt_permille: u32,
    /// Whether all requests fail with [`ObjectErrorKind::Unavailable`].
    pub is_down: bool,
    /// Whether all requests fail with [`ObjectErrorKind::Rejected`], as with wrong credentials.
    pub denies_access: bool,
}

/// Request counters since the store was created. They include failed requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ObjectCounts {
    /// Puts and copies.
    pub puts: u64,
    /// Reads.
    pub gets: u64,
    /// The bytes that the reads found.
    pub get_bytes: u64,
    /// Listings.
    pub lists: u64,
    /// Deletions.
    pub deletes: u64,
}

/// All buckets of a simulation. Its own methods name objects by their full URL. Clones share the
/// same state.
#[derive(Clone)]
pub struct SimObjects {
    clock: Arc<dyn VirtualClock>,
    state: Arc<Lock<State>>,
    is_direct: bool,
}

struct State {
    rng: SimRng,
    faults: ObjectFaults,
    counts: ObjectCounts,
    objects: BTreeMap<String, Bytes>,
    /// The writes in progress, by the time at which they take effect. They outlive their writers.
    pending: BTreeMap<Duration, Vec<Write>>,
    /// A hash of the first bytes that were sent to each URL.
    hashes: BTreeMap<String, u64>,
    rewritten: Vec<String>,
    deleted: Vec<String>,
}

/// A URL and its new contents; `None` deletes the object.
type Write = (String, Option<Bytes>);

impl SimObjects {
    /// Creates an empty store.
    pub fn new(seed: u64, clock: Arc<dyn VirtualClock>) -> Self {
        let state = State {
            rng: stream(seed, "objects"),
            faults: ObjectFaults::default(),
            counts: ObjectCounts::default(),
            objects: BTreeMap::new(),
            pending: BTreeMap::new(),
            hashes: BTreeMap::new(),
            rewritten: Vec::new(),
            deleted: Vec::new(),
        };
        Self {
            clock,
            state: Arc::new(Lock::new(state)),
            is_direct: false,
        }
    }

    /// A handle for checkers: its requests complete at once, meet no faults, and are not counted.
    #[must_use]
    pub fn direct(&self) -> Self {
        Self {
            is_direct: true,
            ..self.clone()
        }
    }

    /// Creates a client for the objects below `config.url`.
    ///
    /// # Errors
    /// [`ObjectErrorKind::Rejected`] unless the scheme is `s3` or `file`.
    pub fn open(&self, config: &ObjectsConfig) -> Result<Objects, ObjectError> {
        let url = config.url.trim_end_matches('/').to_owned();
        if !matches!(url.split_once("://"), Some(("s3" | "file", _))) {
            let kind =
                ObjectErrorKind::Rejected("the URL must begin with s3:// or file://".to_owned());
            return Err(ObjectError {
                op: "open",
                url,
                kind,
            });
        }
        Ok(Objects::new(Client {
            store: self.clone(),
            url,
        }))
    }

    /// Changes the faults of the requests that start from now on.
    pub fn set_faults(&self, change: impl FnOnce(&mut ObjectFaults)) {
        change(&mut self.lock().faults);
    }

    /// The request counters.
    pub fn counts(&self) -> ObjectCounts {
        self.lock().counts
    }

    /// The sorted URLs that contain `part`.
    pub fn urls(&self, part: &str) -> Vec<String> {
        self.lock()
            .objects
            .keys()
            .filter(|it| it.contains(part))
            .cloned()
            .collect()
    }

    /// The contents of an object.
    pub fn read(&self, url: &str) -> Option<Bytes> {
        self.lock().objects.get(url).cloned()
    }

    /// Creates or replaces an object.
    pub fn insert(&self, url: &str, bytes: Bytes) {
        self.lock().objects.insert(url.to_owned(), bytes);
    }

    /// Removes an object, and returns its contents.
    pub fn remove(&self, url: &str) -> Option<Bytes> {
        self.lock().objects.remove(url)
    }

    /// Inverts the byte at the position `at` of an object. A second call repairs it.
    ///
    /// # Panics
    /// If there is no such byte.
    pub fn corrupt(&self, url: &str, at: usize) {
        self.insert(
            url,
            inverted(&self.read(url).expect("the object exists"), at),
        );
    }

    /// Takes the URLs to which clients have sent different contents than before.
    pub fn take_rewritten(&self) -> Vec<String> {
        std::mem::take(&mut self.lock().rewritten)
    }

    /// Takes the URLs of the objects that clients have deleted since the last call.
    pub fn take_deleted(&self) -> Vec<String> {
        std::mem::take(&mut self.lock().deleted)
    }

    /// The state, after the writes that are due.
    fn lock(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        while let Some(due) = state
            .pending
            .first_entry()
            .filter(|it| *it.key() <= self.clock.now())
        {
            due.remove().into_iter().for_each(|it| state.apply(it));
        }
        state
    }
}

impl State {
    fn apply(&mut self, (url, bytes): Write) {
        if let Some(bytes) = bytes {
            self.objects.insert(url, bytes);
        } else if self.objects.remove(&url).is_some() {
            self.deleted.push(url);
        }
    }

    fn draw_time(&mut self, min: Duration, max: Duration) -> Duration {
        Duration::from_micros(between(
            &mut self.rng,
            min.as_micros() as u64,
            max.as_micros() as u64,
        ))
    }
}

struct Client {
    store: SimObjects,
    url: String,
}

impl Client {
    fn url_of(&self, key: &str) -> String {
        format!("{}/{key}", self.url)
    }

    /// Starts a request that, unless it fails, performs `write` and returns `found`.
    fn request<T: 'static>(
        &self,
        op: &'static str,
        url: String,
        found: Option<T>,
        write: Option<Write>,
        count: impl FnOnce(&mut ObjectCounts),
    ) -> ObjectFuture<T> {
        let (clock, mut state) = (&self.store.clock, self.store.lock());
        let (mut result, mut delay) = (found.ok_or(ObjectErrorKind::NotFound), None);
        if self.store.is_direct {
            write.into_iter().for_each(|it| state.apply(it));
        } else {
            count(&mut state.counts);
            let faults = state.faults;
            let latency = state.draw_time(faults.latency / 2, faults.latency);
            let mut lands_within = Some(latency);
            if faults.denies_access {
                (result, lands_within) = (
                    Err(ObjectErrorKind::Rejected("access denied".to_owned())),
                    None,
                );
            } else if faults.is_down || chance(&mut state.rng, faults.fail_permille) {
                result = Err(ObjectErrorKind::Unavailable(
                    "the request timed out".to_owned(),
                ));
                lands_within =
                    Some(faults.late_max).filter(|it| !it.is_zero() && chance(&mut state.rng, 500));
            }
            if let Some((write, within)) = write.zip(lands_within) {
                let at = clock.now() + state.draw_time(Duration::ZERO, within);
                state.pending.entry(at).or_default().push(write);
            }
            delay = Some(clock.sleep(latency));
        }
        Box::pin(async move {
            if let Some(delay) = delay {
                delay.await;
            }
            result.map_err(|kind| ObjectError { op, url, kind })
        })
    }
}

impl ObjectsBackend for Client {
    fn put(&self, key: &str, parts: Vec<Bytes>) -> ObjectFuture<()> {
        let (url, bytes, mut state) = (
            self.url_of(key),
            Bytes::from(parts.concat()),
            self.store.lock(),
        );
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(&bytes);
        if *state.hashes.entry(url.clone()).or_insert(hash) != hash {
            state.rewritten.push(url.clone());
        }
        drop(state);
        self.request(
            "write",
            url.clone(),
            Some(()),
            Some((url, Some(bytes))),
            |it| it.puts += 1,
        )
    }

    fn get(&self, key: &str, range: Option<Range<u64>>) -> ObjectFuture<Bytes> {
        let (url, range) = (self.url_of(key), range.unwrap_or(0..u64::MAX));
        assert!(!range.is_empty(), "the range {range:?} of {url} is empty");
        let found = self.store.read(&url).map(|all| {
            let [start, end] = [range.start, range.end].map(|it| it.min(all.len() as u64) as usize);
            let State { rng, faults, .. } = &mut *self.store.lock();
            if start < end && !self.store.is_direct && chance(rng, faults.corrupt_permille) {
                inverted(
                    &all[start..end],
                    between(rng, 0, (end - start - 1) as u64) as usize,
                )
            } else {
                all.slice(start..end)
            }
        });
        let len = found.as_ref().map_or(0, Bytes::len) as u64;
        self.request("read", url, found, None, |it| {
            it.gets += 1;
            it.get_bytes += len;
        })
    }

    fn entries(&self, dir: &str) -> ObjectFuture<Vec<(String, u64)>> {
        let (prefix, state) = (
            format!("{}/", self.url_of(dir).trim_end_matches('/')),
            self.store.lock(),
        );
        let below = state.objects.range(prefix.clone()..);
        let names = BTreeMap::from_iter(below.map_while(|(url, bytes)| {
            Some((
                url.strip_prefix(&prefix)?.split('/').next()?,
                bytes.len() as u64,
            ))
        }));
        let names = names
            .into_iter()
            .map(|(name, len)| (name.to_owned(), len))
            .collect();
        drop(state);
        self.request("list", prefix, Some(names), None, |it| it.lists += 1)
    }

    fn copy(&self, from: &str, to: &str) -> ObjectFuture<()> {
        match self.store.read(&self.url_of(from)) {
            Some(bytes) => self.put(to, vec![bytes]),
            None => self.request("copy", self.url_of(from), None, None, |it| it.puts += 1),
        }
    }

    fn delete(&self, key: &str) -> ObjectFuture<()> {
        let url = self.url_of(key);
        self.request("delete", url.clone(), Some(()), Some((url, None)), |it| {
            it.deletes += 1
        })
    }
}

fn inverted(bytes: &[u8], at: usize) -> Bytes {
    let mut copy = bytes.to_vec();
    copy[at] ^= 0xff;
    copy.into()
}
