//! Entry point of `reeve-soak`.

use std::process::ExitCode;

fn main() -> ExitCode {
    reeve_soak::program::main()
}
