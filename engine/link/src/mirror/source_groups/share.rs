//! Reads the start offsets of the source's share groups (KIP-932).

use highwater_kafka_client::{ClientError, Connection};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::DescribeShareGroupOffsetsRequest;
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::describe_share_group_offsets_response::DescribeShareGroupOffsetsResponseGroup;

use super::{GroupFault, Listing, OffsetReader, SourceGroup};
use crate::mirror::source::{OMITTED, wire};

impl OffsetReader<'_> {
    /// Replaces the entries of `read` for those `groups` that are share groups. One that is not listed may
    /// be one, unless it has committed offsets.
    pub(super) async fn read_share_groups(
        &self,
        connection: &Connection,
        groups: &[(String, Listing)],
        read: &mut [Result<SourceGroup, GroupFault>],
    ) -> Result<(), ClientError> {
        let version = connection.version::<DescribeShareGroupOffsetsRequest>(0..=0);
        let is_unused = |group: &SourceGroup| group.offsets.is_empty() && !group.has_other_offsets;
        let may_be_share = |((_, listing), group): &(&(String, Listing), &mut Result<_, _>)| {
            (listing.is_share).unwrap_or(version.is_ok() && group.as_ref().is_ok_and(is_unused))
        };
        let wanted = Vec::from_iter(groups.iter().zip(read).filter(may_be_share));
        if wanted.is_empty() {
            return Ok(());
        }
        let requested = wanted.iter().map(|((name, _), _)| {
            DescribeShareGroupOffsetsRequestGroup::default()
                .with_group_id(wire(name))
                .with_topics(None)
        });
        let request = DescribeShareGroupOffsetsRequest::default().with_groups(requested.collect());
        let response = connection.call(&request, 0..=0).await?;
        for ((name, listing), group) in wanted {
            let mut all = response.groups.iter();
            let share = match all.find(|found| found.group_id.as_str() == name) {
                Some(found) => self.share_group(found, *listing),
                None => Err(GroupFault::Unavailable(OMITTED.to_owned())),
            };
            if listing.is_share.is_some() || !share.as_ref().is_ok_and(is_unused) {
                *group = share;
            }
        }
        Ok(())
    }

    fn share_group(
        &self,
        found: &DescribeShareGroupOffsetsResponseGroup,
        listing: Listing,
    ) -> Result<SourceGroup, GroupFault> {
        // Kafka lists the API also while share groups are turned off.
        if listing.is_share.is_none()
            && found.error_code == ResponseError::UnsupportedVersion.code()
        {
            return Ok(SourceGroup::default());
        }
        let entries = found.topics.iter().flat_map(|topic| {
            let name = topic.topic_name.as_str();
            (topic.partitions.iter()).map(move |it| {
                (
                    name,
                    it.partition_index,
                    it.start_offset,
                    &None,
                    it.error_code,
                )
            })
        });
        Ok(SourceGroup {
            is_share: true,
            ..self.group(found.error_code, entries)?
        })
    }
}
