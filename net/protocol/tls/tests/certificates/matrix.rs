//! The certificate chains under test, each with its expected result.

use crate::pki::{Cert, Identity, Location, Pki, intermediate, leaf, read, root};
use crate::programs::Vendor;
use Verdict::{Accept, Insecure, Reject};
use std::path::PathBuf;

/// Whether a chain should be accepted. The text is the cause that Reeve's error message must contain.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Verdict {
    Accept,
    Reject(&'static str),
    /// etcd accepts the chain, but Reeve rejects it as insecure.
    Insecure(&'static str),
}

impl Verdict {
    pub(crate) fn is_accepted_by(self, vendor: Vendor) -> bool {
        matches!((self, vendor), (Accept, _) | (Insecure(_), Vendor::Etcd))
    }

    pub(crate) fn cause(self) -> Option<&'static str> {
        match self {
            Accept => None,
            Reject(cause) | Insecure(cause) => Some(cause),
        }
    }
}

pub(crate) struct Case {
    pub(crate) name: String,
    pub(crate) identity: Identity,
    pub(crate) as_client: Verdict,
    pub(crate) as_server: Verdict,
}

pub(crate) struct Matrix {
    pub(crate) pki: Pki,
    pub(crate) cases: Vec<Case>,
    /// A valid identity for the program under test.
    pub(crate) own: Identity,
    /// A valid identity without a common name. etcd's proxy requires that for its connections to the cluster.
    pub(crate) anonymous: Identity,
    pub(crate) der_crl: PathBuf,
    pub(crate) pem_crls: PathBuf,
}

const UNKNOWN: Verdict = Reject("signed by unknown authority");
const NOT_A_CA: Verdict = Reject("parent certificate cannot sign");
const EXPIRED: Verdict = Reject("has expired");
const CRITICAL: Verdict = Reject("unhandled critical extension");
const MALFORMED: Verdict = Reject("malformed certificate");
const NO_SAN: Verdict = Reject("doesn't contain any IP SANs");
const USAGE: Verdict = Reject("incompatible key usage");
const NOT_PERMITTED: Verdict = Reject("is not permitted by any constraint");
const EXCLUDED: Verdict = Reject("is excluded by a constraint");
const POLICIES: Verdict = Reject("invalid certificate policies");

impl Matrix {
    pub(crate) fn generate() -> Self {
        let mut pki = Pki::new();
        let own = pki.issue(&[root(), leaf()]);
        let anonymous = pki.issue(&[root(), leaf().options("-subj /O=proxy")]);
        let mut table = Table {
            pki,
            cases: Vec::new(),
        };
        table.keys();
        table.signatures();
        table.versions();
        table.extensions();
        table.encodings();
        table.issuers();
        table.chains();
        table.alternative_issuers_and_revocation();
        table.name_constraints();
        table.constrained_roots();
        table.policies();
        table.deferred_policies();
        let Table { pki, cases } = table;
        let (der_crl, pem_crls) = pki.write_crls(&own);
        Matrix {
            pki,
            cases,
            own,
            anonymous,
            der_crl,
            pem_crls,
        }
    }
}

struct Table {
    pki: Pki,
    cases: Vec<Case>,
}

impl Table {
    fn by_role(&mut self, name: &str, chain: &[Cert], as_client: Verdict, as_server: Verdict) {
        self.cases.push(Case {
            name: name.to_owned(),
            identity: self.pki.issue(chain),
            as_client,
            as_server,
        });
    }

    fn add(&mut self, name: &str, chain: &[Cert], verdict: Verdict) {
        self.by_role(name, chain, verdict, verdict);
    }

    fn last(&mut self) -> &mut Identity {
        &mut self.cases.last_mut().unwrap().identity
    }

    fn keys(&mut self) {
        for key in [
            "P-256", "P-384", "P-521", "Ed25519", "RSA-2048", "RSA-2560", "RSA-6144", "RSA-e3",
        ] {
            self.add(
                &format!("{key} keys"),
                &[root().key(key), leaf().key(key)],
                Accept,
            );
        }
        for (key, verdict) in [
            ("RSA-1024", Insecure("RSA key of 1024 bits")),
            ("P-224", Insecure("P-224 key is not accepted")),
            ("secp256k1", Reject("unsupported elliptic curve")),
            ("Ed448", Reject("Ed448 key is not accepted")),
            ("RSA-PSS", Reject("RSASSA-PSS key is not accepted")),
        ] {
            self.add(
                &format!("{key} CA"),
                &[root(), intermediate().key(key), leaf()],
                verdict,
            );
        }
        self.add(
            "another private key",
            &[root(), leaf()],
            Reject("handshake signature"),
        );
        self.last().key = self.pki.path("P-256.0.key");
    }

