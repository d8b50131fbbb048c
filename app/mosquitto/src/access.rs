//! Turns the password and ACL files of the listeners into the cluster's one set of users and ACLs.
//!
//! mosquitto can have other files for each listener. They are combined only if nobody gains a right:
//! all listeners with passwords have the same users, all that admit anonymous clients the same rules
//! for those, and all that admit named clients the same rules for these.

use std::collections::{BTreeMap, BTreeSet};

use highwater_metadata::acl::{Acl, CERTIFICATES, Identity, Operation, Permission};
use highwater_sasl::{Credential, ImportError};

use crate::acl_file::{self, Untranslated, WILDCARD, mqtt_acl};
use crate::context::Context;
use crate::lines::Line;
use crate::listeners::{Listener, UserNames};
use crate::password_file;
use crate::report::Outcome;

const DIFFERENT_ACLS: &str = "another listener gives the same clients other rights, but ACLs apply to all \
    listeners here. Give both the same acl_file, or remove one of them";

const ONLY_IMPORTED_USERS: &str = "A user that you add later, or that a login hook admits, may use no topic until \
    you allow it: highwater acl allow USER all 'mqtt:#'";

const ALL_CERTIFICATES: &str = "A listener has no acl_file, so each client with a certificate may use all topics. \
    Those are the ACLs of the user *certificates.";

const UNSUPPORTED_HASHES: [ImportError; 2] = [ImportError::Argon2, ImportError::Scheme];

const LOGIN_HOOK: &str = "login.hook.url";

/// The users and the ACLs of the cluster.
#[derive(Default)]
pub(crate) struct Access {
    pub(crate) users: BTreeMap<String, Credential>,
    pub(crate) acls: BTreeSet<Acl>,
    /// The users, or `*`, whom mosquitto allows every topic. See [`Access::allow_all`].
    pub(crate) unrestricted: Vec<String>,
}

/// The rules of a listener; `None` if it has no ACL file, and so allows everything.
type Rules = Option<BTreeSet<Acl>>;

