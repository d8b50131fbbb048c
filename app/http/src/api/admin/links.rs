//! Lists the links to other clusters, and the sites. Only the command line changes them.

use highwater_client::admin::links::LinkView;
use highwater_client::admin::sites::SiteView;
use highwater_client::kafka::Client;

use super::{Empty, Outcome, respond_with_field};

pub(super) fn list(client: &mut Client, _: Empty) -> Outcome {
    let links = client.links()?;
    respond_with_field("links", Vec::from_iter(links.iter().map(LinkView::of)))
}

pub(super) fn sites(client: &mut Client, _: Empty) -> Outcome {
    let sites = client.sites()?;
    respond_with_field("sites", Vec::from_iter(sites.iter().map(SiteView::of)))
}
