use super::*;
use crate::digest_of;

fn tar(text: &[u8]) -> Vec<u8> {
    let mut tar = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_size(text.len() as u64);
    tar.append_data(&mut header, "a", text).unwrap();
    tar.into_inner().unwrap()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut packer = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    packer.write_all(bytes).unwrap();
    packer.finish().unwrap()
}

/// Read a layer as a blob store does: whether it got an end, and what was found.
fn pass(layer: &Layer, bytes: Vec<u8>) -> (bool, Result<Option<Checked>, String>) {
    let mut content = Content::new(layer, Box::new(io::Cursor::new(bytes))).unwrap();
    let ended = io::copy(&mut content, &mut io::sink()).is_ok();
    (ended, content.finish().map_err(|error| os::text::chain(&error)))
}

#[test]
fn layer_ends_well_only_when_both_digests_fit() {
    let tar = tar(&vec![7; 1 << 20]);
    let packed = gzip(&tar);
    let layer = Layer::known(digest_of(&packed), digest_of(&tar));
    let (ended, found) = pass(&layer, packed.clone());
    assert_eq!((ended, found.unwrap().unwrap().bytes), (true, tar.len() as u64));

    let (ended, found) = pass(&Layer::known(digest_of(&packed), digest_of(b"another")), packed.clone());
    assert!(!ended && found.unwrap_err().contains("not match the configuration's digest"));

    let mut other = packed.clone();
    *other.last_mut().unwrap() ^= 1;
    let (ended, found) = pass(&layer, other);
    assert!(!ended && found.unwrap_err().contains("not match the manifest's digest"));

    let (ended, found) = pass(&layer, packed[..packed.len() / 2].to_vec());
    assert!(!ended && found.unwrap_err().contains("not match the manifest's digest"));
}

#[test]
fn layer_that_could_not_be_unpacked_is_refused_on_its_way() {
    let mut tar = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.as_old_mut().name[..4].copy_from_slice(b"/../");
    header.set_size(0);
    header.set_cksum();
    tar.append(&header, io::empty()).unwrap();
    let bytes = tar.into_inner().unwrap();
    let (ended, found) = pass(&Layer::known(digest_of(&bytes), digest_of(&bytes)), bytes);
    assert!(!ended && found.unwrap_err().ends_with("contains `..`"));
}

#[test]
fn zeros_without_end_are_refused() {
    let bomb = gzip(&[tar(b"a"), vec![0; 64 << 20]].concat());
    assert!(bomb.len() < 1 << 20);
    let (ended, found) = pass(&Layer::known(digest_of(&bomb), digest_of(b"")), bomb);
    let error = found.unwrap_err();
    assert!(!ended && error.contains("bytes after its end"), "{error}");
}

#[test]
fn layer_that_is_not_read_to_its_end_says_nothing() {
    let bytes = tar(b"a");
    let layer = Layer::known(digest_of(&bytes), digest_of(&bytes));
    let mut content = Content::new(&layer, Box::new(io::Cursor::new(bytes))).unwrap();
    content.read_exact(&mut [0; 100]).unwrap();
    assert_eq!(content.finish().unwrap(), None);
}
