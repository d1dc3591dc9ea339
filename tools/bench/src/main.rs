//! Entry point of `reeve-bench`.

use std::process::ExitCode;

fn main() -> ExitCode {
    reeve_bench::program::main()
}