    fn signatures(&mut self) {
        const UNSUPPORTED: Verdict = Reject("unsupported algorithm");
        for (key, options, verdict) in [
            ("P-256", "-sha384", Accept),
            ("P-256", "-sha512", Accept),
            ("P-384", "-sha512", Accept),
            ("P-521", "-sha512", Accept),
            ("P-256", "-sha1", Reject("insecure algorithm ECDSA-SHA1")),
            ("P-256", "-sha224", UNSUPPORTED),
            ("RSA-2048", "-sha384", Accept),
            ("RSA-2048", "-sha512", Accept),
            ("RSA-2048", "-sha1", Reject("insecure algorithm SHA1-RSA")),
            ("RSA-2048", "-md5", Reject("insecure algorithm MD5-RSA")),
            (
                "RSA-2048",
                "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest",
                Accept,
            ),
            (
                "RSA-2048",
                "-sha512 -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest",
                Accept,
            ),
            (
                "RSA-2048",
                "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:max",
                UNSUPPORTED,
            ),
            ("P-256", "-badsig", Reject("signature verification failure")),
        ] {
            self.add(
                &format!("{key} {options}"),
                &[root().key(key), leaf().options(options)],
                verdict,
            );
        }
        self.add(
            "SHA-1 on the root itself",
            &[root().options("-sha1"), leaf()],
            Accept,
        );
    }

    fn versions(&mut self) {
        self.by_role("v1 leaf", &[root(), leaf().v1()], Accept, NO_SAN);
        self.by_role(
            "v1 leaf below an intermediate",
            &[root(), intermediate(), leaf().v1()],
            Accept,
            NO_SAN,
        );
        self.add("v1 root", &[root().v1(), leaf()], Accept);
        self.add(
            "v1 intermediate",
            &[root(), intermediate().v1(), leaf()],
            NOT_A_CA,
        );
    }

    fn extensions(&mut self) {
        for (extension, as_client, as_server) in [
            ("basicConstraints=critical,CA:TRUE", Accept, Accept),
            ("keyUsage=critical,keyEncipherment", Accept, Accept),
            (
                "extendedKeyUsage=critical,serverAuth,clientAuth",
                Accept,
                Accept,
            ),
            ("extendedKeyUsage=serverAuth", USAGE, Accept),
            ("extendedKeyUsage=clientAuth", Accept, USAGE),
            ("extendedKeyUsage=anyExtendedKeyUsage", Accept, Accept),
            ("extendedKeyUsage=1.2.3.4", USAGE, USAGE),
            ("certificatePolicies=critical,1.2.3.4", Accept, Accept),
            (
                "crlDistributionPoints=critical,URI:http://ca.example/crl",
                Accept,
                Accept,
            ),
            ("1.2.3.4=DER:0500", Accept, Accept),
            ("1.2.3.4=critical,DER:0500", CRITICAL, CRITICAL),
            ("issuerAltName=critical,DNS:ca.example", CRITICAL, CRITICAL),
            ("subjectKeyIdentifier=critical,hash", MALFORMED, MALFORMED),
            (
                "authorityInfoAccess=critical,OCSP;URI:http://ca.example",
                MALFORMED,
                MALFORMED,
            ),
            (
                "subjectAltName=critical,otherName:1.2.3.4;UTF8:a",
                CRITICAL,
                CRITICAL,
            ),
            (
                "subjectAltName=critical,URI:spiffe://example/ns/a,email:a@example",
                Accept,
                NO_SAN,
            ),
        ] {
            self.by_role(
                extension,
                &[root(), leaf().with(extension)],
                as_client,
                as_server,
            );
        }
        self.add("expired leaf", &[root(), leaf().expired()], EXPIRED);
    }

