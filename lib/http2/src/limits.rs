//! Every maximum of a connection and its reason.

/// The payload of a frame, either way: the least that the protocol allows, and one record of TLS.
pub const FRAME_BYTES_MAX: usize = 16 * 1024;

/// Streams at a time. Clients begin as many as 100 before they have heard of a limit.
pub const STREAMS_MAX: usize = 128;

/// Content of one stream that may be under way or unread. A client may send that much before it has heard of any limit.
pub const STREAM_WINDOW_BYTES: u32 = 64 * 1024;

/// What a few streams get on top of that once they are being read: with it, 160 Mbit/s over a round trip of 25 ms.
pub const WIDER_BYTES: u32 = 448 * 1024;
/// How many of them at a time.
pub const WIDE_STREAMS_MAX: u32 = 2;

/// The same of all streams together. It is more than their sum, or uploads that wait would starve the one that they wait for.
pub const CONNECTION_WINDOW_BYTES: u32 = 9 * 1024 * 1024;

/// A window is opened when so much has been read, not for each frame.
pub const WINDOW_STEP_BYTES: u32 = 32 * 1024;

/// Names and values of one message, with 32 bytes for each field (RFC 9113 6.5.2): what HTTP/1.1 allows a head.
pub const FIELDS_BYTES_MAX: usize = http1::Limits::STANDARD.head_bytes_max;

/// The same on the wire, and unpacked. Up to here a request that is too large is still answered.
pub const BLOCK_BYTES_MAX: usize = 2 * FIELDS_BYTES_MAX;

/// The table of fields that a peer may refer to: the protocol's default.
pub const TABLE_BYTES_MAX: usize = 4096;

/// No more content is taken while so much waits for the wire.
pub const OUTPUT_BYTES_MAX: usize = 64 * 1024;

/// Streams that were reset from here and whose late frames are passed over (RFC 9113 5.1).
pub const RESETS_KEPT: usize = 2 * STREAMS_MAX;

/// Frames that carry nothing which a peer may send at once.
pub const BUDGET_MAX: u32 = 2_000;

/// ... and in each second after that.
pub const BUDGET_PER_SECOND: u64 = 200;

/// As how many of them a stream counts that ends by a reset, whoever sends it (CVE-2023-44487, CVE-2025-8671).
pub const RESET_COST: u32 = 8;

/// A stream that has lasted so long may be cancelled for nothing: deadlines of gRPC do that when a server is slow.
pub const YOUNG: core::time::Duration = core::time::Duration::from_millis(100);

/// A frame with less content than this counts as one that carries nothing, if it is a piece of a head.
pub const PIECE_BYTES_MIN: usize = 128;

const _: () = {
    assert!(WINDOW_STEP_BYTES * 2 <= STREAM_WINDOW_BYTES, "a sender must not run dry before it is given more");
    let all =
        STREAMS_MAX * STREAM_WINDOW_BYTES as usize + (WIDE_STREAMS_MAX * WIDER_BYTES + WINDOW_STEP_BYTES) as usize;
    assert!(all < CONNECTION_WINDOW_BYTES as usize, "stalled streams must not stall the others");
    assert!(
        STREAMS_MAX * (RESET_COST as usize) < BUDGET_MAX as usize,
        "a browser that leaves a page resets all it has"
    );
};
