"""Crash test support: broker processes, clients that record a ledger, and the consistency checks."""
