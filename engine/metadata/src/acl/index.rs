//! The set of all ACLs, indexed by principal and resource name.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, btree_set};
use std::ops::Bound::{Excluded, Unbounded};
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

/// ACLs by resource type and [`Acl::key`]. It is one flat set, because each nested one would take
/// several times the memory of an ACL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Index(BTreeSet<Entry>);

#[derive(Clone, Debug)]
struct Entry {
    acl: Arc<Acl>,
    /// The key is this many bytes at the start of the ACL's name.
    key_len: usize,
}

/// The order of an [`Index`].
type Place<'a> = (ResourceType, &'a [u8], Rank<'a>);

/// A place among the ACLs with one key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank<'a> {
    BeforeAll,
    Of(&'a Acl),
    AfterAll,
}

/// Lets a [`Place`] search for entries.
trait HasPlace {
    fn place(&self) -> Place<'_>;
}

impl Acls {
    /// Every ACL, ordered by resource.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Acl>> {
        self.all.0.iter().map(|entry| &entry.acl)
    }

    /// Whether `acl` is in the set.
    #[must_use]
    pub fn contains(&self, acl: &Acl) -> bool {
        let place = (acl.resource_type, acl.key().as_bytes(), Rank::Of(acl));
        self.all.0.contains::<dyn HasPlace>(&place)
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
        assert!(acl.name.starts_with(acl.key()), "the key of {acl:?}");
        let entry = Entry {
            acl: Arc::clone(acl),
            key_len: acl.key().len(),
        };
        if is_present {
            self.0.insert(entry);
        } else {
            self.0.remove(&entry);
        }
    }

    pub(super) fn of_type(&self, kind: ResourceType) -> impl Iterator<Item = &Acl> {
        let acls = self.after((kind, b"", Rank::BeforeAll));
        let acls = acls.map(|entry| entry.acl.as_ref());
        acls.take_while(move |acl| acl.resource_type == kind)
    }

    /// The ACLs that may match `name`: those whose key is a prefix of it, the longest first.
    pub(super) fn candidates<'a>(
        &'a self,
        kind: ResourceType,
        name: &str,
    ) -> impl Iterator<Item = &'a Acl> {
        let name = name.as_bytes();
        let mut upper = (kind, name, Rank::AfterAll);
        let next = move || loop {
            let below = (Unbounded, Excluded(&upper as &dyn HasPlace));
            let (found, key, _) = self.0.range::<dyn HasPlace, _>(below).next_back()?.place();
            if found != kind {
                return None;
            }
            let common = key.iter().zip(name).take_while(|(a, b)| a == b).count();
            if common == key.len() {
                upper = (kind, &name[..common], Rank::BeforeAll);
                let has_key = move |entry: &&Entry| entry.place() < (kind, key, Rank::AfterAll);
                return Some(self.after((kind, key, Rank::BeforeAll)).take_while(has_key));
            }
            // No key between the common prefix and `key` is a prefix of `name`.
            upper = (kind, &name[..common], Rank::AfterAll);
        };
        let entries = std::iter::from_fn(next).flatten();
        entries.map(|entry| entry.acl.as_ref())
    }

    fn after<'a>(&'a self, place: Place<'_>) -> btree_set::Range<'a, Entry> {
        let above = (Excluded(&place as &dyn HasPlace), Unbounded);
        self.0.range::<dyn HasPlace, _>(above)
    }
}

impl HasPlace for Entry {
    fn place(&self) -> Place<'_> {
        let key = &self.acl.name.as_bytes()[..self.key_len];
        (self.acl.resource_type, key, Rank::Of(&self.acl))
    }
}

impl HasPlace for Place<'_> {
    fn place(&self) -> Place<'_> {
        *self
    }
}

impl<'a> Borrow<dyn HasPlace + 'a> for Entry {
    fn borrow(&self) -> &(dyn HasPlace + 'a) {
        self
    }
}

macro_rules! order_by_place {
    ($type:ty) => {
        impl Ord for $type {
            fn cmp(&self, other: &Self) -> Ordering {
                self.place().cmp(&other.place())
            }
        }

        impl PartialOrd for $type {
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }

        impl PartialEq for $type {
            fn eq(&self, other: &Self) -> bool {
                self.cmp(other).is_eq()
            }
        }

        impl Eq for $type {}
    };
}

order_by_place!(Entry);
order_by_place!(dyn HasPlace + '_);
