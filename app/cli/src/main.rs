//! The binary `highwater`.

fn main() -> std::process::ExitCode {
    highwater_cli::main()
}
