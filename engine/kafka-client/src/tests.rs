//! Tests of the client against scripted brokers, in virtual time.
