//! The configuration of a node or a local cluster.

use highwater_metadata::StaticSettings;

use crate::{NodeError, ReloadTrigger};

/// What to run, and where.
#[derive(Clone, Debug, Default)]
pub struct NodeConfig {
    /// The broker settings, as in `docs/configuration.md`.
    pub settings: StaticSettings,
    /// Keep the data in a temporary directory that is removed afterwards, instead of `data_dir`.
    pub ephemeral: bool,
    /// Keep a clone to make the broker reload its certificates and its JWKS.
    pub reload: ReloadTrigger,
}

impl NodeConfig {
    /// Validates key-value `pairs`, such as `("listeners", "127.0.0.1:0")`.
    ///
    /// # Errors
    /// One line for each invalid pair.
    pub fn parse<'p>(
        pairs: impl IntoIterator<Item = (&'p str, &'p str)>,
    ) -> Result<Self, NodeError> {
        let settings = StaticSettings::default()
            .overridden_by(pairs)
            .map_err(|errors| {
                let lines: Vec<String> = errors.iter().map(ToString::to_string).collect();
                NodeError::usage(lines.join("\n"))
            })?;
        Ok(Self {
            settings,
            ..Self::default()
        })
    }
}