    fn encodings(&mut self) {
        for (extension, verdict) in [
            ("extendedKeyUsage=DER:3000", Accept),
            ("issuerAltName=DER:0500", Accept),
            ("keyUsage=DER:0500", MALFORMED),
            ("certificatePolicies=1.2.3,1.2.3", MALFORMED),
            ("subjectAltName=DER:300b87047f00000187037f0000", MALFORMED),
            ("subjectAltName=DER:300a87047f0000018202c3a4", MALFORMED),
            (
                "subjectAltName=IP:127.0.0.1,URI:https://a..example",
                MALFORMED,
            ),
            (
                "subjectAltName=IP:127.0.0.1,URI:https://example:port",
                MALFORMED,
            ),
            (
                "subjectAltName=IP:127.0.0.1,URI:urn:100%,URI:https://a/b?c=%",
                Accept,
            ),
            (
                "subjectAltName=IP:127.0.0.1,URI:https://[fe80::b%25lo]:1,URI:https://a%25b",
                Accept,
            ),
            ("subjectAltName=IP:127.0.0.1,URI:https://a/100%", MALFORMED),
            ("subjectAltName=IP:127.0.0.1,URI:https://a%41", MALFORMED),
            (
                "subjectAltName=IP:127.0.0.1,URI:urn:a:b c,DNS:a_b..c",
                Accept,
            ),
            (
                "subjectAltName=DER:3012871000000000000000000000ffff7f000001",
                Accept,
            ),
        ] {
            self.add(extension, &[root(), leaf().with(extension)], verdict);
        }
        self.add(
            "negative serial",
            &[root(), leaf().options("-set_serial -5")],
            Reject("negative serial"),
        );
        self.add(
            "zero serial",
            &[root(), leaf().options("-set_serial 0")],
            Accept,
        );
        self.add(
            "empty subject",
            &[root(), leaf().options("-subj /")],
            Accept,
        );
        self.add("malformed spare certificate", &[root(), leaf()], MALFORMED);
        let file = &self.last().certificate;
        let spare = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        std::fs::write(file, read(file) + spare).unwrap();
    }

    /// Adds cases for CA certificates with various extensions and defects, each once as a root and once as an intermediate.
    fn issuers(&mut self) {
        let ca = intermediate;
        for (name, ca, as_client, as_server) in [
            (
                "CA:FALSE",
                ca().with("basicConstraints=CA:FALSE"),
                NOT_A_CA,
                NOT_A_CA,
            ),
            ("no basic constraints", leaf(), NOT_A_CA, NOT_A_CA),
            (
                "keyCertSign",
                ca().with("keyUsage=critical,keyCertSign"),
                Accept,
                Accept,
            ),
            (
                "no keyCertSign",
                ca().with("keyUsage=cRLSign"),
                NOT_A_CA,
                NOT_A_CA,
            ),
            (
                "serverAuth only",
                ca().with("extendedKeyUsage=serverAuth"),
                USAGE,
                Accept,
            ),
            (
                "critical extension",
                ca().with("1.2.3.4=critical,DER:0500"),
                CRITICAL,
                CRITICAL,
            ),
            ("expired", ca().expired(), EXPIRED, EXPIRED),
        ] {
            let trusted = ca.clone().located(Location::Trusted);
            self.by_role(
                &format!("root: {name}"),
                &[trusted, leaf()],
                as_client,
                as_server,
            );
            self.by_role(
                &format!("intermediate: {name}"),
                &[root(), ca, leaf()],
                as_client,
                as_server,
            );
        }
    }

