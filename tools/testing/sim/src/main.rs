//! Entry point of `reeve-sim`.

use std::process::ExitCode;

fn main() -> ExitCode {
    reeve_sim::program::main()
}
