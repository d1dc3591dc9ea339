//! Tests of mix files, sizes, thresholds and output paths.

use reeve_bench::result::RunResult;
use reeve_bench::sizes::Sizes;
use reeve_testing::certificates::{CertificateAuthority, Subject};

use crate::calibration::run;
use crate::etcd::Etcd;
use crate::fake::{Fake, Fault};
use crate::run::{bench, errors};

fn run_mix(server: &Fake, operations: &str, flags: &str, code: i32) -> String {
    let line = format!(
        "mix mix --total=40 --key-space-size=3 --endpoints={} {flags}",
        server.endpoint()
    );
    run(&line, &format!("operation = [{operations}]"), code).1
}

#[test]
fn each_operation_writes_its_own_sizes() {
    let server = Fake::start(Fault::None);
    let operations = "{action = 'put', key-size = 40, val-size = 1024}, {action = 'put', key-size = '200', val-size = '1KB'},
        {action = 'put', val-size = 7, weight = 0}, {action = 'get', consistency = 'serializable', val-size = '1 KiB'}";
    let text = run_mix(&server, operations, "", 0);
    assert!(!text.contains("WARNING"), "{text}");
    assert_eq!(server.put_sizes(), [(40, 1024), (200, 1000)].into());
}

#[test]
fn a_setting_without_effect_is_named() {
    let server = Fake::start(Fault::None);
    let operations = "{action = 'put', ttl = 5, txn-ops = 2, val-size = 1},
        {action = 'get', val-size = 10}, {action = 'get', val-size = 20, keys-only = true}";
    let text = run_mix(&server, operations, "--val-size=2KiB", 0);
    let expected = [
        "1 (put): ttl",
        "1 (put): txn-ops",
        "3 (get): val-size",
        "3 (get): keys-only",
        "--val-size has no",
    ];
    assert!(expected.iter().all(|part| text.contains(part)), "{text}");
    assert_eq!(text.matches("WARNING").count(), expected.len(), "{text}");
}

