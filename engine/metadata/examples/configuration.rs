//! Prints `docs/operators/configuration.md`, which is generated from the settings registry.

#[expect(clippy::print_stdout, reason = "printing is what it is for")]
fn main() {
    print!("{}", highwater_metadata::settings::configuration_page());
}
