"""One user exhausts a resource, and another must not notice."""
