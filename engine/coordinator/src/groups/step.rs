//! The context in which a group handles one event: time, configuration, timers, log and effects.

use crate::groups::pending::{Change, PendingLog};
use crate::groups::timers::Timers;
use crate::groups::{
    Append, Config, Effect, GroupError, JoinResponse, Now, Record, Response, Token,
};

/// The coordinator state that is available while handling one event.
pub(crate) struct Step<'a> {
    pub(crate) now: Now,
    /// The coordinator time, by which offsets expire.
    pub(crate) time_ms: i64,
    pub(crate) config: &'a Config,
    pub(crate) timers: &'a mut Timers,
    pub(crate) log: &'a mut PendingLog,
    pub(crate) effects: &'a mut Vec<Effect>,
}

impl Step<'_> {
    /// Responds to a request.
    pub(crate) fn respond(&mut self, token: Token, response: Response) {
        self.effects.push(Effect::Respond(token, response));
    }

    /// Rejects a JoinGroup request.
    pub(crate) fn reject_join(&mut self, token: Token, error: GroupError, member_id: &str) {
        let rejected = JoinResponse::rejected(error, member_id.into());
        self.respond(token, Response::Join(rejected));
    }

    /// Appends `records`; `change` is applied once they are durable.
    pub(crate) fn append(&mut self, change: Change, records: Vec<Record>) {
        self.append_any(change, Append::Records(records));
    }

    /// Like [`Step::append`], for any kind of batch.
    pub(crate) fn append_any(&mut self, change: Change, append: Append) {
        let id = self.log.push(change);
        self.effects.push(Effect::Append(id, append));
    }
}
