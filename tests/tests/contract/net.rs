//! The contract of `Net` on both runtimes.

use highwater_tests::contract::{Real, RealTls, Sim, net};

#[test]
fn random_streams_on_the_simulated_network() {
    (0..40).for_each(net::random_streams::<Sim>);
}

#[test]
fn random_streams_on_tcp() {
    (0..10).for_each(net::random_streams::<Real>);
}

#[test]
fn refusals_on_the_simulated_network() {
    net::refusals::<Sim>(1);
}

#[test]
fn refusals_on_tcp() {
    net::refusals::<Real>(1);
}

#[test]
fn a_slow_reader_on_the_simulated_network() {
    net::slow_reader::<Sim>(1);
}

#[test]
fn a_slow_reader_on_tcp() {
    net::slow_reader::<Real>(1);
}

#[test]
fn random_streams_on_tls() {
    (0..10).for_each(net::random_streams::<RealTls>);
}

#[test]
fn a_slow_reader_on_tls() {
    net::slow_reader::<RealTls>(1);
}

#[test]
fn handshake_and_full_duplex_on_every_network() {
    net::handshake_and_full_duplex::<Sim>(1, None);
    net::handshake_and_full_duplex::<Real>(1, None);
    net::handshake_and_full_duplex::<RealTls>(1, Some(RealTls::SUBJECT));
}
