//! The network of one host in the kernel: as root, each test in network namespaces of its own.
#![expect(clippy::unwrap_used, reason = "a test states what must hold")]

mod firewalls;
mod group_namespaces;
mod hosts;
mod repair;
mod root;
mod virtual_addresses;
mod world;
