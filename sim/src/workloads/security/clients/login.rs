//! The client's side of a login, for both protocols.

use highwater_sasl::{Mechanism, ScramClient, ServerSignature, plain_message};
use highwater_sim_runtime::{SimRng, chance};
use highwater_testbed::ClientError;
use rand_chacha::rand_core::Rng;

use super::users::{PASSWORD_COUNT, PASSWORD_WITH_GRACE, User};
use crate::run::Phase;
use crate::workloads::security::SecurePlan;
use crate::workloads::security::check::Checker;
use crate::workloads::security::model::{Entry, Window};

/// The client's two messages of a SCRAM exchange that succeeded, as an eavesdropper has them.
#[derive(Clone)]
pub struct Recording([Vec<u8>; 2]);

/// One attempt to log in.
pub struct Login {
    pub user: User,
    pub mechanism: Mechanism,
    /// The number of the password; `None` for a replay.
    number: Option<u64>,
    window: Window,
    /// The client's messages. The second is empty until the server's challenge has arrived.
    messages: [Vec<u8>; 2],
    scram: Option<ScramClient>,
    signature: Option<ServerSignature>,
}

/// The password to which a connection is bound, once its login is accepted.
pub struct BoundPassword {
    user: User,
    number: u64,
    /// Starts before the login.
    window: Window,
}

impl BoundPassword {
    /// Whether the broker may have closed the connection, because the password has changed.
    pub fn may_be_revoked(&self, checker: &Checker) -> bool {
        let entry = Entry::Password(self.user);
        checker.is_possible(&self.window, |values| {
            values(entry).iter().any(|it| *it != Some(self.number))
        })
    }

    /// Whether the broker `node` has applied a change without a grace period, and so must not
    /// serve a request that is sent from now on.
    pub fn is_revoked(&self, checker: &Checker, node: u8) -> bool {
        let broker = checker.run.cluster.node(node).broker();
        let Some(broker) = broker.filter(|it| it.metadata().published().is_some()) else {
            return false;
        };
        let current = Entry::Password(self.user).value_in(&broker.metadata().state());
        current.is_none_or(|it| it != self.number && it != PASSWORD_WITH_GRACE)
    }

    /// Reports a response to a request that was sent after [`Self::is_revoked`].
    pub fn on_served_after_revocation(&self, checker: &Checker, node: u8) {
        let property = "revocation: a connection ends when its password is changed or deleted";
        let (user, number) = (self.user, self.number);
        let detail = format!("broker {node} served {user}, who logged in with password {number}");
        checker.fail(property, detail, self.window.start());
    }
}

impl Login {
    /// Starts a login on the broker `node`. During the faults, the password may be an old one, or
    /// one that was never set.
    pub fn new(checker: &Checker, rng: &mut SimRng, node: u8, user: User, scram: bool) -> Self {
        let may_guess = checker.run.phase.get() == Phase::Faults && User::TENANTS.contains(&user);
        let (current, _) = checker.model.borrow().acknowledged(Entry::Password(user));
        let number = match current.filter(|_| !(may_guess && chance(rng, 200))) {
            Some(number) => number,
            None => rng.next_u64() % (PASSWORD_COUNT + 1),
        };
        let has_scram = checker
            .run
            .plan
            .get::<SecurePlan>()
            .is_some_and(|it| !it.plain_only);
        let (mechanism, scram, first) = if scram && has_scram {
            let mut nonce = [0; 24];
            rng.fill_bytes(&mut nonce);
            let (client, first) = ScramClient::start(user.hash(), user.name(), nonce);
            (Mechanism::Scram(user.hash()), Some(client), first)
        } else {
            let message = plain_message(user.name(), user.password(number).as_bytes());
            (Mechanism::Plain, None, message)
        };
        Self {
            user,
            mechanism,
            number: Some(number),
            window: checker.window(node),
            messages: [first, Vec::new()],
            scram,
            signature: None,
        }
    }

    /// Starts a login that repeats the messages of an earlier one of `user`.
    pub fn replay(checker: &Checker, node: u8, user: User, recording: Recording) -> Self {
        Self {
            user,
            mechanism: Mechanism::Scram(user.hash()),
            number: None,
            window: checker.window(node),
            messages: recording.0,
            scram: None,
            signature: None,
        }
    }

    /// The password; empty for a replay.
    pub fn password(&self) -> String {
        (self.number).map_or_else(String::new, |number| self.user.password(number))
    }

    /// `None` for a replay.
    pub fn bound_password(&self) -> Option<BoundPassword> {
        Some(BoundPassword {
            user: self.user,
            number: self.number?,
            window: self.window.clone(),
        })
    }

    pub fn first_message(&self) -> &[u8] {
        &self.messages[0]
    }

    /// The response to SCRAM's server-first message.
    ///
    /// # Errors
    /// [`ClientError::Malformed`].
    pub fn respond(&mut self, challenge: &[u8]) -> Result<&[u8], ClientError> {
        if let Some(client) = self.scram.take() {
            let response = client.respond(challenge, self.password().as_bytes());
            let (signature, message) = response.map_err(malformed)?;
            (self.signature, self.messages[1]) = (Some(signature), message);
        }
        Ok(&self.messages[1])
    }

    /// Checks that the broker may have accepted the login, with `message` as its last one.
    ///
    /// # Errors
    /// [`ClientError::Malformed`] if the broker has not proved that it knows the credential.
    pub fn on_accepted(
        self,
        checker: &Checker,
        message: &[u8],
    ) -> Result<Option<Recording>, ClientError> {
        let Some(number) = self.number else {
            let property = "replay protection: a recorded SCRAM exchange is rejected";
            let detail = format!("a replay of a login of {} was accepted", self.user);
            checker.fail(property, detail, self.window.start());
            return Ok(None);
        };
        checker.check_login(&self.window, self.user, number, true);
        if self.mechanism == Mechanism::Plain {
            return Ok(None);
        }
        let signature = self.signature.ok_or_else(|| malformed("no challenge"))?;
        signature.verify(message).map_err(malformed)?;
        Ok(Some(Recording(self.messages)))
    }

    /// Checks that the broker may have rejected the login.
    pub fn on_rejected(self, checker: &Checker) {
        let marks = &checker.run.marks;
        match self.number {
            Some(number) => {
                marks.add("workload.login-rejected");
                checker.check_login(&self.window, self.user, number, false);
            }
            None => drop(marks.add("workload.replay-rejected")),
        }
    }
}

fn malformed(why: impl std::fmt::Display) -> ClientError {
    ClientError::Malformed(format!("SCRAM: {why}"))
}
