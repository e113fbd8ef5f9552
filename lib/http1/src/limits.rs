//! The codec's limits, with their reasons.

/// Size limits for one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// A whole head: first line, header lines and the empty line.
    pub head_bytes_max: usize,
    /// The request line or status line.
    pub first_line_bytes_max: usize,
    /// One header line.
    pub header_line_bytes_max: usize,
    /// Header lines in a head. More than [`Limits::HEADERS_CEILING`] are read only in a tolerated response.
    pub headers_max: usize,
    /// A chunk-size line with its extensions.
    pub chunk_line_bytes_max: usize,
    /// Bytes of chunk extensions allowed beyond one per byte of content.
    ///
    /// Without this limit, one-byte chunks with long extensions would cost far more than they deliver.
    pub chunk_overhead_bytes_max: u64,
    /// The whole trailer section.
    pub trailer_bytes_max: usize,
    /// Fields in a trailer section.
    pub trailers_max: usize,
    /// Whether to accept response heads and chunked bodies that break the grammar but have only one meaning.
    pub is_tolerant: bool,
}

impl Limits {
    /// The most header lines that the strict parser reads: its table lives on the stack.
    pub const HEADERS_CEILING: usize = 128;

    /// Limits typical of public servers. Browsers stay far below them, and cookies of 16 KiB still pass.
    pub const STANDARD: Limits = Limits {
        head_bytes_max: 32 * 1024,
        first_line_bytes_max: 16 * 1024,
        header_line_bytes_max: 17 * 1024,
        headers_max: 100,
        chunk_line_bytes_max: 512,
        chunk_overhead_bytes_max: 16 * 1024,
        trailer_bytes_max: 8 * 1024,
        trailers_max: 32,
        is_tolerant: false,
    };

    /// Limits for the responses of an app, which are encoded again before anyone else reads them. Only the size of a head limits
    /// the number of its fields.
    pub const TOLERANT: Limits =
        Limits { headers_max: Limits::STANDARD.head_bytes_max, is_tolerant: true, ..Limits::STANDARD };
}

const _: () = {
    let limits = Limits::STANDARD;
    assert!(limits.first_line_bytes_max < limits.head_bytes_max, "a legal first line must fit in a head");
    assert!(limits.header_line_bytes_max < limits.head_bytes_max, "a legal header line must fit in a head");
    assert!(limits.headers_max <= Limits::HEADERS_CEILING, "the parser's table must hold every header");
    assert!(limits.trailers_max <= Limits::HEADERS_CEILING, "the parser's table must hold every trailer");
    assert!(limits.chunk_line_bytes_max >= 18, "a 64-bit size and its line end must fit");
};
