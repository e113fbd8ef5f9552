//! Decisions that need no kernel access: addresses, names and rules.

pub mod firewall;
pub mod firewalld;
pub mod foreign;
pub mod ipam;
pub mod iptables;
pub mod name;
pub mod overlay;
pub mod ruleset;
pub mod subnet;
pub mod tunnel;
pub mod virtual_address;
