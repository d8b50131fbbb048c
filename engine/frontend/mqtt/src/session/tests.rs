//! Scripts for the session.
