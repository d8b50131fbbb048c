//! Opens the connection on which the commands of `--down` arrive. The MQTT front end runs a bridge on it.

use highwater_protocol_admin::encode_request;
use highwater_protocol_admin::links::{CommandsState, LinkProblem};
use highwater_protocol_admin::sites::SwitchToMqtt;
use highwater_protocol_peer::PeerRejection;
use highwater_runtime::{Reader, Writer};
use highwater_types::LinkId;

use crate::Links;
use crate::remote::{Remote, RemoteError, response_of};
use crate::status::Task;

impl Links {
    /// Logs in to the other cluster of the link `id`, and switches that connection to MQTT.
    ///
    /// # Errors
    /// What the link's status should show. Try again after a backoff.
    pub async fn connect_mqtt(&self, id: LinkId) -> Result<(Reader, Writer), LinkProblem> {
        let context = self.context(id);
        let context =
            context.ok_or_else(|| LinkProblem::passing("the link is starting or stopping"))?;
        let switched = async {
            let view = Remote::new(&context).refresh(Some(&[]), false).await?;
            let connection = view.client.any_connection().await?;
            if !connection.is_highwater() {
                return Ok::<_, RemoteError>(Err(PeerRejection::Unsupported));
            }
            let encode = |id: i32| encode_request(&SwitchToMqtt {}, id.cast_unsigned());
            let (body, reader, writer) = connection.switch_protocol(encode).await?;
            Ok(response_of::<SwitchToMqtt>(body).map(|()| (reader, writer)))
        };
        match switched.await {
            Ok(Ok(halves)) => Ok(halves),
            Ok(Err(PeerRejection::Unsupported)) => Err(LinkProblem::lasting(NEEDS_HIGHWATER)),
            Ok(Err(rejection)) => Err(LinkProblem::passing(rejection.to_string())),
            Err(error) => Err(LinkProblem::passing(error.to_string())),
        }
    }

    /// Shows `state` in the status of the link `id`.
    pub fn set_commands_state(&self, id: LinkId, state: CommandsState) {
        let Some(context) = self.context(id) else {
            return;
        };
        let (entry, failure) = match state {
            CommandsState::Stopped => (None, None),
            CommandsState::Subscribed(filters) => (Some(LinkProblem::subscribed(&filters)), None),
            CommandsState::Failed(problem) if problem.needs_operator => (Some(problem), None),
            CommandsState::Failed(problem) => (None, Some(problem.message)),
        };
        context.status.set_down_problem(entry);
        match failure {
            Some(failure) => context.status.fail(Task::Commands, &failure),
            None => context.status.succeed(Task::Commands),
        }
    }
}

pub(crate) const NEEDS_HIGHWATER: &str =
    "--down needs a Highwater with cluster level 3 as the other cluster";
