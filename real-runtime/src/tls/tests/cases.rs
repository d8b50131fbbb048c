//! The table of good and bad certificates.

use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, CustomExtension, ExtendedKeyUsagePurpose,
    GeneralSubtree, IsCa, KeyUsagePurpose, NameConstraints, date_time_ymd,
};

use self::Trusted::{AsClient, AsServer, AsVersion1, No, WithOpenSsl, WithoutCrl, Yes};
use super::holder::{HOST, Holder, ca, expired, leaf};

/// Where a chain is trusted.
#[derive(Clone, Copy)]
pub(super) enum Trusted {
    Yes,
    No,
    AsClient,
    AsServer,
    /// rustls does not support the form of the certificate.
    WithOpenSsl,
    /// By every client of another system, and by a listener with OpenSSL.
    AsVersion1,
    /// Only on connections that have no setting for revocation lists.
    WithoutCrl,
}

pub(super) struct Case {
    pub(super) name: &'static str,
    pub(super) truststore: String,
    pub(super) crl: String,
    /// What the peer presents, its own certificate first.
    pub(super) chain: Vec<Holder>,
    pub(super) trusted: Trusted,
}

pub(super) fn all() -> Vec<Case> {
    let groups = [
        entries_without_ca(),
        ca_entries(),
        chains(),
        usages(),
        version_1(),
        revoked(),
    ];
    groups.into_iter().flatten().collect()
}

pub(super) fn case(
    name: &'static str,
    entries: &[&Holder],
    chain: &[&Holder],
    trusted: Trusted,
) -> Case {
    Case {
        name,
        truststore: entries.iter().map(|it| it.pem()).collect(),
        crl: String::new(),
        chain: chain.iter().copied().cloned().collect(),
        trusted,
    }
}

fn admin(issuer: &Holder) -> Holder {
    Holder::new("admin", Some(issuer), leaf)
}

/// A certificate that is signed by the only entry: a CA with the `change`.
fn below(
    name: &'static str,
    trusted: Trusted,
    change: impl FnOnce(&mut CertificateParams),
) -> Case {
    let entry = Holder::new("root", None, ca).renewed(change);
    case(name, &[&entry], &[&admin(&entry)], trusted)
}

fn entries_without_ca() -> Vec<Case> {
    let root = Holder::new("root", None, ca);
    let [device, namesake] = [(); 2].map(|()| Holder::new("device", None, leaf));
    let [issued, sibling] = ["issued", "sibling"].map(|it| Holder::new(it, Some(&root), leaf));
    let (old, promoted, forged) = (device.renewed(expired), device.renewed(ca), admin(&device));
    vec![
        case("a self-signed entry", &[&root, &device], &[&device], Yes),
        case(
            "one of two entries with the same name",
            &[&namesake, &device],
            &[&device],
            Yes,
        ),
        case("the name of an entry", &[&device], &[&namesake], No),
        case("the key of an entry", &[&device], &[&promoted], No),
        case("an expired entry", &[&old], &[&old], No),
        case("signed by CA:FALSE", &[&device], &[&forged], No),
        case(
            "signed by CA:FALSE, which is sent",
            &[&device],
            &[&forged, &device],
            No,
        ),
        case(
            "signed by CA:FALSE, sent as CA:TRUE",
            &[&device],
            &[&forged, &promoted],
            No,
        ),
        case("an issued entry", &[&issued], &[&issued], Yes),
        case(
            "an issued entry with its CA",
            &[&issued],
            &[&issued, &root],
            Yes,
        ),
        case(
            "the sibling of an issued entry",
            &[&issued],
            &[&sibling, &root],
            No,
        ),
        case(
            "signed by an issued entry",
            &[&issued, &root],
            &[&admin(&issued), &issued],
            No,
        ),
        below("signed by an entry without basic constraints", No, |it| {
            it.is_ca = IsCa::NoCa
        }),
        below(
            "signed by keyCertSign without basic constraints",
            No,
            |it| {
                it.is_ca = IsCa::NoCa;
                it.key_usages = vec![KeyUsagePurpose::KeyCertSign];
            },
        ),
    ]
}

fn ca_entries() -> Vec<Case> {
    let [root, forger] = [(); 2].map(|()| Holder::new("root", None, ca));
    let (old, own) = (root.renewed(expired), admin(&root));
    vec![
        case("signed by a CA", &[&root], &[&own], Yes),
        case(
            "signed by a CA, which is sent",
            &[&root],
            &[&own, &root],
            Yes,
        ),
        case(
            "signed by another CA of the same name",
            &[&root],
            &[&admin(&forger), &forger],
            No,
        ),
        case("a CA entry itself", &[&root], &[&root], Yes),
        case("an unknown CA itself", &[&root], &[&forger], No),
        case(
            "an issued CA itself",
            &[&root],
            &[&Holder::new("ca", Some(&root), ca)],
            WithOpenSsl,
        ),
        case(
            "expired",
            &[&root],
            &[&Holder::new("old", Some(&root), expired)],
            No,
        ),
        case("signed by a renewed CA", &[&old, &root], &[&own], Yes),
        below("signed by an expired CA", No, expired),
        below("signed by a future CA", No, |it| {
            it.not_before = date_time_ymd(2999, 1, 1)
        }),
        below("signed by a CA without keyCertSign", No, |it| {
            it.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        }),
        below(
            "signed by a CA with an unknown critical extension",
            No,
            |it| {
                let mut extension = CustomExtension::from_oid_content(&[1, 2, 3, 4], vec![5, 0]);
                extension.set_criticality(true);
                it.custom_extensions.push(extension);
            },
        ),
        below("outside the name constraints of its CA", No, |it| {
            let loopback = CidrSubnet::from_v4_prefix([127, 0, 0, 0], 8);
            it.name_constraints = Some(NameConstraints {
                permitted_subtrees: Vec::new(),
                excluded_subtrees: vec![GeneralSubtree::IpAddress(loopback)],
            });
        }),
    ]
}

