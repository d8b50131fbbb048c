"""Backup, restore and tiered storage, with a real S3 server."""
