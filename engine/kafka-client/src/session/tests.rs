//! Tests of the session logic with scripted bytes.
