//! The set of all ACLs, indexed by principal and resource name.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::sync::Arc;

use super::{Acl, ResourceType};

/// The principal that matches every user.
pub(super) const EVERYONE: &str = "User:*";
/// The principal of the MQTT clients whose user name is from a certificate, and has no password here.
pub const CERTIFICATES: &str = "User:*certificates";

/// All ACLs of a cluster. A lookup takes a few searches in a tree, whatever their number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acls {
    all: Index,
    /// The ACLs of [`EVERYONE`], which every lookup reads.
    everyone: Arc<Index>,
    /// Those of [`CERTIFICATES`].
    certificates: Arc<Index>,
    by_principal: BTreeMap<String, Arc<Index>>,
}

/// ACLs by resource type and [`Acl::key`]. No map or set in it is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Index(BTreeMap<ResourceType, BTreeMap<Box<[u8]>, BTreeSet<Arc<Acl>>>>);

impl Acls {
    /// Every ACL, ordered by resource.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Acl>> {
        self.all.0.values().flat_map(BTreeMap::values).flatten()
    }

    /// Whether `acl` is in the set.
    #[must_use]
    pub fn contains(&self, acl: &Acl) -> bool {
        let keys = self.all.0.get(&acl.resource_type);
        let acls = keys.and_then(|keys| keys.get(acl.key().as_bytes()));
        acls.is_some_and(|acls| acls.contains(acl))
    }

    /// Adds or removes `acl`.
    pub(crate) fn set(&mut self, acl: &Arc<Acl>, is_present: bool) {
        self.all.set(acl, is_present);
        if acl.principal == EVERYONE {
            return Arc::make_mut(&mut self.everyone).set(acl, is_present);
        }
        if acl.principal == CERTIFICATES {
            return Arc::make_mut(&mut self.certificates).set(acl, is_present);
        }
        let own = Arc::make_mut(self.by_principal.entry(acl.principal.clone()).or_default());
        own.set(acl, is_present);
        if own.0.is_empty() {
            self.by_principal.remove(&acl.principal);
        }
    }

    /// The ACLs of all principals.
    pub(super) fn all(&self) -> &Index {
        &self.all
    }

    /// The ACLs that apply to `principal`, its own first.
    pub(super) fn of(
        &self,
        principal: &str,
        has_only_certificate: impl FnOnce() -> bool,
    ) -> impl Iterator<Item = &Index> {
        let own = self.by_principal.get(principal);
        let shared =
            Some(&self.certificates).filter(|acls| !acls.0.is_empty() && has_only_certificate());
        let all = own.into_iter().chain(shared).chain([&self.everyone]);
        all.map(Arc::as_ref)
    }
}

impl Index {
    fn set(&mut self, acl: &Arc<Acl>, is_present: bool) {
        let (keys, key) = (
            self.0.entry(acl.resource_type).or_default(),
            acl.key().as_bytes(),
        );
        let acls = keys.entry(key.into()).or_default();
        if is_present {
            acls.insert(Arc::clone(acl))
        } else {
            acls.remove(acl)
        };
        if acls.is_empty() {
            keys.remove(key);
        }
        if keys.is_empty() {
            self.0.remove(&acl.resource_type);
        }
    }

    pub(super) fn of_type(&self, kind: ResourceType) -> impl Iterator<Item = &Acl> {
        let keys = self.0.get(&kind).into_iter();
        keys.flat_map(BTreeMap::values).flatten().map(Arc::as_ref)
    }

    /// The ACLs that may match `name`: those whose key is a prefix of it, the longest first.
    pub(super) fn candidates<'a>(
        &'a self,
        kind: ResourceType,
        name: &str,
    ) -> impl Iterator<Item = &'a Acl> {
        let (keys, name) = (self.0.get(&kind), name.as_bytes());
        let mut upper: Bound<&[u8]> = Included(name);
        let next = move || loop {
            let (key, acls) = keys?.range::<[u8], _>((Unbounded, upper)).next_back()?;
            let common = key.iter().zip(name).take_while(|(a, b)| a == b).count();
            if common == key.len() {
                upper = Excluded(&name[..common]);
                return Some(acls);
            }
            // No key between the common prefix and `key` is a prefix of `name`.
            upper = Included(&name[..common]);
        };
        std::iter::from_fn(next).flatten().map(Arc::as_ref)
    }
}
