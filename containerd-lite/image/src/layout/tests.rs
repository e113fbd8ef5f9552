use std::fs::{self, File};
use std::io::Write;

use serde_json::{Value, json};
use testkit::TempDir;

use super::*;

fn image(tag: Option<&str>, number: char) -> Value {
    named(json!(tag.map(|tag| json!({ TAG: tag }))), number)
}

fn named(annotations: Value, number: char) -> Value {
    let digest = format!("sha256:{}", number.to_string().repeat(64));
    json!({ "mediaType": crate::document::MANIFESTS[0], "digest": digest, "size": 1, "annotations": annotations })
}

fn layout(images: &[Value]) -> TempDir {
    let dir = TempDir::new("layout");
    fs::write(dir.path().join("oci-layout"), r#"{"imageLayoutVersion": "1.0.0"}"#).unwrap();
    let index = json!({ "schemaVersion": 2, "manifests": images });
    fs::write(dir.path().join("index.json"), index.to_string()).unwrap();
    dir
}

fn open(path: &Path, name: Option<&str>) -> Result<usize, String> {
    let wanted = name.map(|name| Reference::parse(name).unwrap());
    Layout::open(path, wanted.as_ref()).map(|layout| layout.images.len()).map_err(|error| os::text::chain(&error))
}

#[test]
fn one_of_several_images_is_chosen_by_its_tag() {
    let dir = layout(&[image(Some("1"), 'a'), image(Some("2"), 'b')]);
    let error = open(dir.path(), None).unwrap_err();
    assert!(error.ends_with("several images: 1, 2"), "{error}");
    assert_eq!(open(dir.path(), Some("web:2")), Ok(1));
    assert!(open(dir.path(), Some("web:3")).is_err());
    // Without tags they are one image for several machines; with one, there is nothing to choose.
    assert_eq!(open(layout(&[image(None, 'a'), image(None, 'b')]).path(), Some("web:3")), Ok(2));
    assert_eq!(open(layout(&[image(Some("1"), 'a')]).path(), Some("web:3")), Ok(1));
    // One image under two names is one.
    assert_eq!(open(layout(&[image(Some("1"), 'a'), image(Some("2"), 'a')]).path(), None), Ok(2));
}

#[test]
fn whole_name_and_digest_choose_before_the_tag() {
    let both = |name: &str, number| named(json!({ TAG: "1", NAME: name }), number);
    let dir = layout(&[both("docker.io/library/db:1", 'a'), both("docker.io/library/web:1", 'b')]);
    let chosen = |name: &str| {
        let layout = Layout::open(dir.path(), Some(&Reference::parse(name).unwrap())).map_err(|e| e.to_string())?;
        Ok(layout.name().map(str::to_owned))
    };
    assert_eq!(chosen("web:1"), Ok(Some("docker.io/library/web:1".to_owned())));
    assert_eq!(chosen(&format!("x@sha256:{}", "b".repeat(64))), Ok(Some("docker.io/library/web:1".to_owned())));
    // A tag that both have says nothing.
    let error: Result<_, String> = chosen("cache:1");
    assert!(error.unwrap_err().contains("several images: docker.io/library/db:1, docker.io/library/web:1"));
    let error = chosen(&format!("web@sha256:{}", "c".repeat(64)));
    assert!(error.unwrap_err().contains("is missing a blob: sha256:cccc"));
}

#[test]
fn archive_is_read_like_its_folder() {
    let dir = layout(&[image(Some("1"), 'a')]);
    let file = dir.path().join("x.tar");
    let mut tar = tar::Builder::new(File::create(&file).unwrap());
    for name in ["oci-layout", "index.json"] {
        tar.append_path_with_name(dir.path().join(name), format!("./{name}")).unwrap();
    }
    tar.into_inner().unwrap();
    let layout = Layout::open(&file, None).unwrap();
    assert_eq!((layout.images.len(), layout.name()), (1, Some("1")));
    let missing = layout.document(&layout.images[0]).unwrap_err();
    assert!(missing.to_string().contains("is missing a blob"), "{missing}");
}

#[test]
fn what_is_no_layout_is_told() {
    let dir = TempDir::new("layout");
    assert!(open(dir.path(), None).unwrap_err().contains("no file `oci-layout`"));
    for (name, bytes, words) in [
        ("text", &b"just some text that is long enough for nothing"[..], "neither a directory nor a tar"),
        ("packed", &[0x1f, 0x8b, 8, 0, 0][..], "decompress"),
        ("empty", b"", "no file `oci-layout`"),
    ] {
        let file = dir.path().join(name);
        fs::write(&file, bytes).unwrap();
        let error = open(&file, None).unwrap_err();
        assert!(error.contains(words), "{name}: {error}");
    }
    assert!(open(&dir.path().join("absent"), None).unwrap_err().contains("absent"));
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut packer = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    packer.write_all(bytes).unwrap();
    packer.finish().unwrap()
}

/// A tar of files. A content of `-> TARGET` is a symbolic link.
fn archive(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut tar = tar::Builder::new(Vec::new());
    for (name, content) in files {
        let mut header = tar::Header::new_gnu();
        if let Some(target) = content.strip_prefix(b"-> ") {
            header.set_entry_type(tar::EntryType::Symlink);
            header.set_size(0);
            tar.append_link(&mut header, name, str::from_utf8(target).unwrap()).unwrap();
        } else {
            header.set_size(content.len() as u64);
            tar.append_data(&mut header, name, *content).unwrap();
        }
    }
    tar.into_inner().unwrap()
}

/// An archive of `docker save` with the images `web:1` and `db:1`. The third layer of `web:1` is the file `third`.
fn saved(third: &str) -> Vec<u8> {
    let [one, two] = [b"1", b"2"].map(|text| archive(&[("a", text)]));
    let config = |layers: &[&[u8]]| {
        let diff_ids = Vec::from_iter(layers.iter().map(|layer| format!("sha256:{}", crate::digest_of(layer))));
        json!({ "os": "linux", "architecture": "amd64", "rootfs": { "diff_ids": diff_ids } }).to_string()
    };
    let list = json!([
        { "Config": "web.json", "RepoTags": ["web:1", "web:latest"], "Layers": ["a/layer.tar", "b.tar.gz", third] },
        { "Config": "./db.json", "RepoTags": ["db:1"], "Layers": ["c/layer.tar"] },
    ]);
    archive(&[
        ("c/layer.tar", b"-> ../a/layer.tar"),
        ("a/layer.tar", &one),
        ("b.tar.gz", &gzip(&two)),
        ("loop", b"-> loop"),
        ("out", b"-> /etc/passwd"),
        ("web.json", config(&[&one, &two, &one]).as_bytes()),
        ("db.json", config(&[&one]).as_bytes()),
        ("manifest.json", list.to_string().as_bytes()),
    ])
}

/// The name of the image, and the number of its layers, which are all verified.
fn load(bytes: &[u8], name: Option<&str>) -> Result<(String, usize), String> {
    let dir = TempDir::new("saved");
    let file = dir.path().join("saved");
    fs::write(&file, bytes).unwrap();
    let wanted = name.map(|name| Reference::parse(name).unwrap());
    let layout = Layout::open(&file, wanted.as_ref()).map_err(|error| os::text::chain(&error))?;
    let platform = serde_json::from_value(json!({ "os": "linux", "architecture": "amd64" })).unwrap();
    let image = crate::Image::find(&layout, &platform).unwrap();
    for layer in &image.layers {
        let mut content = crate::Content::new(layer, layer.fetch(&layout).unwrap()).unwrap();
        let _ = io::copy(&mut content, &mut io::sink());
        content.finish().map_err(|error| os::text::chain(&error))?;
    }
    Ok((layout.name().unwrap().to_owned(), image.layers.len()))
}

#[test]
fn archive_of_docker_save_is_read_plain_or_compressed() {
    let plain = saved("c/layer.tar");
    for bytes in [gzip(&plain), plain] {
        assert_eq!(load(&bytes, Some("web:latest")), Ok(("web:latest".to_owned(), 2)));
        assert_eq!(load(&bytes, Some("db:1")), Ok(("db:1".to_owned(), 1)));
        assert!(load(&bytes, None).unwrap_err().ends_with("several images: db:1, web:1, web:latest"));
    }
}

#[test]
fn archive_of_docker_save_reaches_no_file_outside_itself() {
    for (third, words) in [
        ("../../etc/passwd", "a file outside"),
        ("/etc/passwd", "a file outside"),
        ("out", "is missing a blob: out"),
        ("loop", "is missing a blob: loop"),
        ("db.json", "does not match"),
    ] {
        let error = load(&saved(third), Some("web:1")).unwrap_err();
        assert!(error.contains(words), "{third}: {error}");
    }
}

#[test]
fn fuzz_saved_archive_gives_an_error_or_the_same_layers() {
    let dir = TempDir::new("saved");
    let file = dir.path().join("saved");
    let intact = saved("c/layer.tar");
    let platform = serde_json::from_value(json!({ "os": "linux", "architecture": "amd64" })).unwrap();
    let wanted = Reference::parse("web:1").unwrap();
    let used = Vec::from_iter((0..intact.len()).filter(|at| intact[*at] != 0));
    let mut found = 0;
    for seed in 0..500 {
        let mut rng = stdx::Rng::new(seed);
        let mut bytes = intact.clone();
        bytes[used[rng.index(used.len())]] = b"./\"0a\0"[rng.index(6)];
        fs::write(&file, &bytes).unwrap();
        let Ok(layout) = Layout::open(&file, Some(&wanted)) else { continue };
        let Ok(image) = crate::Image::find(&layout, &platform) else { continue };
        for layer in &image.layers {
            let mut content = crate::Content::new(layer, layer.fetch(&layout).unwrap()).unwrap();
            let mut read = Vec::new();
            if content.read_to_end(&mut read).is_ok() {
                let mut plain = Vec::new();
                crate::decode::decoded(&mut read.as_slice()).unwrap().read_to_end(&mut plain).unwrap();
                assert!([b"1", b"2"].iter().any(|text| plain == archive(&[("a", *text)])), "seed {seed}");
                found += 1;
            }
        }
    }
    assert!(found > 50, "the mutator leaves too little intact: {found}");
}