    fn chains(&mut self) {
        let (ca, hidden) = (intermediate, || intermediate().located(Location::Omitted));
        let (trusted, ca_leaf) = (
            || leaf().located(Location::Trusted),
            || leaf().with("basicConstraints=CA:TRUE"),
        );
        let limited =
            |length: u8| root().with(&format!("basicConstraints=CA:TRUE,pathlen:{length}"));
        let too_long = Reject("too many intermediates");
        self.add("untrusted root", &[hidden(), leaf()], UNKNOWN);
        self.add("untrusted root, presented", &[ca(), leaf()], UNKNOWN);
        self.add("untrusted self-signed leaf", &[leaf()], UNKNOWN);
        self.add("trusted self-signed leaf", &[trusted()], Accept);
        self.add(
            "trusted self-signed CA as leaf",
            &[ca_leaf().located(Location::Trusted)],
            Accept,
        );
        self.add(
            "trusted leaf of an unknown CA",
            &[hidden(), trusted()],
            Accept,
        );
        self.add("trusted but expired leaf", &[trusted().expired()], EXPIRED);
        self.add("trusted intermediate", &[hidden(), root(), leaf()], Accept);
        self.add("missing intermediate", &[root(), hidden(), leaf()], UNKNOWN);
        self.add(
            "CA:TRUE leaf below an intermediate",
            &[root(), ca(), ca_leaf()],
            Accept,
        );
        let long: Vec<Cert> = [vec![root()], vec![ca(); 8], vec![leaf()]].concat();
        self.add("eight intermediates", &long, Accept);
        self.add("pathlen 0", &[limited(0), ca_leaf()], Accept);
        self.add("pathlen 0 exceeded", &[limited(0), ca(), leaf()], too_long);
        self.add("pathlen 1", &[limited(1), ca(), leaf()], Accept);
        self.add(
            "pathlen 1 exceeded",
            &[limited(1), ca(), ca(), leaf()],
            too_long,
        );
    }

    fn alternative_issuers_and_revocation(&mut self) {
        let (ca, hidden) = (intermediate, || intermediate().located(Location::Omitted));
        self.add(
            "renewed root",
            &[
                root().expired(),
                root().with_subject_and_key_of(0).issued_by(1),
                leaf(),
            ],
            Accept,
        );
        self.add(
            "rekeyed root",
            &[root(), root().with_subject_of(0).issued_by(1), leaf()],
            Accept,
        );
        self.add(
            "impostor root",
            &[root(), ca().with_subject_of(0).issued_by(1), leaf()],
            UNKNOWN,
        );
        self.add(
            "cross-signed",
            &[
                hidden(),
                ca(),
                root().issued_by(2),
                ca().with_subject_and_key_of(1),
                leaf(),
            ],
            Accept,
        );
        self.add(
            "cycle",
            &[hidden(), ca(), ca().with_subject_and_key_of(0), leaf()],
            UNKNOWN,
        );
        // Only servers are given a CRL, so a revoked server certificate is accepted.
        self.by_role(
            "revoked leaf",
            &[root(), leaf().revoked()],
            Reject("revoked"),
            Accept,
        );
        self.by_role(
            "revoked intermediate",
            &[root(), ca().revoked(), leaf()],
            Reject("revoked"),
            Accept,
        );
        self.add(
            "revoked root that is not presented",
            &[root().revoked(), leaf()],
            Accept,
        );
    }

    fn name_constraints(&mut self) {
        const UNMATCHABLE: Verdict = Reject("cannot be matched");
        for (constraint, names, verdict) in [
            (
                "permitted;IP:127.0.0.0/255.0.0.0",
                "DNS:any.example",
                Accept,
            ),
            ("permitted;IP:127.0.0.0/255.0.0.0", "IP:::1", NOT_PERMITTED),
            (
                "permitted;IP:127.0.0.2/255.255.255.254",
                "DNS:a",
                NOT_PERMITTED,
            ),
            ("excluded;IP:10.0.0.0/255.0.0.0", "IP:10.1.2.3", EXCLUDED),
            ("permitted;IP:127.0.0.0/255.0.255.0", "DNS:a", MALFORMED),
            (
                "permitted;DNS:etcd.svc",
                "DNS:etcd.svc,DNS:*.ETCD.svc",
                Accept,
            ),
            ("permitted;DNS:etcd.svc", "DNS:my-etcd.svc", NOT_PERMITTED),
            ("permitted;DNS:.etcd.svc", "DNS:a.etcd.svc", Accept),
            ("permitted;DNS:.etcd.svc", "DNS:etcd.svc", NOT_PERMITTED),
            ("permitted;DNS:a.svc", "DNS:*.svc", NOT_PERMITTED),
            ("excluded;DNS:a.svc", "DNS:*.svc", EXCLUDED),
            ("excluded;DNS:a.svc", "DNS:b.svc", Accept),
            ("excluded;DNS:a.svc", "DNS:a.svc.", UNMATCHABLE),
            (
                "permitted;DNS:svc,excluded;DNS:a.svc",
                "DNS:x.A.svc",
                EXCLUDED,
            ),
            (
                "permitted;URI:example",
                "URI:spiffe://example:1/ns/a",
                Accept,
            ),
            (
                "permitted;URI:example",
                "URI:spiffe://example@other/a",
                NOT_PERMITTED,
            ),
            ("permitted;DNS:svc", "URI:urn:a", UNMATCHABLE),
            ("permitted;email:example", "email:a@example", Accept),
            (
                "permitted;email:a@example",
                "email:b@example",
                NOT_PERMITTED,
            ),
            ("permitted;RID:1.2.3", "DNS:a", CRITICAL),
            // A valid list of permitted names, then a malformed list of excluded ones.
            ("DER:300ba0053003820161a1020500", "DNS:a", MALFORMED),
        ] {
            let ca = intermediate().with(&format!("nameConstraints=critical,{constraint}"));
            self.add(
                &format!("{constraint} with {names}"),
                &[root(), ca, leaf().names(names)],
                verdict,
            );
        }
    }