fn chains() -> Vec<Case> {
    let root = Holder::new("root", None, ca);
    let [direct, one_level] = [0, 1]
        .map(|len| root.renewed(|it| it.is_ca = IsCa::Ca(BasicConstraints::Constrained(len))));
    let middle = Holder::new("middle", Some(&root), ca);
    let own = admin(&middle);
    let unfit = Holder::new("unfit", Some(&root), |it| {
        ca(it);
        it.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    });
    let device = Holder::new("device", Some(&root), leaf);
    vec![
        case("an intermediate CA", &[&root], &[&own, &middle], Yes),
        case("a missing intermediate CA", &[&root], &[&own], No),
        case("an intermediate CA as the entry", &[&middle], &[&own], Yes),
        case(
            "a chain beyond the entry",
            &[&middle],
            &[&own, &middle, &root],
            Yes,
        ),
        case(
            "signed by the issuer of the entry",
            &[&middle],
            &[&device, &root],
            No,
        ),
        case(
            "within the path length",
            &[&one_level],
            &[&own, &middle],
            Yes,
        ),
        case("beyond the path length", &[&direct], &[&own, &middle], No),
        case(
            "an intermediate without keyCertSign",
            &[&root],
            &[&admin(&unfit), &unfit],
            No,
        ),
        case(
            "an intermediate with CA:FALSE",
            &[&root],
            &[&admin(&device), &device],
            No,
        ),
    ]
}

fn usages() -> Vec<Case> {
    use ExtendedKeyUsagePurpose::{ClientAuth, CodeSigning, ServerAuth};
    let root = Holder::new("root", None, ca);
    let mut cases = Vec::new();
    for (usage, trusted) in [
        (ClientAuth, AsClient),
        (ServerAuth, AsServer),
        (CodeSigning, No),
    ] {
        let limit = |it: &mut CertificateParams| it.extended_key_usages = vec![usage.clone()];
        let [issued, entry] = [Some(&root), None].map(|issuer| Holder::new("own", issuer, limit));
        cases.extend([
            case("an extended key usage", &[&root], &[&issued], trusted),
            case(
                "an entry with an extended key usage",
                &[&entry],
                &[&entry],
                trusted,
            ),
            below("signed by a CA with an extended key usage", trusted, limit),
        ]);
    }
    let unfit = Holder::new("own", Some(&root), |it| {
        leaf(it);
        it.key_usages = vec![KeyUsagePurpose::ContentCommitment];
    });
    cases.push(case(
        "a key usage without signatures",
        &[&root],
        &[&unfit],
        No,
    ));
    cases
}

fn version_1() -> Vec<Case> {
    let root = Holder::version_1("root", None);
    let [issued, alone] = [Some(&root), None].map(|issuer| Holder::version_1(HOST, issuer));
    let (middle, device) = (Holder::new("middle", Some(&root), ca), admin(&root));
    let old = Holder::new("old", None, |params| {
        ca(params);
        expired(params);
    });
    let namesake = Holder::version_1("root", None);
    let [lower, forged, of_leaf, second, of_old] = [&middle, &namesake, &device, &issued, &old]
        .map(|issuer| Holder::version_1(HOST, Some(issuer)));
    vec![
        case(
            "signed by a self-signed version 1 entry",
            &[&root],
            &[&admin(&root)],
            Yes,
        ),
        case("version 1", &[&root], &[&issued], AsVersion1),
        case("a version 1 entry", &[&alone], &[&alone], AsVersion1),
        case(
            "version 1 below an intermediate",
            &[&root],
            &[&lower, &middle],
            AsVersion1,
        ),
        case(
            "version 1 without its intermediate",
            &[&root],
            &[&lower],
            No,
        ),
        case(
            "version 1 of another CA with that name",
            &[&root],
            &[&forged],
            No,
        ),
        case(
            "version 1, signed by a leaf",
            &[&root],
            &[&of_leaf, &device],
            No,
        ),
        case(
            "version 1, signed by version 1",
            &[&root],
            &[&second, &issued],
            No,
        ),
        case("version 1 of an expired CA", &[&old], &[&of_old], No),
        case(
            "signed by an issued version 1 entry",
            &[&issued],
            &[&admin(&issued)],
            No,
        ),
        case(
            "a version 1 intermediate",
            &[&root],
            &[&admin(&issued), &issued],
            No,
        ),
    ]
}

fn revoked() -> Vec<Case> {
    let root = Holder::new("root", None, ca);
    let middle = Holder::new("middle", Some(&root), ca);
    let (kept, stolen, lower) = (admin(&root), admin(&root), admin(&middle));
    let cases = [
        case("not revoked", &[&root], &[&kept], Yes),
        case("revoked", &[&root], &[&stolen], WithoutCrl),
        case("a revoked entry", &[&root, &stolen], &[&stolen], WithoutCrl),
        case(
            "a revoked intermediate CA",
            &[&root],
            &[&lower, &middle],
            WithoutCrl,
        ),
        case(
            "signed by a revoked entry",
            &[&root, &middle],
            &[&lower],
            WithoutCrl,
        ),
    ];
    let crl = root.crl(&[&stolen, &middle]);
    Vec::from(cases.map(|case| Case {
        crl: crl.clone(),
        ..case
    }))
}
