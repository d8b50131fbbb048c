//! Handles [`CompareSecrets`].

use highwater_protocol_admin::{CompareSecrets, SaltedPassword};
use highwater_sasl::ScramHash;

use crate::KafkaFrontend;

/// Whether the local metadata has each value of `request`.
pub(super) fn compare(frontend: &KafkaFrontend, request: &CompareSecrets) -> Vec<bool> {
    let (users, state) = (
        frontend.security.users(),
        frontend.broker.metadata().state(),
    );
    let is_present = |password: &SaltedPassword| {
        let hash = ScramHash::from_code(password.mechanism.cast_signed());
        let credential = hash.and_then(|hash| users.credential(&password.user, hash));
        credential.is_some_and(|present| {
            crate::handlers::users::is_salted_password(
                present,
                &password.salted,
                present.iterations(),
            )
        })
    };
    let settings = request.settings.iter().map(|(name, value)| {
        let present = state.cluster_configs().get(name);
        present.is_some_and(|present| present.secret() == Some(value))
    });
    let links = request.links.iter().map(|definition| {
        let present = state.links().named(&definition.name);
        present.is_some_and(|present| present.definition == *definition)
    });
    let passwords = request.passwords.iter().map(is_present);
    passwords.chain(settings).chain(links).collect()
}