    fn constrained_roots(&mut self) {
        let constrained = || root().with("nameConstraints=permitted;DNS:svc,permitted;RID:1.2.3");
        let (inside, outside) = (
            || leaf().names("DNS:a.svc"),
            || leaf().names("DNS:a.example"),
        );
        self.add(
            "constrained root",
            &[constrained(), intermediate(), inside()],
            Accept,
        );
        self.add(
            "leaf outside the root",
            &[constrained(), intermediate(), outside()],
            NOT_PERMITTED,
        );
        let named = intermediate().names("DNS:a.example");
        self.add(
            "intermediate outside the root",
            &[constrained(), named, inside()],
            NOT_PERMITTED,
        );
        self.by_role(
            "v1 leaf of a constrained root",
            &[constrained(), leaf().v1()],
            Accept,
            NO_SAN,
        );
    }

    fn policies(&mut self) {
        const REQUIRED: &str = "policyConstraints=critical,requireExplicitPolicy:0";
        const MAPPED: &str = "policyMappings=critical,1.2.3:1.2.4";
        let policy = |cert: Cert, oid: &str| cert.with(&format!("certificatePolicies={oid}"));
        let (ca, end) = (|oid| policy(intermediate(), oid), |oid| policy(leaf(), oid));
        let strict = |oid| ca(oid).with(REQUIRED);
        let any = "2.5.29.32.0";
        self.add(
            "optional policy differs",
            &[root(), ca("1.2.3"), end("1.2.4")],
            Accept,
        );
        self.add(
            "required policy",
            &[root(), strict("1.2.3"), end("1.2.3")],
            Accept,
        );
        self.add(
            "required policy differs",
            &[root(), strict("1.2.3"), end("1.2.4")],
            POLICIES,
        );
        self.add(
            "required policy is missing",
            &[root(), strict("1.2.3"), leaf()],
            POLICIES,
        );
        self.add(
            "policy required by the root",
            &[root().with(REQUIRED), leaf()],
            Accept,
        );
        self.add(
            "any policy in the CA",
            &[root(), strict(any), end("1.2.4")],
            Accept,
        );
        self.add(
            "any policy in the leaf",
            &[root(), strict("1.2.3"), end(any)],
            Accept,
        );
        let inhibiting = strict("1.2.3").with("inhibitAnyPolicy=critical,0");
        self.add(
            "any policy is inhibited",
            &[root(), inhibiting, end(any)],
            POLICIES,
        );
        self.add(
            "mapped policy",
            &[root(), strict("1.2.3").with(MAPPED), end("1.2.4")],
            Accept,
        );
        self.add(
            "policy is mapped away",
            &[root(), strict("1.2.3").with(MAPPED), end("1.2.3")],
            POLICIES,
        );
        let inhibiting = ca("1.2.3").with(&format!("{REQUIRED},inhibitPolicyMapping:0"));
        let mapping = ca("1.2.3").with(MAPPED);
        self.add(
            "mapping is inhibited",
            &[root(), inhibiting, mapping, end("1.2.4")],
            POLICIES,
        );
    }

    fn deferred_policies(&mut self) {
        let later = || intermediate().with("policyConstraints=requireExplicitPolicy:2");
        self.add(
            "policy not required yet",
            &[root(), later(), leaf()],
            Accept,
        );
        self.add(
            "policy required further down",
            &[root(), later(), intermediate(), leaf()],
            POLICIES,
        );
    }
}
