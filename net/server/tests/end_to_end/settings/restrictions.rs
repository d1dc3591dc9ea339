//! An ignored setting stops the start if ignoring it does harm, and only then.

use std::process::Command;
use std::time::Duration;

use reeve_testing::programs::{only_for_reeve, under_test};
use reeve_testing::server::Launch;
use reeve_testing::{command, ports, scheduler};

use super::sources::load;

/// Loads a configuration file, unless it is empty, together with space-separated flags and variables. Returns the error.
fn refusal(file: &str, settings: &str) -> Option<String> {
    let words = settings.split_whitespace().map(str::to_owned);
    let (mut flags, variables): (Vec<_>, Vec<_>) = words.partition(|word| word.starts_with('-'));
    let path = tempfile::NamedTempFile::new().expect("failed to create a temp file");
    std::fs::write(&path, file).expect("failed to write the file");
    flags.extend((!file.is_empty()).then(|| format!("--config-file={}", path.path().display())));
    load(&flags, &variables).err()
}

/// Like [`refusal`], for a member with TLS on both ports and a second, plaintext client URL.
fn refusal_with_tls(file: &str, settings: &str) -> Option<String> {
    let urls = [
        (
            "listen-client-urls",
            "https://127.0.0.1:1,http://127.0.0.1:2",
        ),
        ("advertise-client-urls", "https://127.0.0.1:1"),
        ("listen-peer-urls", "https://127.0.0.1:3"),
    ];
    if file.is_empty() {
        refusal(
            "",
            &(urls
                .map(|(flag, urls)| format!("--{flag}={urls} "))
                .concat()
                + settings),
        )
    } else {
        refusal(
            &(urls.map(|(key, urls)| format!("{key}: {urls}\n")).concat() + file),
            settings,
        )
    }
}

#[test]
fn an_ignored_restriction_is_refused() {
    #[rustfmt::skip]
    let cases = [
        ("name: a", "ETCD_CLIENT_CERT_AUTH=true", "client-cert-auth"),
        ("name: a", "--peer-trusted-ca-file=ca", "peer-trusted-ca-file"),
        ("name: a", "--console=off", "console"),
        ("name: a", "ETCD_PEER_SECRET_FILE=secret", "peer-secret-file"),
        ("name: a", "--host-whitelist=a", "host-whitelist"),
        ("cors: '*'", "--cors=http://a:1", "cors"),
        ("browser-hosts: '*'", "--browser-hosts=a", "browser-hosts"),
        ("name: a", "ETCD_TLS_MIN_VERSION=TLS1.3", "tls-min-version"),
        ("host-whitelist: a", "ETCD_HOST_WHITELIST=b", "host-whitelist"),
        ("name: a", "ETCD_CLIENT_CERT_AUTH=yes", "client-cert-auth"),
        ("name: a", "ETCD_CLIENT_CERT_AUTH=true#comment", "client-cert-auth"),
        ("name: a", "--enable-grpc-gateway=false", "enable-grpc-gateway"),
        ("name: a", "ETCD_TLS_MIN_VERSION=TLS1.3#comment", "tls-min-version"),
        ("name: a", "ETCD_CLIENT_CERT_AUTH=\"true\"#comment", "client-cert-auth"),
        ("client-transport-security: {client-cert-auth: true}", "--trusted-ca-file=ca", "trusted-ca-file"),
        ("client-transport-security: {trusted-ca-file: ca}", "--client-crl-file=crl", "client-crl-file"),
        ("peer-transport-security: {trusted-ca-file: ca, allowed-cn: [a, b]}", "--peer-cert-allowed-cn=a", "peer-cert-allowed-cn"),
        ("client_cert_auth: yes", "", "client-cert-auth"),
        ("client-transport-security: {client-cert-auht: true}", "", "client-cert-auth"),
        ("client-transport-security: {crl-file: crl}", "", "client-crl-file"),
        ("client-transport-security: {ca-file: ca}", "", "trusted-ca-file"),
        ("peer-transport-securty: {allowed-cn: [a]}", "", "peer-cert-allowed-cn"),
        ("ClientTLSInfo: {TrustedCAFile: ca}", "", "trusted-ca-file"),
        ("client-cert-auth: true\nclient-transport-security: {client-cert-auth: false}", "", "client-cert-auth"),
        ("peer-transport-security: {trusted-ca-file: ca}\npeer-transport-security: {cert-file: c}", "", "peer-trusted-ca-file"),
        ("Client-Cert-Auth: true\nclient-cert-auth: false", "", "client-cert-auth"),
        ("cors: '*'\n---\nname: b\n---\ncors: http://a:1", "", "cors"),
        ("", "ETCD_PEER_CERT_AUTH=true", "peer-client-cert-auth"),
        ("", "ETCD_TRUSTED_CA_FLE=ca", "trusted-ca-file"),
        ("", "ETCD_CFG_CLIENT_CERT_AUTH=true", "client-cert-auth"),
        ("", "ETCD_PEER_CA_FILE=ca", "peer-trusted-ca-file"),
        ("", "ETCD_PEER_ALLOWED_CN=a", "peer-cert-allowed-cn"),
    ];
    for (file, settings, flag) in cases {
        let error = refusal_with_tls(file, settings).unwrap_or_default();
        let remedy = format!("Set {flag} in");
        assert!(error.contains(&remedy), "{file} {settings}: {error}");
    }
}

