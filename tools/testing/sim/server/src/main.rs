//! The whole-server simulator.

fn main() -> std::process::ExitCode {
    reeve_server_sim::program::main()
}
