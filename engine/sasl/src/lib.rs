//! The SASL mechanisms PLAIN, SCRAM and OAUTHBEARER, without any I/O.
