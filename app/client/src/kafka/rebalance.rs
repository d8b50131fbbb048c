//! Rebalancing and decommissioning, which only Highwater serves.

use highwater_protocol_admin::{
    CancelRebalance, DescribeRebalance, PlanRebalance, RebalancePlan, RebalanceStatus,
    StartRebalance,
};
use highwater_types::BrokerId;

use super::{Client, ClientError};

impl Client {
    /// The plan of a rebalance that removes the brokers in `decommission`.
    ///
    /// # Errors
    /// See [`ClientError`]; [`ClientError::Rejected`] says why there is no plan.
    pub fn plan_rebalance(
        &mut self,
        decommission: Vec<BrokerId>,
    ) -> Result<RebalancePlan, ClientError> {
        self.call_admin(None, &PlanRebalance { decommission }, "plan the rebalance")
    }

    /// Starts a rebalance, or changes the running one: see [`StartRebalance`]. Returns its id.
    ///
    /// # Errors
    /// See [`ClientError`]; it may have started all the same.
    pub fn start_rebalance(
        &mut self,
        decommission: Vec<BrokerId>,
        throttle: Option<u64>,
    ) -> Result<u64, ClientError> {
        self.call_admin(
            None,
            &StartRebalance {
                decommission,
                throttle,
            },
            "start the rebalance",
        )
    }

    /// The running rebalance, or else the last one.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn rebalance_status(&mut self) -> Result<Option<RebalanceStatus>, ClientError> {
        self.call_admin(None, &DescribeRebalance {}, "describe the rebalance")
    }

    /// Cancels the running rebalance. Returns whether the last attempt found one.
    ///
    /// # Errors
    /// See [`ClientError`]; it may be cancelled all the same.
    pub fn cancel_rebalance(&mut self) -> Result<bool, ClientError> {
        self.call_admin(None, &CancelRebalance {}, "cancel the rebalance")
    }
}
