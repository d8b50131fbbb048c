//! Gives the MQTT front end the connections on which the commands of links come down.

use std::sync::Weak;

use highwater_frontend_mqtt::LinkConnector;
use highwater_link::Links;
use highwater_protocol_admin::links::{CommandsState, LinkProblem};
use highwater_runtime::task::LocalBoxFuture;
use highwater_runtime::{Reader, Writer};
use highwater_types::LinkId;

pub(crate) struct Connector(pub(crate) Weak<Links>);

impl LinkConnector for Connector {
    fn connect(&self, link: LinkId) -> LocalBoxFuture<'_, Result<(Reader, Writer), LinkProblem>> {
        Box::pin(async move {
            let links = self
                .0
                .upgrade()
                .ok_or_else(|| LinkProblem::passing("the broker is stopping"))?;
            links.connect_mqtt(link).await
        })
    }

    fn set_state(&self, link: LinkId, state: CommandsState) {
        if let Some(links) = self.0.upgrade() {
            links.set_commands_state(link, state);
        }
    }
}
