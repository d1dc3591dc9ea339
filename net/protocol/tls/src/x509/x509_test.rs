//! Tests with certificates that `tests/certificates` cannot generate with `openssl`.

use super::{Certificate, Purpose, Rejection, TrustStore, policies};
use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DistinguishedName, DnType, DnValue,
    GeneralSubtree, IsCa, Issuer, KeyPair, NameConstraints, SanType,
};

/// A Unix time within rcgen's default validity period.
const NOW: i64 = 2_000_000_000;

fn ca() -> (Certificate, Issuer<'static, KeyPair>) {
    let mut parameters = CertificateParams::default();
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().unwrap();
    let certificate = Certificate::parse(parameters.self_signed(&key).unwrap().der());
    (certificate.unwrap(), Issuer::new(parameters, key))
}

fn issue(parameters: &CertificateParams, issuer: &Issuer<'_, KeyPair>) -> Certificate {
    let issued = parameters.signed_by(&KeyPair::generate().unwrap(), issuer);
    Certificate::parse(issued.unwrap().der()).unwrap()
}

#[test]
fn the_validity_period_includes_both_ends() {
    let (root, issuer) = ca();
    let mut parameters = CertificateParams::default();
    parameters.not_before = rcgen::date_time_ymd(2030, 1, 1);
    parameters.not_after = rcgen::date_time_ymd(2031, 1, 1);
    let (start, end) = (
        parameters.not_before.unix_timestamp(),
        parameters.not_after.unix_timestamp(),
    );
    let (store, leaf) = (TrustStore(vec![root]), issue(&parameters, &issuer));
    let verify = |now| store.verify(&leaf, &[], Purpose::Client, now);
    assert_eq!((verify(start), verify(end)), (Ok(()), Ok(())));
    assert_eq!(verify(end + 1), Err(Rejection::Expired(end)));
    let early = verify(start - 1).unwrap_err().to_string();
    assert!(
        early.ends_with("it is valid from 2030-01-01T00:00:00Z"),
        "{early}"
    );
}

#[test]
fn signature_checks_are_limited_and_the_issuer_is_found_by_key_id() {
    let mut same_name_cas: Vec<Certificate> = (0..40).map(|_| ca().0).collect();
    let (root, issuer) = ca();
    let mut parameters = CertificateParams::default();
    parameters.use_authority_key_identifier_extension = true;
    let leaf = issue(&parameters, &issuer);
    assert_eq!(
        TrustStore(Vec::new()).verify(&leaf, &same_name_cas, Purpose::Client, NOW),
        Err(Rejection::SignatureLimit)
    );
    same_name_cas.push(root);
    assert_eq!(
        TrustStore(same_name_cas).verify(&leaf, &[], Purpose::Client, NOW),
        Ok(())
    );
}

#[test]
fn the_last_common_name_is_used_whatever_its_string_type() {
    let issuer = ca().1;
    let bmp = DnValue::BmpString("änn".try_into().unwrap());
    for (last, expected) in [("ann".into(), "ann"), (bmp, "änn"), ("".into(), "")] {
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name = DistinguishedName::new();
        parameters
            .distinguished_name
            .push(DnType::CommonName, "root");
        // rcgen keeps one value per attribute type, so the second common name is added by its OID.
        parameters
            .distinguished_name
            .push(DnType::CustomDnType(vec![2, 5, 4, 3]), last);
        assert_eq!(issue(&parameters, &issuer).common_name(), expected);
    }
}

/// A CA with every kind of name, and with name constraints.
fn elaborate_parameters() -> CertificateParams {
    let mut parameters = CertificateParams::new(["*.etcd".to_owned(), "::1".to_owned()]).unwrap();
    parameters
        .subject_alt_names
        .push(SanType::URI("spiffe://a@b:1/%41".try_into().unwrap()));
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
    parameters.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::IpAddress("10.0.0.0/8".parse().unwrap())],
        excluded_subtrees: vec![GeneralSubtree::Rfc822Name("a@b".to_owned())],
    });
    parameters
}

#[test]
fn corrupt_certificates_are_rejected_without_a_panic() {
    let (root, issuer) = ca();
    let (store, leaf) = (
        TrustStore(vec![root]),
        issue(&elaborate_parameters(), &issuer),
    );
    let verify = |der: &[u8]| store.verify(&Certificate::parse(der)?, &[], Purpose::Client, NOW);
    assert_eq!(verify(&leaf.der), Ok(()));
    for position in 0..leaf.der.len() {
        assert!(
            verify(&leaf.der[..position]).is_err(),
            "truncated at byte {position}"
        );
        for mask in [0x01, 0x20, 0x80, leaf.der[position].max(2)] {
            let mut der = leaf.der.to_vec();
            der[position] ^= mask;
            assert!(verify(&der).is_err(), "byte {position} ^ {mask:#x}");
        }
    }
}

/// The input is an intermediate CA and a leaf. Only a certificate that was really issued may be accepted.
#[test]
fn fuzz_chains() {
    const SEPARATOR: &[u8] = b"--leaf--";
    let (root, root_issuer) = ca();
    let mut parameters = elaborate_parameters();
    parameters
        .distinguished_name
        .push(DnType::CommonName, "intermediate");
    let constraints = parameters.name_constraints.as_mut().unwrap();
    constraints
        .permitted_subtrees
        .push(GeneralSubtree::DnsName("etcd".to_owned()));
    // The certificate policies extension, with anyPolicy.
    let policies = b"\x30\x08\x30\x06\x06\x04\x55\x1d\x20\x00".to_vec();
    parameters
        .custom_extensions
        .push(CustomExtension::from_oid_content(&[2, 5, 29, 32], policies));
    let key = KeyPair::generate().unwrap();
    let intermediate = parameters
        .signed_by(&key, &root_issuer)
        .unwrap()
        .der()
        .to_vec();
    let issuer = Issuer::new(parameters, key);
    let names = CertificateParams::new(["a.etcd".to_owned(), "10.0.0.1".to_owned()]).unwrap();
    let leaves = [names, elaborate_parameters()].map(|leaf| issue(&leaf, &issuer).der.to_vec());
    let seeds = leaves
        .each_ref()
        .map(|leaf| [&intermediate, SEPARATOR, leaf].concat());
    let store = TrustStore(vec![root]);
    let run = |input: &[u8]| {
        let at = input
            .windows(SEPARATOR.len())
            .position(|part| part == SEPARATOR)?;
        let ca = Certificate::parse(&input[..at]).ok()?;
        let leaf = Certificate::parse(&input[at + SEPARATOR.len()..]).ok()?;
        // A mutation breaks the signatures, behind which `verify` makes these checks.
        let _ = (
            leaf.verify_hostname("a.etcd"),
            policies::check(&[&leaf, &ca, &ca, &store.0[0]]),
        );
        if let Some(constraints) = &ca.extensions.name_constraints {
            let _ = constraints.check(&leaf.extensions.alt_names);
        }
        let outcome = store.verify(&leaf, &[ca], Purpose::Client, NOW);
        let is_issued = *leaf.der == intermediate || *leaf.der == leaves[0];
        assert!(outcome.is_err() || is_issued);
        Some(outcome.map_err(|rejection| rejection.to_string().len() as u64))
    };
    assert_eq!(run(&seeds[0]), Some(Ok(())));
    reeve_fuzz::run("chains", &seeds, |input| {
        run(input).map_or(0, |outcome| outcome.err().unwrap_or(1))
    });
}
