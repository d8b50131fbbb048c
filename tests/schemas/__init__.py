"""The schema registry, decoding and the history, with real clients."""