#[test]
fn an_ignored_setting_that_changes_no_restriction_is_accepted() {
    #[rustfmt::skip]
    let cases = [
        ("client-transport-security: {client-cert-auth: true}", "ETCD_CLIENT_CERT_AUTH=false ETCD_TRUSTED_CA_FILE="),
        ("client-transport-security: {trusted-ca-file: ca}", "ETCD_TRUSTED_CA_FILE=\"ca\" ETCD_CFG_TRUSTED_CA_FILE=ca"),
        ("peer-transport-security: {trusted-ca-file: ca, allowed-cn: [a, b]}", "--peer-cert-allowed-cn=c,b,a"),
        ("peer-transport-security: {trusted-ca-file: ca, peer-client-cert-auth: true}", ""),
        ("client-transport-security: {trusted-ca-file: ca, ca-file: deleted}", "--client-cert-auth"),
        ("", "ETCD_PEER_CA_FILE=ca ETCD_PEER_TRUSTED_CA_FILE=ca"),
        ("client-transport-security: {trusted-ca-file: 'c#a'}\nclient-crl-file: 'c#rl'", "ETCD_CLIENT_CRL_FILE=c#rl"),
        ("browser-hosts: a", "--browser-hosts=a,b"),
        ("tls-min-version: TLS1.3", "--cipher-suites=A --tls-min-version=TLS1.2"),
        ("host-whitelist: a\nenable-grpc-gateway: false", "--host-whitelist=a,b --console=off"),
        ("client-transport-security: {ca-file: '', unknown: 1}", "--console=write --cors=* --name=a"),
        ("", "ETCD_CA_FILE=ca ETCD_CLIENT_CERT_PATH=c ETCD_CORE=1 ETCD_TLS_SERVICE_PORT=1"),
    ];
    for (file, settings) in cases {
        assert_eq!(refusal_with_tls(file, settings), None, "{file} {settings}");
    }
}

#[test]
fn ignored_tls_settings_are_accepted_on_a_port_that_is_meant_to_be_plaintext() {
    for (port, flag) in [
        ("client", "--client-cert-auth"),
        ("peer", "--peer-trusted-ca-file=ca"),
        ("peer", "--tls-min-version=TLS1.3"),
    ] {
        for scheme in ["http", "https"] {
            let flags = format!("{flag} --listen-{port}-urls={scheme}://127.0.0.1:1");
            assert_eq!(
                refusal("name: a", &flags).is_some(),
                scheme == "https",
                "{flags}"
            );
        }
    }
}

#[test]
fn ignored_certificate_checks_are_refused_on_a_plaintext_port_that_other_hosts_reach() {
    for (port, flag) in [
        ("client", "--client-cert-auth"),
        ("peer", "--peer-trusted-ca-file=ca"),
    ] {
        let error = refusal(&format!("listen-{port}-urls: http://0.0.0.0:1"), flag);
        assert!(
            error.is_some_and(|error| error.contains("restricts access")),
            "{flag}"
        );
    }
}

