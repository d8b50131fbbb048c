"""What the simulator never draws and no other suite covers; sim/undrawn.toml names these tests."""
