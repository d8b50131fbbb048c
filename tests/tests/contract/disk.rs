//! The contract of `Disk`, `File` and `DirectFile` on both runtimes.

use highwater_sim_runtime::Tear;
use highwater_tests::contract::{Real, Sim, World, direct, disk, power};

#[test]
fn random_steps_on_the_simulated_disk() {
    (0..60).for_each(|seed| disk::random_steps::<Sim>(seed, 400));
}

#[test]
fn random_steps_on_a_real_disk() {
    (0..6).for_each(|seed| disk::random_steps::<Real>(seed, 400));
}

#[test]
fn power_losses_take_nothing_durable() {
    (0..200).for_each(|seed| power::random_losses(seed, 400));
}

#[test]
fn direct_writes_on_the_simulated_disk_survive_power_losses() {
    let lose_power = |world: Sim| Sim(world.0.power_loss(Tear::default()));
    (0..10).for_each(|seed| direct::random_steps(seed, 50, lose_power));
}

#[test]
fn direct_writes_on_a_real_disk() {
    (0..2).for_each(|seed| direct::random_steps(seed, 50, Real::crash));
}
