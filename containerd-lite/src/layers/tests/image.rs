//! Image layers: whiteouts, skipped entries and hostile archives.

use std::os::unix::fs::FileTypeExt;
use std::path::PathBuf;
use std::process::Command;

use super::*;

const IMAGE: LayerForm = LayerForm::Image;
const CHAR: EntryType = EntryType::Char;

/// The files visible through an overlay of layers, lowest first, as `NAME=CONTENT`.
fn seen(bench: &Bench, layers: &[PathBuf]) -> String {
    let target = bench.dir.path().join("merged");
    fs::create_dir_all(&target).unwrap();
    let lower: Vec<&str> = layers.iter().rev().map(|layer| layer.to_str().unwrap()).collect();
    let options = format!("lowerdir={}", lower.join(":"));
    let flags = nix::mount::MsFlags::MS_RDONLY;
    nix::mount::mount(Some("overlay"), &target, Some("overlay"), flags, Some(options.as_str())).unwrap();
    let find = "find . -type f | sort | while read -r f; do printf '%s=%s ' \"$f\" \"$(cat \"$f\")\"; done";
    let output = Command::new("sh").args(["-c", find]).current_dir(&target).output().unwrap();
    nix::mount::umount(&target).unwrap();
    String::from_utf8(output.stdout).unwrap().trim_end().to_owned()
}

#[test]
fn root_lower_layers_are_hidden_as_the_upper_one_says() {
    if !testkit::root::granted("root_lower_layers_are_hidden_as_the_upper_one_says") {
        return;
    }
    let bench = Bench::new();
    let files = ["a", "dir/x", "dir/sub/y", "opaque/x", "again/x", "file/x"];
    let lower: Vec<_> = files.iter().map(|name| (*name, FILE, 0o644, "low")).collect();
    let lower = bench.unpack_as(IMAGE, &lower).unwrap();
    let upper = |entries: &[(&str, EntryType, u32, &str)]| {
        let upper = bench.unpack_as(IMAGE, entries).unwrap();
        seen(&bench, &[lower.clone(), upper])
    };
    assert_eq!(
        upper(&[
            (".wh.a", FILE, 0, ""),
            ("dir/.wh.sub", FILE, 0, ""),
            ("opaque/.wh..wh..opq", FILE, 0, ""),
            ("opaque/new", FILE, 0o644, "up")
        ]),
        "./again/x=low ./dir/x=low ./file/x=low ./opaque/new=up"
    );
    // A whiteout means lower layers, whether it comes before or after what takes the place.
    let again = [("again/", DIR, 0o755, ""), ("again/new", FILE, 0o644, "up")];
    let file = [("file", FILE, 0o644, "up")];
    let hidden = [(".wh.again", FILE, 0, ""), (".wh.file", FILE, 0, "")];
    let wanted = "./a=low ./again/new=up ./dir/sub/y=low ./dir/x=low ./file=up ./opaque/x=low";
    assert_eq!(upper(&[&again[..], &file, &hidden].concat()), wanted);
    assert_eq!(upper(&[&hidden[..], &again, &file].concat()), wanted);
}

#[test]
fn whiteouts_reach_nothing_but_what_is_beside_them() {
    let bench = Bench::new();
    let outside = bench.dir.path().join("outside");
    for (name, rule) in [
        (".wh.", "is a whiteout without a valid target"),
        ("a/.wh..", "is a whiteout without a valid target"),
        ("a/.wh...", "is a whiteout without a valid target"),
        ("a/.wh.b/c", "is below a whiteout"),
        ("a/../.wh.b", "contains `..`"),
        ("/../.wh.b", "contains `..`"),
    ] {
        let error = bench.unpack_as(IMAGE, &[(name, FILE, 0, "")]).unwrap_err();
        assert!(error.ends_with(rule), "{name}: {error}");
    }
    // Through a link that leads out.
    for name in ["way/.wh.x", "way/.wh..wh..opq"] {
        let attempt = bench.unpack_as(IMAGE, &[("way", LINK, 0o777, outside.to_str().unwrap()), (name, FILE, 0, "")]);
        assert!(attempt.is_err(), "{name}");
    }
    // A note of an old tool is neither a file nor a whiteout.
    let path = bench.unpack_as(IMAGE, &[(".wh..wh.plnk/1.2", FILE, 0o644, "x"), ("a", FILE, 0o644, "a")]).unwrap();
    assert_eq!(names(&path), "a");
}

