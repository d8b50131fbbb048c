"""Test cases of the real-client suite: one module per client, plus the shared tests."""