#[test]
fn an_ignored_listen_url_is_refused_if_the_port_would_be_more_open() {
    #[rustfmt::skip]
    let cases = [
        // Whether the port has a CA, the used URLs, the ignored URLs, and whether the start is refused.
        (true, "http://localhost:1", "https://127.0.0.1:1", true),
        (true, "http://localhost:1", "http://127.0.0.1:2", false),
        (true, "https://0.0.0.0:1,http://0.0.0.0:2", "https://0.0.0.0:1", true),
        (true, "https://0.0.0.0:1,http://127.0.0.1:2", "https://0.0.0.0:1", true),
        (true, "https://0.0.0.0:1", "https://127.0.0.1:1", false),
        (true, "https://0.0.0.0:1", "http://localhost:1", false),
        (false, "http://localhost:1", "https://0.0.0.0:1", false),
        (false, "unix://socket", "https://127.0.0.1:1", false),
        (false, "http://0.0.0.0:1", "https://0.0.0.0:1", true),
        (false, "http://0.0.0.0:1", "http://127.0.0.1:1", true),
        (false, "http://0.0.0.0:1", "'http://192.0.2.1:1'#comment", true),
        (false, "https://0.0.0.0:1", "https://127.0.0.1:1", true),
        (false, "http://0.0.0.0:1", "http://[::]:2", false),
        (false, "http://0.0.0.0:1", "invalid", false),
        (false, "http://192.0.2.1:1", "http://192.0.2.2:1", false),
        (false, "http://192.0.2.1:1", "http://0.0.0.0:1", false),
        (false, "https://0.0.0.0:1", "http://192.0.2.1:1", false),
        (false, "https://0.0.0.0:1,http://127.0.0.1:2", "http://192.0.2.1:1", false),
        (false, "https://0.0.0.0:1,http://192.0.2.1:2", "http://127.0.0.1:1", true),
        (false, "http://192.0.2.1:1,http://192.0.2.2:1", "http://192.0.2.1:1", true),
        (true, "http://192.0.2.1:1,http://192.0.2.2:1", "http://192.0.2.1:1,https://192.0.2.2:1", true),
        (false, "http://192.0.2.1:1,http://192.0.2.2:1", "http://192.0.2.1:1,http://0.0.0.0:2", false),
        (false, "http://192.0.2.1:1,http://192.0.2.1:2", "http://192.0.2.1:1", false),
        (false, "http://192.0.2.1:1,http://127.0.0.1:1", "http://192.0.2.1:1", false),
        (false, "http://192.0.2.1:1,http://127.0.0.1:1", "http://192.0.2.2:1,http://127.0.0.1:1", false),
    ];
    for (has_ca, used, ignored, is_refused) in cases {
        // An unknown variable with a part of the used list is not a typo.
        let is_helper = used.contains(ignored);
        for (port, section) in [
            ("client", "client"),
            ("client-http", "client"),
            ("peer", "peer"),
        ] {
            let ca = if has_ca { "ca" } else { "''" };
            let file = format!(
                "advertise-client-urls: http://127.0.0.1:1\nlisten-{port}-urls: {used}\n\
                 {section}-transport-security: {{trusted-ca-file: {ca}}}"
            );
            let variable = format!("ETCD_LISTEN_{}", port.to_uppercase().replace('-', "_"));
            let with_typo = format!("{file}\nlsten_{port}_urls: \"{ignored}\"");
            #[rustfmt::skip]
            let results = [
                (refusal(&file, &format!("{variable}_URLS={ignored}")), is_refused),
                (refusal(&file, &format!("{variable}_URL={ignored}")), is_refused && !is_helper),
                (refusal(&with_typo, ""), is_refused),
            ];
            for (error, is_refused) in results {
                let remedy = format!("Set listen-{port}-urls in");
                assert_eq!(
                    error.as_ref().map(|error| error.contains(&remedy)),
                    is_refused.then_some(true),
                    "{file}, {ignored}: {error:?}"
                );
            }
        }
    }
}

#[test]
fn an_ignored_default_listen_url_is_accepted() {
    let file = "listen-client-urls: http://192.0.2.1:1\nadvertise-client-urls: http://192.0.2.1:1\n\
                listen-peer-urls: http://192.0.2.1:2";
    for (settings, is_refused) in [
        ("ETCD_LISTEN_CLIENT_URLS=http://localhost:2379", false),
        ("ETCD_LISTEN_PEER_URLS=\"http://localhost:2380\"", false),
        // The unit file of RHEL passes the variable as a flag.
        ("--listen-client-urls=http://localhost:2379", false),
        ("ETCD_LISTEN_CLIENT_URLS=http://127.0.0.1:2379", true),
    ] {
        assert_eq!(refusal(file, settings).is_some(), is_refused, "{settings}");
    }
}

#[test]
fn ignored_cipher_suites_are_compared_by_effect() {
    let one = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
    let all = ["ECDSA", "RSA"].map(|key| {
        [
            "AES_128_GCM_SHA256",
            "AES_256_GCM_SHA384",
            "CHACHA20_POLY1305",
        ]
        .map(|cipher| format!("TLS_ECDHE_{key}_WITH_{cipher}"))
    });
    let all = all.concat().join(",");
    for (used, ignored, is_refused) in [
        ("", one, true),
        (&all, one, true),
        ("", &all, false),
        (one, &all, false),
        (one, &format!("{one}#comment"), false),
        (&format!("{one},TLS_RSA_WITH_RC4_128_SHA"), one, false),
    ] {
        let file = format!("cipher-suites: [{used}]");
        let error = refusal_with_tls(&file, &format!("ETCD_CIPHER_SUITES={ignored}"));
        assert_eq!(error.is_some(), is_refused, "{file}, {ignored}: {error:?}");
    }
}

