"""What all Python suites share: the pytest plugin, the broker launcher and the raw protocol codecs."""
