//! The binary `highwater`.

use highwater_real_runtime::allocator::Allocator;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

fn main() -> std::process::ExitCode {
    highwater_cli::main()
}