#[test]
fn a_refused_mix_lists_the_choices() {
    let server = Fake::start(Fault::None);
    for (operation, expected) in [
        ("action = 'list'", "range, scan, pages"),
        ("action = 'get', consistency = 'weak'", "serializable"),
        ("action = 'get', key-order = 'random'", "uniform"),
        ("action = 'put', value-size = 1", "val-size"),
        ("action = 'put', val-size = '1 kilo'", "KiB"),
        ("action = 'put', val-size = 1.000", "not a size"),
        ("action = 'put', weight = 0", "a weight above zero"),
        ("action = 'put', name = 'watch event'", "reserved"),
    ] {
        let text = run_mix(&server, &format!("{{{operation}}}"), "", 128);
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
fn every_form_of_sizes_takes_units() {
    assert_eq!("1.5MiB".parse(), Ok(Sizes::Fixed(1536 << 10)));
    assert_eq!("64B..2k".parse(), Ok(Sizes::Uniform(64, 2_000)));
    assert_eq!("exp:1Ki".parse(), Ok(Sizes::Exponential(1_024)));
    assert_eq!(
        "1MB: 2".parse(),
        Ok(Sizes::Weighted(vec![(1_000_000, 2.0)]))
    );
    for bad in ["65MiB", "-1kB", "kB", "inf", "1,024"] {
        assert!(bad.parse::<Sizes>().is_err(), "{bad}");
    }
}

#[test]
fn a_missed_threshold_sets_the_exit_code_and_keeps_the_results() {
    let server = Fake::start(Fault::Slow);
    let slow = server.endpoint();
    for command in [
        format!("--endpoints={slow} put --total=20"),
        format!("compare --rounds=1 --keep-data {slow} {slow} put --total=20"),
    ] {
        run(
            &format!("{command} --max-p99=1h --min-rate=0 --max-errors=0"),
            "",
            0,
        );
        for threshold in ["--max-p99 4ms", "--min-rate 201"] {
            let (json, text) = run(&format!("{command} {threshold}"), "", 5);
            assert!(json.is_object() && text.contains(threshold), "{text}");
        }
    }

    for (rates, expected) in [
        ("--rate=10,20", "at 10/s: p99"),
        ("--rate=20 --search-p99=1ms", "found no rate"),
    ] {
        let line =
            format!("put --endpoints={slow} {rates} --duration=2s --warm-up=0s --max-p99=4ms");
        assert!(run(&line, "", 5).1.contains(expected));
    }
}

#[test]
fn the_mix_files_that_the_manual_names_exist_and_run_without_a_warning() {
    let Some(etcd) =
        Etcd::start("the_mix_files_that_the_manual_names_exist_and_run_without_a_warning")
    else {
        return;
    };
    let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let read = |path: &str| std::fs::read_to_string(root.join(path)).expect(path);
    let text = read("README.md") + &read("docs/reference/reeve-bench.md");
    let named = text
        .split(" mix ")
        .skip(1)
        .filter_map(|rest| rest.split([' ', '`', '\n']).next());
    let files = std::collections::BTreeSet::from_iter(named.filter(|word| word.ends_with(".toml")));
    assert!(!files.is_empty());

    for file in files {
        let line = format!(
            "mix mix --total=100 --no-load --endpoints={}",
            etcd.endpoint
        );
        let (_, text) = run(&line, &read(file), 0);
        let mut warnings = text.lines().filter(|line| line.contains("WARNING"));
        assert!(warnings.all(|line| line.contains("--no-load")), "{text}");
    }
}

#[test]
fn errors_are_counted_against_their_threshold() {
    for (fault, flags, code) in [
        (Fault::None, "--total=5", 0),
        (Fault::RefusesFirstPut, "--total=5", 5),
        (Fault::RefusesFirstPut, "--total=5 --max-errors=0", 5),
        (Fault::RefusesFirstPut, "--total=5 --max-errors=1", 0),
    ] {
        let server = Fake::start(fault);
        let line = format!("put {flags} --endpoints={}", server.endpoint());
        let (_, text) = run(&line, "", code);
        assert_eq!(text.contains("above --max-errors 0"), code == 5, "{text}");
    }
}

#[test]
fn a_backlog_at_the_end_is_an_error_only_for_an_explicit_threshold() {
    for (flag, code) in [("", 0), (" --max-errors=0", 5)] {
        let server = Fake::start(Fault::Slow);
        let line = format!(
            "put --rate=4000 --min-rate=0 --warm-up=0s --duration=1s --endpoints={}{flag}",
            server.endpoint()
        );
        run(&line, "", code);
    }
}

#[test]
fn thresholds_see_the_requests_that_are_unanswered_at_the_end_of_a_closed_loop() {
    std::thread::scope(|scope| {
        for workload in ["put", "conn-storm"] {
            scope.spawn(move || {
                let server = Fake::start(Fault::Hangs);
                let line = format!(
                    "{workload} --endpoints={} --warm-up=0s --duration=2s --timeout=3s --max-p99=1h --max-errors=0",
                    server.endpoint()
                );
                let (_, text) = run(&line, "", 5);
                for breach in ["the error count is 1,", "--max-p99 cannot be checked: 1 x no response"] {
                    assert!(text.contains(breach), "{text}");
                }
            });
        }
    });
}

#[test]
fn a_response_after_the_end_of_a_closed_loop_is_recorded_and_is_not_an_error() {
    let server = Fake::start(Fault::Slow);
    let line = format!(
        "put --endpoints={} --clients=10 --warm-up=0s --duration=1s --max-errors=0",
        server.endpoint()
    );
    let (json, _) = run(&line, "", 0);
    assert_eq!(
        json["operations"][0]["count"],
        server.puts_by_connection()[0]
    );
}

#[test]
fn the_p99_limit_sees_a_stall_that_a_closed_loop_hides() {
    let server = Fake::start(Fault::Stalls);
    let line = format!(
        "put --endpoints={} --warm-up=0s --duration=2s --max-p99=900ms",
        server.endpoint()
    );
    let (_, text) = run(&line, "", 5);
    assert!(
        text.contains("cannot be checked: no response arrived for"),
        "{text}"
    );
}

#[test]
fn a_comparison_reports_breaches_despite_a_failure_and_tolerates_no_errors() {
    let servers = [Fault::RefusesFirstPut, Fault::Slow].map(Fake::start);
    let [a, b] = servers.each_ref().map(Fake::endpoint);
    let compare = format!("compare --rounds=1 --keep-data {a} {b}");
    let (_, text) = run(&format!("{compare} put --total=5 --max-p99=4ms"), "", 3);
    assert!(text.contains("above --max-p99 4ms"), "{text}");

    let (_, text) = run(&format!("{compare} put --total=5 --max-errors=1"), "", 128);
    assert!(text.contains("--max-errors must be 0"), "{text}");
}

#[test]
fn a_dash_sends_only_the_json_to_standard_output() {
    let server = Fake::start(Fault::None);
    let output = bench(&[
        "put",
        "--total=3",
        "--json",
        "-",
        "--endpoints",
        &server.endpoint(),
    ]);
    let result: RunResult = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(result.operations[0].count, 3);
    assert!(errors(&output).contains("p99"));
}

#[test]
fn a_missing_client_certificate_is_explained() {
    let folder = tempfile::tempdir().unwrap();
    let authority = CertificateAuthority::new("ca");
    let ca = authority.write(folder.path());
    let files = authority.issue(folder.path(), "server", Subject::LOCAL);
    let trace = folder.path().join("trace");
    let [ca, certificate, key, trace] =
        [&ca, &files.certificate, &files.key, &trace].map(|path| path.to_str().unwrap());
    let flags = [
        "--client-cert-auth",
        "--trusted-ca-file",
        ca,
        "--cert-file",
        certificate,
        "--key-file",
        key,
    ];
    let Some(etcd) = Etcd::start_with(
        "a_missing_client_certificate_is_explained",
        folder,
        "https",
        &flags,
    ) else {
        return;
    };

    for [command, argument] in [
        ["put", "--total=1"],
        ["put", "--user=a:b"],
        ["record", trace],
    ] {
        let text = errors(&bench(&[
            command,
            argument,
            "--cacert",
            ca,
            "--endpoints",
            &etcd.endpoint,
        ]));
        assert!(text.contains("pass --cert and --key"), "{text}");
    }
}
