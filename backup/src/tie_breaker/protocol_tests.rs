//! The protocol in every order of events.
