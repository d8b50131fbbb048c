"""Data that the binary of a release has written, and the cases that open it."""
