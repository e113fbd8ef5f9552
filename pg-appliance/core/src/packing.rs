//! Compresses the objects of an archive with LZ4.

use alloc::vec::Vec;

/// Replace the content of `packed` with the compressed `content`.
///
/// # Panics
/// Never: the buffer is made large enough for the worst case.
pub fn pack(content: &[u8], packed: &mut Vec<u8>) {
    packed.resize(lz4_flex::block::get_maximum_output_size(content.len()), 0);
    let length = lz4_flex::block::compress_into(content, packed).expect("the buffer fits the worst case");
    packed.truncate(length);
}

/// Replace `content` with the `length` bytes that `packed` holds. `None` if it holds anything else.
pub fn unpack(packed: &[u8], length: usize, content: &mut Vec<u8>) -> Option<()> {
    content.resize(length, 0);
    (lz4_flex::block::decompress_into(packed, content).ok()? == length).then_some(())
}
