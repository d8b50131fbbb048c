//! One core's part of a listing.

use std::ops::Bound;
use std::rc::Rc;
use std::time::Duration;

use highwater_runtime::task::yield_now;

use super::sessions::ClientPage;
use super::{LevelBuilder, TURN_ENTRIES};
use crate::delivery::{DeliveryHub, Subscriber};
use crate::peer::{SessionPage, SessionQuery, TreeLevel, TreeQuery};

impl DeliveryHub {
    pub(super) async fn list_clients(
        &self,
        query: &SessionQuery,
        deadline: Duration,
    ) -> SessionPage {
        let mut page = ClientPage::new(query);
        let is_whole = self.scan(deadline, &mut |it| page.add(it)).await;
        page.finish(!is_whole)
    }

    pub(super) async fn list_level(&self, query: &TreeQuery, deadline: Duration) -> TreeLevel {
        let mut level = LevelBuilder::new(query);
        let is_whole = self.scan(deadline, &mut |it| level.add_session(it)).await;
        level.is_partial |= !is_whole;
        level.finish()
    }

    /// Passes each session to `visit`, which returns how many entries it has read. Returns `false`
    /// if `deadline` passed first.
    async fn scan(
        &self,
        deadline: Duration,
        visit: &mut dyn FnMut(&Rc<Subscriber>) -> usize,
    ) -> bool {
        let mut from = Bound::Unbounded;
        while self.runtime().mono() < deadline {
            let mut entries = 0;
            for (id, subscriber) in self.subscribers.borrow().range((from, Bound::Unbounded)) {
                (from, entries) = (Bound::Excluded(*id), entries + visit(subscriber));
                if entries >= TURN_ENTRIES {
                    break;
                }
            }
            if entries < TURN_ENTRIES {
                return true;
            }
            yield_now().await;
        }
        false
    }
}
