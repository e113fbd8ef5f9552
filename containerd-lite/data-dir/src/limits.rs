//! The limits of this crate, each with its reason.

/// Maximum directory depth of a measured or copied tree; each level holds an open descriptor.
pub const TREE_DEPTH_MAX: usize = 200;

/// Free space, in percent of the disk, below which no layer is unpacked and no job is started.
pub const DISK_RESERVE_PERCENT: u64 = 3;

/// Upper bound of the reserve, which keeps the store and the logs writable.
pub const DISK_RESERVE_BYTES_MAX: u64 = 1 << 30;

/// The band above the reserve in which the app that fills the disk is evicted, in percent of the disk.
pub const DISK_MARGIN_PERCENT: u64 = 10;

/// Lower bound of that band: other apps' pushes need half a gigabyte.
pub const DISK_MARGIN_BYTES_MIN: u64 = 1 << 30;

/// Upper bound of that band: a fast disk fills it in a few seconds, and finding the writer takes one.
pub const DISK_MARGIN_BYTES_MAX: u64 = 4 << 30;

/// Upper bound of the reserve of inodes, which is as many as ext4 has for [`DISK_RESERVE_BYTES_MAX`].
pub const INODE_RESERVE_MAX: u64 = 65_536;

/// The band above the reserve in which the app that uses up the inodes is evicted, in percent of all inodes.
pub const INODE_MARGIN_PERCENT: u64 = 15;

/// Upper bound of that band: a few seconds of a program that only creates files.
pub const INODE_MARGIN_MAX: u64 = 500_000;

/// Ids per user namespace: enough for any distribution's accounts.
pub const USER_RANGE: u32 = 65_536;

/// Maximum number of file lookups to stack an image's layers or to fill one volume: about a minute's work.
pub const LAYER_LOOKUPS_MAX: u64 = 20_000_000;
