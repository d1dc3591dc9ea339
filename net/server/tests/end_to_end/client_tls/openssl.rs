//! Generates keys and certificates with openssl.

use std::path::Path;
use std::process::Command;

use reeve_testing::certificates::Files;

/// Each key format and the command that generates it. `OUT` is the output file.
const KEYS: [(&str, &str); 6] = [
    (
        "RSA, PKCS#8",
        "genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:2048 -out OUT",
    ),
    ("RSA, PKCS#1", "genrsa -traditional -out OUT 2048"),
    (
        "P-256, SEC1 after its parameters",
        "ecparam -name prime256v1 -genkey -out OUT",
    ),
    (
        "P-384, SEC1",
        "ecparam -name secp384r1 -genkey -noout -out OUT",
    ),
    (
        "P-256, PKCS#8",
        "genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out OUT",
    ),
    ("Ed25519", "genpkey -algorithm ED25519 -out OUT"),
];

/// Writes a self-signed certificate for each key format. Returns `None` if openssl is missing.
pub fn write_all(folder: &Path) -> Option<Vec<(&'static str, Files)>> {
    run("version")?;
    let write = |(number, (form, command)): (usize, &(&'static str, &str))| {
        let files = Files {
            certificate: folder.join(format!("openssl-{number}.pem")),
            key: folder.join(format!("openssl-{number}.key")),
        };
        let key = files.key.display().to_string();
        run(&command.replace("OUT", &key)).unwrap_or_else(|| panic!("{form}: no key"));
        let certificate = files.certificate.display();
        let request = format!(
            "req -new -x509 -key {key} -out {certificate} -days 3 -subj /CN=server -addext subjectAltName=IP:127.0.0.1"
        );
        run(&request).unwrap_or_else(|| panic!("{form}: no certificate"));
        (*form, files)
    };
    Some(KEYS.iter().enumerate().map(write).collect())
}

/// Runs openssl with these arguments. Returns `None` if it is missing or fails.
pub fn run(arguments: &str) -> Option<()> {
    let output = Command::new("openssl")
        .args(arguments.split(' '))
        .output()
        .ok()?;
    output.status.success().then_some(())
}