impl Access {
    pub(crate) fn translate(context: &mut Context<'_>, listeners: &[Listener<'_>]) -> Self {
        let mut access = Self {
            users: read_users(context, listeners),
            ..Self::default()
        };
        let trusting = Vec::from_iter(
            listeners
                .iter()
                .filter(|listener| matches!(listener.user_names, UserNames::Trusted)),
        );
        for listener in &trusting {
            access.report_trusted_names(context, listener);
        }
        let mut files = BTreeMap::new();
        for line in listeners.iter().filter_map(|listener| listener.acl_file) {
            let acls = files
                .entry(&line.value)
                .or_insert_with(|| read_acls(context, line, !trusting.is_empty()));
            context.keep(
                line,
                format!("ACLs ({}), with mqtt.acl.mode=mosquitto", acls.len()),
            );
        }
        let anonymous = Vec::from_iter(
            listeners
                .iter()
                .filter(|listener| listener.admits_anonymous),
        );
        let has_names =
            |listener: &&Listener<'_>| !matches!(listener.user_names, UserNames::Ignored);
        let named = Vec::from_iter(listeners.iter().filter(has_names));
        let for_anonymous = common_rules(context, &files, &anonymous, |user| {
            [WILDCARD, Identity::ANONYMOUS].contains(&user)
        });
        let for_named = common_rules(context, &files, &named, |user| user != Identity::ANONYMOUS);
        let has_only_passwords = named
            .iter()
            .all(|listener| matches!(listener.user_names, UserNames::Password(_)));
        // The rules of `*` apply to both kinds of client. A user's own allow overrides them.
        let is_exact = match (&for_anonymous, &for_named) {
            (Some(Some(first)), Some(Some(second))) => patterns(first).eq(patterns(second)),
            (Some(Some(_)), Some(None)) => has_only_passwords,
            _ => true,
        };
        if !is_exact && let Some(line) = anonymous[0].acl_file {
            context.stop(line, DIFFERENT_ACLS);
        }
        // On a listener that trusts user names, a client can call itself ANONYMOUS.
        for listener in named.iter().filter(|_| !anonymous.is_empty()) {
            let is_trusting = matches!(listener.user_names, UserNames::Trusted);
            if let Some(line) = listener
                .acl_file
                .filter(|_| is_trusting && !listener.admits_anonymous)
            {
                context.stop(line, DIFFERENT_ACLS);
            }
        }
        if matches!(for_anonymous, Some(None)) {
            access.unrestricted.push(Identity::ANONYMOUS.to_owned());
        }
        if matches!(for_named, Some(None)) {
            // An allow for `*` does not apply to a client id with + or #.
            access.unrestricted.extend(access.users.keys().cloned());
            // `*` would include later users and those of a login hook.
            let is_trusting =
                |listener: &&Listener<'_>| matches!(listener.user_names, UserNames::Trusted);
            if has_only_passwords {
                context.notes.push(ONLY_IMPORTED_USERS.to_owned());
            } else if !named.iter().any(is_trusting) {
                let certificates = CERTIFICATES.strip_prefix("User:").expect("it is a user");
                access.unrestricted.push(certificates.to_owned());
                context.notes.push(ALL_CERTIFICATES.to_owned());
                context.notes.push(ONLY_IMPORTED_USERS.to_owned());
            } else if !matches!(for_anonymous, Some(Some(_))) {
                // Anyone can connect under any name there.
                access.unrestricted.push(WILDCARD.to_owned());
                report_unrestricted_wildcard(context);
            }
        }
        access.acls.extend(
            [for_anonymous, for_named]
                .into_iter()
                .flatten()
                .flatten()
                .flatten(),
        );
        access
    }

    /// Reports the user names that `listener`, which checks no password, treats unlike mosquitto.
    fn report_trusted_names(&self, context: &mut Context<'_>, listener: &Listener<'_>) {
        let place = format!("port {}", listener.port);
        if !self.users.is_empty() {
            let why = "it checks no passwords, so it rejects the users of the password_file, even with the correct \
                       password. Move them to a port with passwords, or give this listener the same password_file";
            context.report.add(&place, Outcome::NotKept, why.to_owned());
        }
        if listener.admits_anonymous && listener.acl_file.is_some() {
            context.notes.push(format!(
                "On {place}, the user name ANONYMOUS gives the rights of a client without a user name."
            ));
        }
    }

    /// Gives the unrestricted users every topic name that does not start with `$`, and those with
    /// the `first_levels` that do. No filter covers all of these.
    pub(crate) fn allow_all(&mut self, first_levels: &BTreeSet<String>) {
        let filters = Vec::from_iter(first_levels.iter().map(|level| format!("{level}/#")));
        for user in &self.unrestricted {
            let filters = filters.iter().map(String::as_str).chain(["#", "$SYS/#"]);
            let acls =
                filters.map(|filter| mqtt_acl(user, Permission::Allow, Operation::All, filter));
            self.acls.extend(acls.filter(|acl| acl.check().is_ok()));
        }
    }

    /// A name that starts with `base`, and that no imported user or ACL has, nor any of `others`.
    pub(crate) fn unused_name(&self, base: &str, others: &BTreeSet<&str>) -> String {
        let in_acls = BTreeSet::from_iter(self.acls.iter().map(user_of));
        let is_unused = |name: &String| {
            !self.users.contains_key(name)
                && !in_acls.contains(&**name)
                && !others.contains(&**name)
        };
        let mut names = [base.to_owned()]
            .into_iter()
            .chain((2..).map(|number| format!("{base}-{number}")));
        names
            .find(is_unused)
            .expect("there are more names than users")
    }
}

/// Reports that `*` may use every topic, which leaves nothing to restrict the users of a login hook.
fn report_unrestricted_wildcard(context: &mut Context<'_>) {
    let text = "A listener has neither a list of users nor an acl_file, so every user may use all topics, also \
                those of a login hook. To restrict them, import with an acl_file.";
    let mut settings = context.options.settings.iter();
    if settings.any(|(key, _)| key == LOGIN_HOOK) {
        context
            .report
            .add(LOGIN_HOOK, Outcome::Stops, text.to_owned());
    } else {
        context.notes.push(text.to_owned());
    }
}

fn user_of(acl: &Acl) -> &str {
    acl.principal
        .strip_prefix("User:")
        .expect("an imported ACL is of a user")
}

