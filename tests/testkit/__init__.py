"""The test kit, as its users see it."""
