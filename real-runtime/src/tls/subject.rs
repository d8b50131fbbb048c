//! The subject of a certificate as Java's `X500Principal.getName` prints it, so that the ACLs and
//! mapping rules of a Kafka cluster apply unchanged. Source: RFC 2253.

use std::fmt::Write as _;

use highwater_truststore::Certificate;
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::der::{self, Any, Encode, Tag, Tagged};

/// The attribute types that RFC 2253 names. All others are printed as their OID.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// The subject of the DER-encoded `certificate`, such as `CN=ann,O=Acme\, Inc.,C=US`.
pub(super) fn subject_of(certificate: &[u8]) -> der::Result<String> {
    let certificate = Certificate::parse(certificate)?;
    let mut names = Vec::new();
    for name in certificate.fields.subject().iter_rdn() {
        let attributes: der::Result<Vec<String>> = name.iter().map(attribute).collect();
        names.push(attributes?.join("+"));
    }
    names.reverse();
    Ok(names.join(","))
}

fn attribute(attribute: &AttributeTypeAndValue) -> der::Result<String> {
    let oid = attribute.oid.to_string();
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid);
    let keyword = keyword.map(|(_, keyword)| *keyword);
    if let (Some(keyword), Some(text)) = (keyword, text_of(&attribute.value)) {
        return Ok(format!("{keyword}={}", escaped(&text)));
    }
    let mut printed = format!("{}=#", keyword.unwrap_or(&oid));
    for byte in attribute.value.to_der()? {
        write!(printed, "{byte:02x}").expect("a string accepts any write");
    }
    Ok(printed)
}

/// `None` if `value` is not a valid string. Replacing invalid bytes could give two subjects the
/// same name.
fn text_of(value: &Any) -> Option<String> {
    let bytes = value.value();
    match value.tag() {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String => {
            String::from_utf8(bytes.to_vec()).ok()
        }
        Tag::TeletexString => Some(bytes.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            let (units, []) = bytes.as_chunks::<2>() else {
                return None;
            };
            let units = units.iter().copied().map(u16::from_be_bytes);
            char::decode_utf16(units).map(Result::ok).collect()
        }
        _ => None,
    }
}

fn escaped(text: &str) -> String {
    let start = text.len() - text.trim_start_matches([' ', '\r']).len();
    let end = text.trim_end_matches([' ', '\r']).len();
    let mut out = String::with_capacity(text.len());
    for (at, character) in text.char_indices() {
        if character == '\0' {
            out.push_str("\\00");
            continue;
        }
        if ",=+<>#;\"\\".contains(character) || !(start..end).contains(&at) {
            out.push('\\');
        }
        out.push(character);
    }
    out
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, DnValue, KeyPair};

    use super::*;

    #[test]
    fn a_subject_is_printed_as_java_does() {
        let email = DnType::CustomDnType(vec![1, 2, 840, 113_549, 1, 9, 1]);
        let mut params = CertificateParams::default();
        let mut name = DistinguishedName::new();
        name.push(DnType::CountryName, "DE");
        let wide = "Köln".try_into().expect("it is in the BMP");
        name.push(DnType::LocalityName, DnValue::BmpString(wide));
        name.push(DnType::OrganizationName, " A, B+C=#1 ");
        name.push(DnType::CommonName, "ann é");
        let address = "a@b".try_into().expect("it is ASCII");
        name.push(email, DnValue::Ia5String(address));
        params.distinguished_name = name;
        let certificate = params.self_signed(&KeyPair::generate().expect("a key"));
        assert_eq!(
            subject_of(certificate.expect("it is signed").der()).as_deref(),
            Ok(r"1.2.840.113549.1.9.1=#1603614062,CN=ann é,O=\ A\, B\+C\=\#1\ ,L=Köln,C=DE")
        );
    }
}