fn patterns(acls: &BTreeSet<Acl>) -> impl Iterator<Item = &Acl> {
    acls.iter().filter(|acl| user_of(acl) == WILDCARD)
}

/// The rules that all `listeners` have for the users for whom `applies`; `None` without listeners.
fn common_rules(
    context: &mut Context<'_>,
    files: &BTreeMap<&String, BTreeSet<Acl>>,
    listeners: &[&Listener<'_>],
    applies: impl Fn(&str) -> bool,
) -> Option<Rules> {
    let rules_of = |listener: &Listener<'_>| -> Rules {
        let acls = files[&listener.acl_file?.value].iter();
        Some(acls.filter(|acl| applies(user_of(acl))).cloned().collect())
    };
    let (first, others) = listeners.split_first()?;
    let rules = rules_of(first);
    for other in others.iter().filter(|other| rules_of(other) != rules) {
        let line = other.acl_file.or(first.acl_file);
        context.stop(line.expect("one of them has rules"), DIFFERENT_ACLS);
    }
    Some(rules)
}

fn read_text(context: &mut Context<'_>, line: &Line) -> String {
    let content = context.read(line, &line.value).unwrap_or_default();
    let text = highwater_text::decode(&content, &['#']);
    let text = text.map_err(|error| context.stop(line, error.to_string()));
    text.unwrap_or_default().into_owned()
}

fn read_users(
    context: &mut Context<'_>,
    listeners: &[Listener<'_>],
) -> BTreeMap<String, Credential> {
    let mut files = BTreeMap::new();
    let mut first = None;
    for listener in listeners {
        let UserNames::Password(line) = listener.user_names else {
            continue;
        };
        let users = files
            .entry(&line.value)
            .or_insert_with(|| read_passwords(context, line));
        context.keep(
            line,
            format!(
                "users with their passwords ({}), none of them a super user",
                users.len()
            ),
        );
        if *first.get_or_insert_with(|| users.clone()) != *users {
            context.stop(line, "another listener has other users or passwords, but a user can log in on all listeners \
                                here. Give both the same password_file, or remove one of them");
        }
    }
    first.unwrap_or_default()
}

fn read_passwords(context: &mut Context<'_>, line: &Line) -> BTreeMap<String, Credential> {
    let mut users = BTreeMap::new();
    for (number, name, hash) in password_file::parse(&read_text(context, line)) {
        let place = || format!("{}:{number}", line.value);
        match hash
            .and_then(|hash| Credential::from_imported(&hash).map_err(|error| error.to_string()))
        {
            Ok(credential) => _ = users.insert(name.to_owned(), credential),
            // Unlike the other invalid lines, it lets a client log in to mosquitto.
            Err(why)
                if UNSUPPORTED_HASHES
                    .iter()
                    .any(|error| why == error.to_string()) =>
            {
                context.lose(&place(), why);
            }
            Err(why) => context.report.add(&place(), Outcome::NotKept, why),
        }
    }
    users
}

/// `trusts_names` is whether a listener accepts user names without a proof.
fn read_acls(context: &mut Context<'_>, line: &Line, trusts_names: bool) -> BTreeSet<Acl> {
    let mut acls = BTreeSet::new();
    let reserved =
        password_file::check_user(Identity::ANONYMOUS).expect_err("the name is reserved");
    for (number, translated) in acl_file::translate(&read_text(context, line)) {
        let (outcome, why) = match translated {
            Ok(acl) => {
                acls.insert(acl);
                continue;
            }
            Err(Untranslated::Unused) => (
                Outcome::NoEffect,
                "mosquitto ignores a rule with $share/ too".to_owned(),
            ),
            // That user could still connect, and would get the rights of anonymous clients.
            Err(Untranslated::Skipped(why)) if trusts_names && why == reserved => {
                (Outcome::Stops, why)
            }
            Err(Untranslated::Skipped(why)) => (Outcome::NotKept, why),
            Err(Untranslated::Fatal(why)) => (Outcome::Stops, why),
        };
        context
            .report
            .add(&format!("{}:{number}", line.value), outcome, why);
    }
    acls
}
