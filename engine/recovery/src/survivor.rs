//! A surviving data directory: takes its inventory, and applies a plan to it.
//!
//! ```text
//!  unchanged --> recovery.pending --corrections, new Raft log--> recovery.done --broker starts--> no file
//! ```
//! The file holds all inventories, so another run computes the same plan and repeats the steps. A
//! broker does not start while `recovery.pending` exists.

use futures_util::future::join_all;
use highwater_broker::{KV_DIR, Occupant, RECOVERY_DONE_FILE, RECOVERY_PENDING_FILE, occupant_of};
use highwater_log::stored_node_id;
use highwater_metadata::{MetadataState, codec, read_state_at_end};
use highwater_quorum::{RaftLogEnd, replace_raft_log, sync_raft_log};
use highwater_runtime::task::LocalBoxFuture;
use highwater_runtime::{DiskErrorKind, Kv, Runtime};
use highwater_types::{BrokerId, LevelRange};

use crate::corrections::{LogEnds, markers};
use crate::logs::Logs;
use crate::{Corrections, Inventory, Plan, RecoveryError};

/// The data directory of a stopped broker.
pub struct Survivor {
    runtime: Runtime,
    kv: Option<Kv>,
    node: BrokerId,
    supported: LevelRange,
    stage: Stage,
    /// This node's inventory or, once its recovery has begun, those of all survivors.
    inventories: Vec<Inventory>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Unchanged,
    Pending,
    Done,
}

/// Plans the recovery of the `local` survivors, of which there is at least one, together with the
/// `remote` ones.
///
/// # Errors
/// [`RecoveryError`]: the survivors cannot be recovered together.
pub fn plan_recovery(
    local: &[Survivor],
    mut remote: Vec<Inventory>,
) -> Result<Plan, RecoveryError> {
    remote.extend(local.iter().flat_map(|it| it.inventories.clone()));
    for survivor in local {
        remote
            .iter()
            .try_for_each(|it| codec::check_level(&it.metadata, survivor.supported))?;
    }
    let plan = Plan::new(remote)?;
    let mut begun = local.iter().filter(|it| it.stage != Stage::Unchanged);
    match begun.find(|it| it.inventories != plan.inventories) {
        Some(survivor) => Err(RecoveryError::OtherSurvivors(survivor.node)),
        None => Ok(plan),
    }
}

/// Checks that no node of the old cluster responds. Call it right before [`recover`]. The nodes
/// `assumed_stopped` count only if they identify themselves.
///
/// # Errors
/// [`RecoveryError::NodeRunning`], [`RecoveryError::AddressInUse`].
pub async fn check_stopped(
    runtime: &Runtime,
    plan: &Plan,
    assumed_stopped: &[BrokerId],
) -> Result<(), RecoveryError> {
    let brokers = plan.metadata.brokers().filter(|it| !it.address.is_empty());
    let checks =
        brokers.map(
            async |it| match occupant_of(runtime, &it.address, &plan.metadata).await {
                Occupant::OldNode => Err(RecoveryError::NodeRunning(it.id, it.address.to_string())),
                Occupant::Unidentified if !assumed_stopped.contains(&it.id) => {
                    Err(RecoveryError::AddressInUse(it.id, it.address.to_string()))
                }
                _ => Ok(()),
            },
        );
    join_all(checks).await.into_iter().collect()
}

/// Applies the result of [`plan_recovery`] to the same `local` survivors.
///
/// # Errors
/// [`RecoveryError`]. Open the survivors again, and retry.
pub fn recover(
    local: Vec<Survivor>,
    plan: &Plan,
) -> LocalBoxFuture<'_, Result<Corrections, RecoveryError>> {
    Box::pin(async move {
        let unfinished = || local.iter().filter(|it| it.stage != Stage::Done);
        let input = Inventory::encode_all(&plan.inventories);
        for survivor in unfinished() {
            let disk = survivor.runtime.disk();
            disk.publish(RECOVERY_PENDING_FILE, input.clone()).await?;
        }
        let mut corrections = Corrections::default();
        for survivor in unfinished() {
            survivor.correct_logs(plan, &mut corrections).await?;
            let (disk, (start, learners)) = (survivor.runtime.disk(), plan.quorum());
            replace_raft_log(disk, start, learners, plan.metadata.to_snapshot()).await?;
            disk.rename(RECOVERY_PENDING_FILE, RECOVERY_DONE_FILE)?;
        }
        for survivor in &local {
            survivor.runtime.disk().sync_dir("").await?;
        }
        Ok(corrections)
    })
}

