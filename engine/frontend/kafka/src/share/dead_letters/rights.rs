//! Applies the ACLs and quotas of the user who configured a group's dead letters, as if that user
//! consumed each failed record and produced its dead letter.

use std::net::Ipv4Addr;

use highwater_broker::{ClientQuotas, QuotaClient, Throttle};
use highwater_metadata::MetadataState;
use highwater_metadata::acl::{Identity, Operation};
use highwater_metadata::quotas::QuotaKey;
use highwater_metadata::settings::DeadLetterConfig;

use super::{DeadLetterWriter, WriteError};
use crate::authorization::{Access, AllowedCache};
use crate::handlers::topics::authorize_creation;

/// Why the author's rights do not allow a write. Health shows these to other users, so only the log
/// names the author.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(super) enum Denial {
    #[error(
        "it is not known who set errors.deadletterqueue.topic.name; set it again as a user who \
         may read this topic and write the dead-letter topic"
    )]
    NoAuthor,
    #[error("the user who set errors.deadletterqueue.topic.name was deleted; set it again")]
    Deleted,
    #[error("the user who configured the dead letters lacks READ on this topic")]
    Read,
    #[error("the user who configured the dead letters lacks WRITE on the dead-letter topic")]
    Write,
    #[error(
        "the dead-letter topic does not exist, and the user who configured the dead letters may \
         not create it"
    )]
    Create,
}

impl DeadLetterWriter {
    /// Returns the author of `config`, which is from `state`, if the current ACLs let that user
    /// move records from the topic `source` to the dead-letter topic. Audits a denial by an ACL.
    pub(super) fn authorize(
        &self,
        state: &MetadataState,
        config: &DeadLetterConfig,
        source: &str,
    ) -> Result<Identity, Denial> {
        let (broker, security) = (&self.frontend.broker, &*self.frontend.security);
        let identity = match state.dead_letter_author(&self.cached.group) {
            Some(author) if author.is_deleted(&security.users()) => return Err(Denial::Deleted),
            Some(author) => security.identity(&author.user, author.host),
            // Neither a member nor the creator of the group's settings need have chosen the topic.
            None if security.settings().has_authorizer => return Err(Denial::NoAuthor),
            // Without ACLs the user only selects the quota.
            None => security.identity(
                self.principal.user_name().unwrap_or(Identity::ANONYMOUS),
                Ipv4Addr::UNSPECIFIED.into(),
            ),
        };
        let access = Access {
            identity: &identity,
            security,
            allowed: &AllowedCache::default(),
        };
        access
            .topic(Operation::Read, source)
            .map_err(|_| Denial::Read)?;
        access
            .topic(Operation::Write, &config.topic)
            .map_err(|_| Denial::Write)?;
        if self.must_create(state, config) {
            authorize_creation(broker, access, &config.topic).map_err(|_| Denial::Create)?;
        }
        Ok(identity)
    }
}

/// The byte rates of the author. As for a share group's state, there is no client id.
#[derive(Default)]
pub(super) struct AuthorQuotas {
    consume: Throttle,
    produce: Throttle,
}

/// The bytes that a batch reads from the source topic, and writes to the dead-letter topic.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Traffic {
    pub(super) read_len: usize,
    pub(super) written_len: usize,
}

impl AuthorQuotas {
    /// How much the next batch of `user` may transfer. Its last record may exceed that.
    pub(super) fn allowance(
        &mut self,
        quotas: &ClientQuotas,
        user: &str,
    ) -> Result<Traffic, WriteError> {
        let client = QuotaClient {
            user,
            client_id: "",
        };
        let allowance = |throttle: &mut Throttle, key| {
            throttle.bind(quotas, key, client);
            match throttle.allowance(quotas) {
                0 => Err(WriteError::Throttled(key)),
                len => Ok(len),
            }
        };
        Ok(Traffic {
            read_len: allowance(&mut self.consume, QuotaKey::ConsumerByteRate)?,
            written_len: allowance(&mut self.produce, QuotaKey::ProducerByteRate)?,
        })
    }

    /// Charges a batch to the user of the last [`AuthorQuotas::allowance`].
    pub(super) fn record(&mut self, quotas: &ClientQuotas, used: Traffic) {
        self.consume.record(quotas, used.read_len);
        self.produce.record(quotas, used.written_len);
    }
}
