//! The subject of a certificate as text. Java and OpenSSL both follow RFC 2253, but differ in the
//! choices that it leaves, and the ACLs of Kafka and of mosquitto have the one or the other form.

use std::fmt::Write as _;

use highwater_truststore::Certificate;
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::der::{self, Any, Encode, Tag, Tagged};

use super::openssl_context::short_name;

/// [`subject_of`] or [`openssl_subject_of`].
pub(super) type SubjectFormat = fn(&[u8]) -> der::Result<String>;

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

/// The subject of the DER-encoded `certificate` as Java's `X500Principal.getName` prints it, such as
/// `CN=ann,O=Acme\, Inc.,C=US`.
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

/// The subject as `openssl x509 -nameopt RFC2253` prints it, such as `emailAddress=a@b,L=K\C3\B6ln`.
pub(super) fn openssl_subject_of(certificate: &[u8]) -> der::Result<String> {
    let certificate = Certificate::parse(certificate)?;
    let mut names = Vec::new();
    for name in certificate.fields.subject().iter_rdn() {
        let mut attributes: Vec<String> = name
            .iter()
            .map(openssl_attribute)
            .collect::<der::Result<_>>()?;
        attributes.reverse();
        names.push(attributes.join("+"));
    }
    names.reverse();
    Ok(names.join(","))
}

fn openssl_attribute(attribute: &AttributeTypeAndValue) -> der::Result<String> {
    let (oid, value) = (attribute.oid.to_string(), &attribute.value);
    let name = short_name(&oid);
    let text = match value.tag() {
        Tag::NumericString | Tag::VisibleString => String::from_utf8(value.value().to_vec()).ok(),
        _ => text_of(value),
    };
    let mut printed = format!("{}=", name.unwrap_or(&oid));
    let Some(text) = text.filter(|_| name.is_some()) else {
        printed.push('#');
        printed.extend(value.to_der()?.iter().map(|byte| format!("{byte:02X}")));
        return Ok(printed);
    };
    for (at, byte) in text.bytes().enumerate() {
        let is_last = at + 1 == text.len();
        let is_special = match byte {
            b' ' => at == 0 || is_last,
            b'#' => at == 0 && !is_last,
            _ => br#",+"<>;\"#.contains(&byte),
        };
        match byte {
            b' '..=b'~' if is_special => printed.extend(['\\', char::from(byte)]),
            b' '..=b'~' => printed.push(char::from(byte)),
            _ => write!(printed, "\\{byte:02X}").expect("a string accepts any write"),
        }
    }
    Ok(printed)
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
