//! Who may vouch for clients: authorities that say so of themselves, but not everybody whose certificate stands among the trusted
//! ones. Whom etcd lets in, and whom it does not.

use std::path::PathBuf;

use rustls::version::TLS13;

use super::defaults::{Made, VOUCHES, chain, is_let_in};
use super::{Scene, flag, launch, openssl, servers};
use reeve_testing::certificates::{Authority, Files};
use reeve_testing::notice;
use reeve_testing::programs::Oracle;

/// What a certificate says that is for its holder alone.
const ORDINARY: &str = "basicConstraints=CA:FALSE\n";

/// An authority may speak for some addresses only.
const SITE: &str = "nameConstraints=critical,permitted;IP:127.0.0.0/255.0.0.0\n";
const ELSEWHERE: &str = "nameConstraints=critical,permitted;IP:10.0.0.0/255.0.0.0\n";

/// Certificates among the trusted ones, and what is said of those that they have signed: how many days they are valid, what
/// they say, and whether etcd takes their word.
const SIGNERS: [(&str, i32, &str, bool); 9] = [
    ("an authority", 3, "", true),
    ("a signer", 3, "keyUsage=critical,keyCertSign\n", true),
    ("a signer of lists", 3, "keyUsage=critical,cRLSign\n", false),
    ("one for clients", 3, "extendedKeyUsage=clientAuth\n", true),
    ("one for servers", 3, "extendedKeyUsage=serverAuth\n", false),
    ("one with a demand", 3, "1.2.3.4=critical,DER:0500\n", false),
    ("an expired one", -1, "", false),
    ("one for its site", 3, SITE, true),
    ("one for others", 3, ELSEWHERE, false),
];

const WITH_BRANCHES: &str = "basicConstraints=critical,CA:TRUE,pathlen:1\n";
const WITHOUT: &str = "basicConstraints=critical,CA:TRUE,pathlen:0\n";
const SIGNS: &str = "basicConstraints=critical,CA:TRUE\nkeyUsage=critical,keyCertSign\n";
const SIGNS_NOT: &str = "basicConstraints=critical,CA:TRUE\nkeyUsage=critical,digitalSignature\n";

/// Authorities that are shown by those who come: what the trusted one says that has signed them, what they say themselves, and
/// whether etcd takes their word.
const BRANCHES: [(&str, &str, &str, bool); 4] = [
    ("a branch", WITH_BRANCHES, VOUCHES, true),
    ("a forbidden branch", WITHOUT, VOUCHES, false),
    ("a branch that signs", VOUCHES, SIGNS, true),
    ("a branch that does not", VOUCHES, SIGNS_NOT, false),
];

/// Trusted certificates, and who comes with what.
struct Table<'a> {
    scene: &'a Scene,
    /// Has signed what is trusted, and is not trusted itself.
    unknown: Files,
    trusted: Vec<PathBuf>,
    comers: Vec<(String, Files, bool)>,
    made: u32,
}

impl Table<'_> {
    fn make(&mut self, name: &str, by: &Files, days: i32, extensions: &str) -> Files {
        self.made += 1;
        let made = Made {
            by,
            days,
            serial: 100 + self.made,
            extensions,
        };
        made.make(self.scene.path(), &name.replace([' ', ',', ':'], "-"))
    }

    /// Puts a new certificate among the trusted ones.
    fn trust(&mut self, name: &str, days: i32, extensions: &str) -> Files {
        let by = self.unknown.clone();
        let files = self.make(name, &by, days, extensions);
        self.trusted.push(files.certificate.clone());
        files
    }

    /// Somebody comes with an ordinary certificate that was signed by another.
    fn comes(&mut self, name: &str, by: &Files, is_good: bool) {
        let here = format!("{ORDINARY}subjectAltName=IP:127.0.0.1\n");
        let files = self.make(name, by, 3, &here);
        self.comers.push((name.to_owned(), files, is_good));
    }

    /// Somebody comes with an ordinary certificate, and shows that of the authority that has signed it.
    fn comes_with(&mut self, name: &str, branch: &Files, is_good: bool) {
        self.comes(name, branch, is_good);
        let (_, files, _) = self.comers.last().expect("somebody");
        let both = [&files.certificate, &branch.certificate].map(std::fs::read);
        let both = both.map(|text| text.expect("a file")).concat();
        std::fs::write(&files.certificate, both).expect("it is written");
    }

    /// All that is trusted, in one file.
    fn trusted(&self) -> PathBuf {
        let files = self.trusted.iter().map(std::fs::read);
        let texts: Vec<Vec<u8>> = files.map(|text| text.expect("a file")).collect();
        let path = self.scene.path().join("trusted.pem");
        std::fs::write(&path, texts.concat()).expect("it is written");
        path
    }
}

fn table(scene: &Scene) -> Table<'_> {
    let elsewhere = scene.path().join("elsewhere");
    std::fs::create_dir(&elsewhere).expect("a folder");
    let mut table = Table {
        scene,
        unknown: Authority::new("unknown").itself(&elsewhere),
        trusted: vec![scene.believed.clone(), scene.server.certificate.clone()],
        comers: Vec::new(),
        made: 0,
    };
    for (name, days, more, is_good) in SIGNERS {
        let signer = table.trust(name, days, &format!("{VOUCHES}{more}"));
        table.comes(&format!("by {name}"), &signer, is_good);
    }
    for (name, above, below, is_good) in BRANCHES {
        let authority = table.trust(&format!("over {name}"), 3, above);
        table.comes(&format!("by one over {name}"), &authority, true);
        let branch = table.make(name, &authority, 3, below);
        table.comes_with(&format!("by {name}"), &branch, is_good);
    }
    let old = table.trust("one of version 1", 3, "");
    table.comes("by one of version 1", &old, true);
    // Servers that are trusted themselves: one says that it is no authority, the other says nothing.
    let server = table.trust("a server", 3, ORDINARY);
    table.comes("by a server", &server, false);
    table.comes("by this server", &scene.server, false);
    table.comers.push(("a server".to_owned(), server, true));
    let expired = table.trust("an expired server", -1, ORDINARY);
    table
        .comers
        .push(("an expired server".to_owned(), expired, false));
    let of_another_use = format!("{ORDINARY}extendedKeyUsage=serverAuth\n");
    let other = table.trust("a mere server", 3, &of_another_use);
    table
        .comers
        .push(("a mere server".to_owned(), other, false));
    table
}

#[test]
fn only_authorities_vouch_for_clients() {
    let Some(oracle) = Oracle::find("who vouches for clients") else {
        return;
    };
    if openssl::run("version").is_none() {
        return notice("skipped who vouches for clients: openssl is not there");
    }
    let scene = Scene::new();
    let table = table(&scene);
    let trusted = table.trusted();
    let believed = chain(&scene.believed).remove(0);
    let asks = "--client-cert-auth".to_owned();
    for (which, program) in servers(&oracle) {
        let arguments = [asks.clone(), flag("trusted-ca-file", &trusted)];
        let named = launch(program.clone(), &scene.server, &arguments);
        // Without a name, those of the system are trusted.
        let of_system = launch(program, &scene.server, &arguments[..1])
            .environment("SSL_CERT_FILE", &trusted.display().to_string());
        for (whose, launch) in [("named", named), ("of the system", of_system)] {
            let server = launch.start();
            for (who, files, is_good) in &table.comers {
                assert_eq!(
                    is_let_in(&server.endpoint(), &believed, files, &TLS13),
                    *is_good,
                    "{which}, authorities {whose}: {who}\n{}",
                    server.stderr.so_far().concat()
                );
            }
        }
    }
}
