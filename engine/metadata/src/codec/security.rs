//! The encoding of ACLs and credentials.

use bytes::{Buf, BufMut};
use highwater_sasl::{Credential, CredentialId, ScramHash};

use super::{put_text, text};
use crate::acl::{Acl, Operation, PatternType, Permission, ResourceType};
use crate::{CredentialChange, GracePeriod};

pub(super) fn put_acl(acl: &Acl, out: &mut Vec<u8>) {
    out.put_slice(&[acl.resource_type as u8, acl.pattern as u8]);
    out.put_slice(&[acl.operation as u8, acl.permission as u8]);
    for text in [&acl.name, &acl.principal, &acl.host] {
        put_text(text, out);
    }
}

pub(super) fn acl(input: &mut &[u8]) -> Option<Acl> {
    let acl = Acl {
        resource_type: ResourceType::from_code(input.try_get_i8().ok()?)?,
        pattern: PatternType::from_code(input.try_get_i8().ok()?)?,
        operation: Operation::from_code(input.try_get_i8().ok()?)?,
        permission: Permission::from_code(input.try_get_i8().ok()?)?,
        name: text(input)?,
        principal: text(input)?,
        host: text(input)?,
    };
    acl.check().is_ok().then_some(acl)
}

pub(super) fn put_change(change: &CredentialChange, out: &mut Vec<u8>) {
    put_text(&change.user, out);
    out.put_u8(change.hash as u8);
    let credential = change.credential.as_ref().map(Credential::to_text);
    put_text(&credential.unwrap_or_default(), out);
}

pub(super) fn change(input: &mut &[u8]) -> Option<CredentialChange> {
    let user = text(input)?.into();
    let hash = ScramHash::from_code(input.try_get_i8().ok()?)?;
    let credential = match text(input)?.as_str() {
        "" => None,
        text => {
            let is_exact = |it: &Credential| it.hash() == hash && it.to_text() == text;
            Some(text.parse().ok().filter(is_exact)?)
        }
    };
    Some(CredentialChange {
        user,
        hash,
        credential,
    })
}

pub(super) fn put_grace_period(period: &GracePeriod, out: &mut Vec<u8>) {
    put_text(&period.user, out);
    out.put_u64(period.credential.to_bits());
    out.put_i64(period.end_ms);
}

pub(super) fn grace_period(input: &mut &[u8]) -> Option<GracePeriod> {
    Some(GracePeriod {
        user: text(input)?.into(),
        credential: CredentialId::from_bits(input.try_get_u64().ok()?)?,
        end_ms: input.try_get_i64().ok()?,
    })
}
