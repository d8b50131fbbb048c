//! Links to other clusters, which only Highwater serves.

use highwater_protocol_admin::links::{
    AddLink, CompareLink, Comparison, DescribeLinks, LinkAdded, LinkStatus, PromoteLink, Promotion,
    RemoveLink, SkipLinkRecord, SkipLinkRecords,
};
use highwater_protocol_admin::sites::{DescribeSites, ForgetSite, SiteStatus};
use highwater_types::SiteKey;
use kafka_protocol::error::ResponseError;

use super::{Client, ClientError};

impl Client {
    /// All links, sorted by name.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn links(&mut self) -> Result<Vec<LinkStatus>, ClientError> {
        self.call_admin(None, &DescribeLinks { name: None }, "describe the links")
    }

    /// The link `name`, if it exists.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn link(&mut self, name: &str) -> Result<Option<LinkStatus>, ClientError> {
        let mut links = self.links()?.into_iter();
        Ok(links.find(|link| link.definition.name == name))
    }

    /// The sites that push to this cluster, sorted by user. An older release knows none.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn sites(&mut self) -> Result<Vec<SiteStatus>, ClientError> {
        match self.call_admin(None, &DescribeSites {}, "describe the sites") {
            Err(ClientError::Rejected { code, .. })
                if code == ResponseError::UnsupportedVersion.code() =>
            {
                Ok(Vec::new())
            }
            result => result,
        }
    }

    /// Forgets a site, and drops the commands that wait for it.
    ///
    /// # Errors
    /// See [`ClientError`]; it may be forgotten all the same.
    pub fn forget_site(&mut self, key: &SiteKey) -> Result<(), ClientError> {
        self.call_admin(None, &ForgetSite(key.clone()), "forget the site")
    }

    /// Adds or changes a link.
    ///
    /// # Errors
    /// See [`ClientError`]; it may be stored all the same.
    pub fn add_link(&mut self, request: &AddLink) -> Result<LinkAdded, ClientError> {
        let mut request = request.clone();
        self.retry(|client| {
            let result = client.call_admin_once(None, &request, "add the link");
            // An attempt without a response may have added the link, which the next would reject.
            if result.as_ref().is_err_and(ClientError::is_retriable)
                && let Ok(Some(link)) = client.link(&request.definition.name)
            {
                request.replaces |= link.definition == request.definition.without_secrets();
            }
            result
        })
    }

    /// Removes the link `name`.
    ///
    /// # Errors
    /// See [`ClientError`]; it may be removed all the same.
    pub fn remove_link(&mut self, name: &str) -> Result<(), ClientError> {
        let request = RemoveLink {
            name: name.to_owned(),
        };
        match self.call_admin(None, &request, "remove the link") {
            // The response to an earlier attempt was lost.
            Err(error) if !error.is_denied() && matches!(self.link(name), Ok(None)) => Ok(()),
            result => result,
        }
    }

    /// Sends [`PromoteLink`] once.
    ///
    /// # Errors
    /// See [`ClientError`]; the link may be promoted all the same.
    pub fn promote_link(&mut self, name: &str) -> Result<Promotion, ClientError> {
        let name = name.to_owned();
        self.call_admin_once(None, &PromoteLink { name }, "promote the link")
    }

    /// Compares this cluster with the source of the pull link `name`.
    ///
    /// # Errors
    /// See [`ClientError`], also if the source does not respond.
    pub fn compare_link(&mut self, name: &str) -> Result<Comparison, ClientError> {
        let name = name.to_owned();
        self.call_admin(None, &CompareLink { name }, "compare the link")
    }

    /// Makes a push link skip a rejected record, and the later ones with the same error.
    ///
    /// # Errors
    /// See [`ClientError`]; they may be skipped all the same.
    pub fn skip_link_records(&mut self, first: &SkipLinkRecord) -> Result<(), ClientError> {
        self.call_admin(None, &SkipLinkRecords(first.clone()), "skip the records")
    }

    /// Makes a push link skip a rejected record.
    ///
    /// # Errors
    /// See [`ClientError`]; it may be skipped all the same.
    pub fn skip_link_record(&mut self, request: &SkipLinkRecord) -> Result<(), ClientError> {
        self.call_admin(None, request, "skip the record")
    }
}
