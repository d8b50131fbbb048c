//! The binary `highwater`.

fn main() -> std::process::ExitCode {
    // A panic means that an invariant is broken: no other thread may go on serving or writing.
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        std::process::abort();
    }));
    highwater_cli::main()
}
