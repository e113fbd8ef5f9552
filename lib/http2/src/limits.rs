//! The limits of a connection, with their reasons.

/// The largest frame payload in either direction: the protocol's minimum for this limit, and the size of one TLS record.
pub const FRAME_BYTES_MAX: usize = 16 * 1024;

/// Concurrent streams. Clients open up to 100 before they receive the limit.
pub const STREAMS_MAX: usize = 128;

/// The receive window of one stream. A client may send this much before it receives any settings.
pub const STREAM_WINDOW_BYTES: u32 = 64 * 1024;

/// Extra window for a few streams that are being read actively. It allows 160 Mbit/s over a round trip of 25 ms.
pub const WIDER_BYTES: u32 = 448 * 1024;
/// The number of streams that may have the extra window at once.
pub const WIDE_STREAMS_MAX: u32 = 2;

/// The connection's receive window. It exceeds the sum of all stream windows, so that stalled uploads cannot starve the
/// one they wait for.
pub const CONNECTION_WINDOW_BYTES: u32 = 9 * 1024 * 1024;

/// A flow-control window update is sent after this many bytes were read, not for each frame.
pub const WINDOW_STEP_BYTES: u32 = 32 * 1024;

/// The size of one message's names and values, plus 32 bytes per field (RFC 9113 6.5.2). It equals the HTTP/1.1 head
/// limit.
pub const FIELDS_BYTES_MAX: usize = http1::Limits::STANDARD.head_bytes_max;

/// The size of a field block, compressed or decompressed. An oversized request within this limit still gets a response.
pub const BLOCK_BYTES_MAX: usize = 2 * FIELDS_BYTES_MAX;

/// The size of the HPACK dynamic table that a peer may use: the protocol's default.
pub const TABLE_BYTES_MAX: usize = 4096;

/// No more content is accepted while this many bytes are queued for the socket.
pub const OUTPUT_BYTES_MAX: usize = 64 * 1024;

/// The number of locally reset streams that are remembered, so that their late frames are ignored (RFC 9113 5.1).
pub const RESETS_KEPT: usize = 2 * STREAMS_MAX;

/// The number of refused requests that are kept until the connection's owner takes them. Later ones are not reported.
pub const REFUSALS_KEPT: usize = 8;

/// The burst of frames without content that a peer may send.
pub const BUDGET_MAX: u32 = 2_000;

/// The sustained rate of such frames, per second.
pub const BUDGET_PER_SECOND: u64 = 200;

/// The budget cost of a stream reset by either side (CVE-2023-44487, CVE-2025-8671).
pub const RESET_COST: u32 = 8;

/// A stream at least this old may be cancelled at no cost, as gRPC deadlines do when a server is slow.
pub const YOUNG: core::time::Duration = core::time::Duration::from_millis(100);

/// A header fragment smaller than this counts as a frame without content.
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
