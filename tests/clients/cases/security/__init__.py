"""Login, TLS, ACL and quota cases with real clients."""
