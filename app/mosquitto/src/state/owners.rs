//! Finds the user of each stored session. mosquitto resumes a session for any user with its client
//! id, and Highwater only for the same user.

use std::collections::{BTreeMap, BTreeSet};

use highwater_metadata::acl::Identity;

use crate::access::Access;
use crate::context::Options;
use crate::database::{Database, Message, Session};
use crate::listeners::{Listener, UserNames};
use crate::password_file::check_user;

/// What is known about the users of client ids.
pub(super) struct Owners<'s> {
    options: &'s Options,
    listeners: &'s [Listener<'s>],
    has_users: bool,
    /// The last stored message of each client id.
    publishers: BTreeMap<&'s str, &'s Message<'s>>,
    access: &'s Access,
    /// The user of every client, if there is just one.
    only_user: Option<&'s str>,
}

/// The users for whom a session is imported.
pub(super) struct Users<'s> {
    /// `None` if it is unknown.
    pub(super) likely: Option<&'s str>,
    /// Whether the client may be anonymous nevertheless.
    pub(super) may_be_anonymous: bool,
}

impl<'s> Owners<'s> {
    pub(super) fn new(
        options: &'s Options,
        listeners: &'s [Listener<'s>],
        access: &'s Access,
        database: &'s Database<'s>,
    ) -> Self {
        let needs_password = |listener: &Listener<'_>| {
            matches!(listener.user_names, UserNames::Password(_)) && !listener.admits_anonymous
        };
        let has_one_user = access.users.len() == 1 && listeners.iter().all(needs_password);
        Self {
            options,
            listeners,
            access,
            has_users: database.has_users,
            publishers: database
                .messages
                .values()
                .map(|message| (message.client_id, message))
                .collect(),
            only_user: access
                .users
                .keys()
                .next()
                .filter(|_| has_one_user)
                .map(String::as_str),
        }
    }

    /// The users here of a client that had the user name `name` on the listener with `port`.
    pub(super) fn users_of<'n>(&self, port: u16, name: Option<&'n str>) -> BTreeSet<&'n str> {
        let is_valid = name.is_none_or(|name| check_user(name).is_ok());
        let listeners = self
            .listeners_of(port)
            .filter(|listener| is_valid || matches!(listener.user_names, UserNames::Ignored));
        listeners
            .filter_map(|listener| listener.user_of(name))
            .collect()
    }

    /// `previous` is the session before it in the database.
    pub(super) fn of(&self, session: &Session<'s>, previous: Option<&Session<'_>>) -> Users<'s> {
        let given = |id: &str| self.options.session_users.get(id).map(String::as_str);
        let certain = |likely| Users {
            likely,
            may_be_anonymous: false,
        };
        if let Some(user) = given(session.client_id) {
            return certain(Some(user));
        }
        let published = self.publishers.get(session.client_id);
        // Later versions of 2.0 save no port for a client that is offline.
        let port = published
            .filter(|_| session.port == 0)
            .map_or(session.port, |message| message.port);
        let all = |holds: fn(&Listener<'_>) -> bool| self.listeners_of(port).all(holds);
        let name = match (session.user, published) {
            (Some(name), _) => Some(name),
            _ if self.has_users && self.users_of(port, None).contains(Identity::ANONYMOUS) => None,
            _ if all(|listener| matches!(listener.user_names, UserNames::Ignored)) => None,
            _ if all(|listener| listener.replaces_client_id) => Some(session.client_id),
            (None, Some(message)) => message.user,
            (None, None) => return certain(self.only_user.or(given("*"))),
        };
        let users = self.users_of(port, name);
        let needs_no_password = |listener: &Listener<'_>| {
            !matches!(
                listener.user_names,
                UserNames::Ignored | UserNames::Password(_)
            )
        };
        let can_log_in = |name: &str| {
            self.access.users.contains_key(name) || self.listeners_of(port).any(needs_no_password)
        };
        let Some(name) =
            name.filter(|name| users.contains(name) && (users.len() == 1 || can_log_in(name)))
        else {
            return certain(users.get(Identity::ANONYMOUS).copied().or(given("*")));
        };
        let may_be_stale = previous
            .is_some_and(|previous| previous.stale_user == Some(name.as_bytes()))
            && published.is_none_or(|message| message.user != Some(name))
            && self.users_of(port, None).contains(Identity::ANONYMOUS);
        Users {
            likely: Some(name),
            may_be_anonymous: name != Identity::ANONYMOUS && (users.len() > 1 || may_be_stale),
        }
    }

    /// The listeners with `port`, or all if there is none.
    pub(super) fn listeners_of(
        &self,
        port: u16,
    ) -> impl Iterator<Item = &'s Listener<'s>> + use<'s> {
        let is_known = self.listeners.iter().any(|listener| listener.port == port);
        self.listeners
            .iter()
            .filter(move |listener| listener.port == port || !is_known)
    }
}