#[test]
fn slug_may_have_files_that_are_called_like_whiteouts() {
    let bench = Bench::new();
    let entries = [("app/.wh.x", FILE, 0o644, "mine"), ("app/x", FILE, 0o644, "x")];
    let path = bench.unpack(&entries).unwrap();
    assert_eq!(fs::read_to_string(path.join("app/.wh.x")).unwrap(), "mine");
    // The same bytes as an image are another layer.
    let other = bench.unpack_as(IMAGE, &entries).unwrap();
    assert_eq!(names(&other.join("app")), "x");
}

#[test]
fn devices_and_pipes_of_images_are_left_out() {
    let bench = Bench::new();
    let path = bench
        .unpack_as(
            IMAGE,
            &[
                ("dev/null", CHAR, 0o666, ""),
                ("dev/sda", EntryType::Block, 0o666, ""),
                ("run/initctl", EntryType::Fifo, 0o600, ""),
                ("was", FILE, 0o644, "a file"),
                ("was", CHAR, 0o666, ""),
                ("bin/su", FILE, 0o6755, ""),
            ],
        )
        .unwrap();
    assert_eq!(
        (names(&path), names(&path.join("dev")), names(&path.join("run"))),
        ("bin dev run".into(), "".into(), "".into())
    );
    assert_eq!(fs::metadata(path.join("bin/su")).unwrap().permissions().mode() & 0o7777, 0o755, "no set-uid bit");
}

#[test]
fn hidden_names_are_no_way_to_a_device() {
    let bench = Bench::new();
    // A link to a whiteout would be one itself.
    let layer = bench.unpack_as(IMAGE, &[(".wh.a", FILE, 0, ""), ("b", HARD, 0o644, "a")]).unwrap();
    let error = crate::layers::patch::stack(&[layer], &bench.dir.path().join("patches")).unwrap_err();
    assert!(error.message.contains("is not a file of a lower layer"), "{error}");
    let path = bench.unpack_as(IMAGE, &[(".wh.a", FILE, 0, ""), ("b", FILE, 0o644, "b")]).unwrap();
    let hidden = fs::symlink_metadata(path.join("a")).unwrap();
    assert!(hidden.file_type().is_char_device() && hidden.rdev() == 0, "it is the device that no driver has");
}

#[test]
fn directories_that_are_only_passed_keep_their_meaning() {
    let bench = Bench::new();
    let path = bench
        .unpack_as(IMAGE, &[("tmp/x", FILE, 0o644, ""), ("var/tmp/x", FILE, 0o644, ""), ("srv/x", FILE, 0o644, "")])
        .unwrap();
    let mode = |name: &str| fs::metadata(path.join(name)).unwrap().permissions().mode() & 0o7777;
    assert_eq!((mode("tmp"), mode("var/tmp"), mode("var"), mode("srv")), (0o1777, 0o1777, 0o755, 0o755));
}

#[test]
fn zstd_layer_is_unpacked() {
    let bench = Bench::new();
    let tar = tar(&[("a", FILE, 0o644, "compressed")]);
    let content = ruzstd::encoding::compress_to_vec(&*tar, ruzstd::encoding::CompressionLevel::Fastest);
    let path = bench.layers(content.clone(), TarLimits::STANDARD).ensure(&digest(&content), IMAGE).unwrap();
    assert_eq!(fs::read_to_string(path.join("a")).unwrap(), "compressed");
}

#[test]
fn bomb_ends_at_the_limit() {
    use std::io::Write;
    let bench = Bench::new();
    // A gigabyte of zeros in a megabyte.
    let mut packer = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
    let mut header = Header::new_gnu();
    header.set_path("zeros").unwrap();
    header.set_size(1 << 30);
    header.set_cksum();
    packer.write_all(header.as_bytes()).unwrap();
    let zeros = vec![0; 1 << 20];
    (0..1_024).for_each(|_| packer.write_all(&zeros).unwrap());
    let content = packer.finish().unwrap();
    assert!(content.len() < 2 << 20);
    let limits = TarLimits { entries: 10, bytes: 1 << 20 };
    let error = bench.layers(content.clone(), limits).ensure(&digest(&content), IMAGE).unwrap_err();
    assert!(os::text::chain(&error).ends_with("more than 1048576 bytes"), "{error}");
    assert_eq!(names(&bench.dir.path().join("layers")), "");
}