#[test]
fn ignored_ca_and_crl_files_are_compared_by_content() {
    let folder = tempfile::tempdir().expect("failed to create a temp dir");
    let [one, copy, bundle] =
        [("one", "a\n"), ("copy", "a\r\n"), ("bundle", "b\na\n")].map(|(name, text)| {
            let path = folder.path().join(name);
            std::fs::write(&path, text).expect("failed to write the file");
            path.display().to_string()
        });
    for (flag, used, ignored, is_refused) in [
        ("trusted-ca-file", &one, &copy, false),
        ("trusted-ca-file", &one, &bundle, false),
        ("trusted-ca-file", &bundle, &one, true),
        ("client-crl-file", &bundle, &one, false),
        ("client-crl-file", &one, &bundle, true),
    ] {
        let file = format!("client-cert-auth: true\n{flag}: {used}");
        let error = refusal_with_tls(&file, &format!("--{flag}={ignored}"));
        assert_eq!(error.is_some(), is_refused, "{file}, {ignored}");
    }
}

#[test]
fn an_ignored_data_directory_is_refused_if_only_it_has_data() {
    let folder = tempfile::tempdir().expect("failed to create a temp dir");
    let [old, new] = ["old", "new"].map(|name| folder.path().join(name).display().to_string());
    let (file, variable) = (format!("data-dir: {new}"), format!("ETCD_DATA_DIR={old}"));
    assert_eq!(refusal(&file, &variable), None);
    std::fs::create_dir_all(format!("{old}/member")).expect("mkdir failed");
    for (file, settings) in [(&*file, &*variable), (&format!("data_dir: {old}"), "")] {
        let error = refusal(file, settings).unwrap_or_default();
        assert!(error.contains("an empty store"), "{error}");
    }
    std::fs::create_dir_all(format!("{new}/member")).expect("mkdir failed");
    assert_eq!(refusal(&file, &variable), None);
}

#[test]
fn an_ignored_name_is_refused_if_it_selects_the_directory_with_data() {
    // The default directory is NAME.etcd, so an absolute name keeps the test out of the working directory.
    let folder = tempfile::tempdir().expect("failed to create a temp dir");
    let name = folder.path().join("m1").display().to_string();
    let flag = format!("--name={name}");
    assert_eq!(refusal("name: a", &flag), None);
    std::fs::create_dir_all(format!("{name}.etcd/member")).expect("mkdir failed");
    let error = refusal("name: a", &flag).unwrap_or_default();
    assert!(error.contains("m1.etcd holds a member's data"), "{error}");
    assert!(error.contains("--renew-anon-volumes"), "{error}");
    assert_eq!(refusal("data-dir: elsewhere", &flag), None);
}

#[test]
fn certificate_checks_that_no_listener_applies_are_refused() {
    let _permit = scheduler::shared();
    if !only_for_reeve("certificate_checks_that_no_listener_applies_are_refused") {
        return;
    }
    #[rustfmt::skip]
    let cases = [
        ("--auto-tls --trusted-ca-file=ca", "--auto-tls accepts any"),
        ("--peer-auto-tls --peer-client-cert-auth", "--peer-auto-tls accepts any"),
        ("--client-cert-auth", "every public CA. Set --trusted-ca-file"),
        ("--peer-client-cert-auth", "every public CA. Set --peer-trusted-ca-file"),
        ("--client-crl-file=crl", "Set --trusted-ca-file"),
        ("--peer-cert-allowed-hostname=a", "Set --peer-trusted-ca-file"),
    ];
    for (flags, error) in cases {
        let launch = Launch::under_test().arguments(&Vec::from_iter(flags.split(' ')));
        let peer_url = format!(
            "--listen-peer-urls=https://127.0.0.1:{}",
            launch.peer_listen_port()
        );
        let mut server = launch.client_scheme("https").argument(peer_url).spawn();
        assert!(!server.wait_until_ready(), "{flags}: the member serves");
        let exit = server.wait_for_exit();
        assert!(exit.stderr.contains(error), "{flags}: {}", exit.stderr);
        assert!(!server.data_dir().join("member").exists(), "{flags}");
    }
    for (proxy, flag) in [
        ("grpc-proxy", "--client-crl-file"),
        ("gateway", "--trusted-ca-file"),
    ] {
        let mut command = Command::new(under_test());
        command.args([proxy, "start", flag, "file"]);
        for address in ["listen-addr", "endpoints"] {
            command.arg(format!("--{address}=127.0.0.1:{}", ports::free()));
        }
        let output = command::run(&mut command, b"", Duration::from_secs(60));
        let error = format!("{flag} would be ignored");
        assert!(output.stderr.contains(&error), "{output:?}");
    }
}
