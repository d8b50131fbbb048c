//! The text of an X.509 name from which its stored certificate ids are computed.
//!
//! `x509-cert` takes the keywords of attribute types from a table that differs between its releases,
//! but a stored id must not change. Specified in `docs/format/sessions.md`.

use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::der::Encode;
use x509_cert::name::Name;

/// `name` as in RFC 4514.
pub(super) fn stored_name(name: &Name) -> String {
    let mut parts: Vec<String> = (name.iter_rdn())
        .map(|part| part.iter().map(attribute).collect::<Vec<_>>().join("+"))
        .collect();
    parts.reverse();
    parts.join(",")
}

fn attribute(attribute: &AttributeTypeAndValue) -> String {
    let text = attribute.to_string();
    if let Some(value) = text.strip_prefix("GN=") {
        format!("GIVENNAME={value}")
    } else if text.starts_with("PKCS-9-AT-") || text.starts_with("TCG-AT-") {
        let value = attribute.value.to_der().expect("it was decoded from DER");
        let hex: String = value.iter().map(|byte| format!("{byte:02x}")).collect();
        format!("{}=#{hex}", attribute.oid)
    } else {
        text
    }
}

#[cfg(test)]
mod tests {
    use sha2::{Digest, Sha256};
    use x509_cert::der::{Any, Tag};

    use super::*;

    #[test]
    fn a_name_is_stored_with_the_keywords_of_level_2() {
        let name = "GN=a+SN=b,1.2.840.113549.1.9.2=#160163,CN=d\\,e";
        assert_eq!(
            stored_name(&name.parse().unwrap()),
            "SN=b+GIVENNAME=a,1.2.840.113549.1.9.2=#160163,CN=d\\,e"
        );
    }

    /// If an update of `x509-cert` fails this test, restore the keywords in [`attribute`].
    #[test]
    fn no_attribute_type_has_changed_its_keyword() {
        let arcs = [
            ("2.5.4", 1..=127),
            ("0.9.2342.19200300.100.1", 1..=127),
            ("1.2.840.113549.1.9", 1..=15),
            ("1.2.840.113549.1.9", 17..=21),
            ("1.3.6.1.5.5.7.9", 1..=127),
            ("2.16.840.1.113730.3.1", 1..=127),
            ("2.23.133.2", 1..=127),
            ("1.3.6.1.4.1.311.60.2.1", 1..=127),
        ];
        let mut all = Sha256::new();
        for (arc, numbers) in arcs {
            for number in numbers {
                all.update(attribute(&AttributeTypeAndValue {
                    oid: format!("{arc}.{number}").parse().unwrap(),
                    value: Any::new(Tag::Utf8String, *b"x").unwrap(),
                }));
                all.update("\n");
            }
        }
        let start = u64::from_be_bytes(*all.finalize().first_chunk().unwrap());
        assert_eq!(start, 0x0863_5ac0_6369_8afc);
    }
}
