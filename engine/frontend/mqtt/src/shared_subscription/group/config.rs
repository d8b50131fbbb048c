//! How a shared subscription assigns its records.

#[derive(Clone, Copy, Debug, Default)]
pub(in crate::shared_subscription) struct GroupConfig {
    pub(in crate::shared_subscription) is_by_name: bool,
    pub(super) is_single_node: bool,
}

impl GroupConfig {
    /// The configuration of the group `name`, given the value of `mqtt.shared.by.name.groups`.
    pub(in crate::shared_subscription) fn new(
        name: &str,
        by_name_groups: &str,
        is_single_node: bool,
    ) -> Self {
        let matches = |entry: &str| {
            entry
                .strip_suffix('*')
                .map_or(entry == name, |prefix| name.starts_with(prefix))
        };
        Self {
            is_by_name: by_name_groups.split(',').any(matches),
            is_single_node,
        }
    }

    /// Whether the assignment of a record with this `qos` must be durable before a member gets it with
    /// the QoS `granted`.
    pub(super) fn saves_first(self, qos: u8, granted: u8) -> bool {
        match granted {
            // The next dispatcher must know which member has each name.
            _ if self.is_by_name => true,
            // The next dispatcher of a single node skips the QoS 0 records in the log. In a cluster, a
            // deposed one can still read later records, and only a failed save stops it.
            0 if qos < 2 => !self.is_single_node,
            // The next dispatcher assigns the record again.
            1 => false,
            _ => true,
        }
    }
}
