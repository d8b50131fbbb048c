//! Changes client quotas, and tells readers when they have changed.

use std::convert::Infallible;
use std::sync::atomic::Ordering;

use super::{CommitError, Metadata};
use crate::quotas::{QuotaAlteration, QuotaError};
use crate::state_machine::Draft;

impl Metadata {
    /// A number that grows whenever the quotas in [`Metadata::state`] may have changed; 0 if there
    /// have never been any. Takes no lock, so it can be read for every request.
    #[inline]
    #[must_use]
    pub fn quotas_version(&self) -> u64 {
        let state_machine = &self.shared.state_machine;
        state_machine.quotas_version.load(Ordering::Relaxed)
    }

    /// Changes the quotas of entities, each independently, in one commit. With `validate_only`,
    /// returns the results without changing anything.
    ///
    /// # Errors
    /// [`CommitError`]: nothing changed, or the outcome is unknown.
    pub async fn alter_quotas(
        &self,
        alterations: &[QuotaAlteration],
        validate_only: bool,
    ) -> Result<Vec<Result<(), QuotaError>>, CommitError<Infallible>> {
        let command = |draft: &mut Draft<'_>| {
            let results = alterations.iter().map(|alteration| {
                if let Some(record) = draft.state().quotas().alter(alteration)? {
                    draft.add(record);
                }
                Ok(())
            });
            Ok(results.collect())
        };
        Ok(self.run_or_validate(command, validate_only).await?.response)
    }
}
