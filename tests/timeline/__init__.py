"""The timeline page of the simulator in headless Chromium."""
