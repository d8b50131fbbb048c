//! Finds a broker that responds, among several addresses.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use highwater_runtime::interval::SLOW_TICK;
use highwater_runtime::task::timeout;

use crate::connection::{Endpoint, Purpose};
use crate::{ClientError, Connection};

/// The most attempts at a time. More would share a slow link until all time out.
const ATTEMPTS_MAX: usize = 3;

/// The most known brokers, and the most bootstrap addresses, that one search tries.
const CANDIDATES_MAX: usize = 8;

/// One pass over the addresses. The next attempt starts when one fails, or has taken a second, so a
/// broker that hangs delays the result only by that. Any number of callers may wait for the result.
pub(crate) struct Search {
    endpoint: Rc<Endpoint>,
    began: Duration,
    state: RefCell<State>,
}

#[derive(Default)]
struct State {
    untried: VecDeque<String>,
    attempts: Vec<Connection>,
    next_attempt_at: Duration,
    /// The first error that needs an operator, or else the first.
    error: Option<ClientError>,
    result: Option<Result<Connection, ClientError>>,
}

impl Search {
    pub(crate) fn new(endpoint: &Rc<Endpoint>, untried: VecDeque<String>) -> Self {
        Self {
            endpoint: Rc::clone(endpoint),
            began: endpoint.runtime.mono(),
            state: RefCell::new(State {
                untried,
                ..State::default()
            }),
        }
    }

    /// Whether it is in progress, or began within `age_max` and found a connection that is usable.
    pub(crate) fn is_usable(&self, age_max: Duration) -> bool {
        let is_young = self.endpoint.runtime.mono() - self.began < age_max;
        match &self.state.borrow().result {
            None => true,
            Some(Ok(connection)) => is_young && connection.is_usable(),
            Some(Err(_)) => false,
        }
    }

    pub(crate) fn found_address(&self) -> Option<String> {
        let state = self.state.borrow();
        Some(state.result.as_ref()?.as_ref().ok()?.address().to_owned())
    }

    pub(crate) async fn result(&self) -> Result<Connection, ClientError> {
        loop {
            let changed = self.endpoint.changed.notified();
            if let Some(result) = self.state.borrow_mut().advance(&self.endpoint) {
                return result;
            }
            timeout(&self.endpoint.runtime, SLOW_TICK, changed).await;
        }
    }
}

impl State {
    fn advance(&mut self, endpoint: &Rc<Endpoint>) -> Option<Result<Connection, ClientError>> {
        if self.result.is_some() {
            return self.result.clone();
        }
        let now = endpoint.runtime.mono();
        for attempt in std::mem::take(&mut self.attempts) {
            match attempt.outcome() {
                None => self.attempts.push(attempt),
                Some(Ok(())) => return self.finish(Ok(attempt)),
                // Each further attempt would count as a failed login there.
                Some(Err(error @ ClientError::Rejected { .. })) => return self.finish(Err(error)),
                Some(Err(error)) => {
                    self.error
                        .take_if(|first| first.is_transient() && !error.is_transient());
                    self.error.get_or_insert(error);
                    self.next_attempt_at = now;
                }
            }
        }
        if now >= self.next_attempt_at
            && self.attempts.len() < ATTEMPTS_MAX
            && let Some(address) = self.untried.pop_front()
        {
            self.attempts
                .push(Connection::start(endpoint, &address, Purpose::Requests));
            self.next_attempt_at = now + SLOW_TICK;
        }
        if self.attempts.is_empty() {
            let error = self.error.take().unwrap_or(ClientError::NoAddress);
            return self.finish(Err(error));
        }
        None
    }

    fn finish(
        &mut self,
        result: Result<Connection, ClientError>,
    ) -> Option<Result<Connection, ClientError>> {
        self.attempts.clear();
        self.result = Some(result);
        self.result.clone()
    }
}

/// The addresses of the search number `turn`. Known brokers and bootstrap addresses alternate, each
/// search starts further on, and `last_used` is last.
pub(crate) fn candidates(
    known: &[String],
    bootstrap: &[String],
    turn: usize,
    last_used: Option<&str>,
) -> VecDeque<String> {
    let mut addresses = Vec::new();
    for step in 0..CANDIDATES_MAX {
        for list in [known, bootstrap]
            .into_iter()
            .filter(|list| !list.is_empty())
        {
            let address = &list[turn.wrapping_add(step) % list.len()];
            if !addresses.contains(address) {
                addresses.push(address.clone());
            }
        }
    }
    addresses.sort_by_key(|address| Some(address.as_str()) == last_used);
    addresses.into()
}