impl Survivor {
    /// Takes the inventory of the data directory of `runtime`, which the caller has locked. That
    /// includes the crash recovery of a normal startup, after which the node can still rejoin its
    /// old quorum. A directory outside the `supported` levels is rejected unchanged.
    ///
    /// # Errors
    /// [`RecoveryError`], whose message says what to do.
    pub fn open(
        runtime: Runtime,
        supported: LevelRange,
    ) -> LocalBoxFuture<'static, Result<Self, RecoveryError>> {
        Box::pin(async move {
            let mut survivor = Self {
                node: stored_node_id(&runtime.disk().read("highwater.meta")?, supported)?,
                supported,
                kv: None,
                runtime,
                stage: Stage::Unchanged,
                inventories: Vec::new(),
            };
            // The Raft log can have a higher level than `highwater.meta`.
            let state = read_state_at_end(survivor.runtime.disk(), supported)?;
            // Logs work without the index store, and the broker rebuilds a corrupt one.
            survivor.kv = survivor.runtime.open_kv(KV_DIR).ok();
            for (file, stage) in [
                (RECOVERY_PENDING_FILE, Stage::Pending),
                (RECOVERY_DONE_FILE, Stage::Done),
            ] {
                match survivor.runtime.disk().read(file) {
                    Err(error) if error.kind == DiskErrorKind::NotFound => {}
                    content => {
                        let inventories = Inventory::decode_all(&content?)?;
                        return Ok(Self {
                            stage,
                            inventories,
                            ..survivor
                        });
                    }
                }
            }
            survivor.inventories = vec![
                survivor
                    .take_inventory(state.as_ref().map(|it| &*it.0))
                    .await?,
            ];
            Ok(survivor)
        })
    }

    async fn take_inventory(
        &self,
        state: Option<&MetadataState>,
    ) -> Result<Inventory, RecoveryError> {
        let (disk, node) = (self.runtime.disk(), self.node);
        let state = state.filter(|it| it.has_cluster_id());
        let metadata = state.ok_or(RecoveryError::NoMetadata(node))?.to_snapshot();
        let RaftLogEnd {
            term,
            index,
            voters,
        } = sync_raft_log(disk).await?;
        let logs = self.logs().await?.describe_all().await?;
        Ok(Inventory {
            node,
            term,
            index,
            voters,
            metadata,
            logs,
        })
    }

    async fn correct_logs(
        &self,
        plan: &Plan,
        corrections: &mut Corrections,
    ) -> Result<(), RecoveryError> {
        let (logs, now_ms) = (self.logs().await?, self.runtime.wall_ms());
        // A broker would delete such a directory when a topic with its name is created.
        for (_, stray) in plan.strays().filter(|(node, _)| *node == self.node) {
            match logs
                .data_dir
                .rename_stray(&stray.name(), stray.key.topic)
                .await
            {
                Err(error) if error.kind != DiskErrorKind::NotFound => return Err(error.into()),
                _ => {}
            }
        }
        logs.remove_checkpoints(|key| plan.elections.get(key).is_none_or(|it| it.log.is_none()))
            .await?;
        let ends = LogEnds {
            metadata: &plan.metadata,
            of: &|key| Some(plan.elections.get(&key)?.end()),
            is_from_backup: false,
        };
        for election in plan.elections.values().filter(|it| it.leader == self.node) {
            let Some(replica) = election
                .log
                .as_ref()
                .filter(|it| Corrections::may_apply_to(it))
            else {
                continue;
            };
            let (name, epoch) = (replica.name(), election.state.leader_epoch);
            let mut log = logs.open_log(&name, replica.key).await?;
            let markers = markers(&log, |it| plan.commits(replica.key, it), now_ms);
            logs.append((&mut log, &name), epoch, markers).await?;
            let batches = corrections.build(&log, &ends, now_ms);
            let batches = batches.map_err(|error| error.of(&name))?;
            logs.append((&mut log, &name), epoch, batches).await?;
        }
        Ok(logs.data_dir.journal().close().await?)
    }

    async fn logs(&self) -> Result<Logs<'_>, RecoveryError> {
        Logs::open(&self.runtime, self.kv.as_ref(), self.node, self.supported).await
    }
}
