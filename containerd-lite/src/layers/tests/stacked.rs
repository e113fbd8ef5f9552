//! Image layers that depend on the layers below them, and hostile ones that try to reach the host through them.

use std::path::PathBuf;
use std::process::Command;

use super::*;
use crate::layers::patch;

type Layer<'a> = &'a [(&'a str, EntryType, u32, &'a str)];

/// The output of `script` in an overlay of the layers, or the error of stacking them.
fn run(bench: &Bench, layers: &[Layer<'_>], script: &str) -> Result<String, String> {
    let unpacked = Vec::from_iter(layers.iter().map(|layer| bench.unpack_as(LayerForm::Image, layer).unwrap()));
    let stacked = patch::stack(&unpacked, &bench.dir.path().join(os::entropy::uuid()));
    assert_eq!(names(&bench.dir.path().join("outside")), "", "something got out");
    let [target, empty] = ["merged", "empty"].map(|name| bench.dir.path().join(name));
    [&target, &empty].iter().for_each(|path| fs::create_dir_all(path).unwrap());
    let stacked: Vec<PathBuf> = stacked.map_err(|error| error.message)?.into_iter().rev().chain([empty]).collect();
    let options = format!("lowerdir={}", Vec::from_iter(stacked.iter().map(|layer| layer.to_str().unwrap())).join(":"));
    nix::mount::mount(
        Some("overlay"),
        &target,
        Some("overlay"),
        nix::mount::MsFlags::MS_RDONLY,
        Some(options.as_str()),
    )
    .unwrap();
    let output = Command::new("sh").args(["-c", script]).current_dir(&target).output().unwrap();
    nix::mount::umount(&target).unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    Ok(Vec::from_iter(text.lines()).join(", "))
}

/// Every file with its content, and every symbolic link with its target.
const FILES: &str = "(find . -type f | xargs grep -H ''; find . -type l -printf '%p>%l\\n') | cut -c3- | LC_ALL=C sort";

#[test]
fn root_absolute_names_and_hard_links_reach_into_lower_layers() {
    if !testkit::root::granted("root_absolute_names_and_hard_links_reach_into_lower_layers") {
        return;
    }
    let bench = Bench::new();
    let base: Layer<'_> =
        &[("/", DIR, 0o700, ""), ("/usr/bin/box", FILE, 0o755, "old"), ("/bin", LINK, 0o777, "/usr/bin")];
    let upper: Layer<'_> = &[
        ("/a", HARD, 0, "/usr/bin/box"),
        ("bin/b", HARD, 0, "bin/box"),
        ("c", HARD, 0, "a"),
        ("replaced", HARD, 0, "usr/bin/box"),
        ("replaced", FILE, 0o644, "own"),
        ("usr/bin/box", FILE, 0o755, "new"),
    ];
    let wanted = "a:old, bin>/usr/bin, c:old, replaced:own, usr/bin/b:old, usr/bin/box:new";
    assert_eq!(run(&bench, &[base, upper], FILES).unwrap(), wanted);
    assert_eq!(run(&bench, &[base, upper, &[(".wh.a", FILE, 0, "")]], "ls").unwrap(), "bin, c, replaced, usr");
}

#[test]
fn root_directories_without_an_entry_keep_their_owner_and_mode() {
    if !testkit::root::granted("root_directories_without_an_entry_keep_their_owner_and_mode") {
        return;
    }
    let bench = Bench::new();
    let base = ["shared", "shared/sub", "named", "again"].map(|name| (name, DIR, 0o2770, ""));
    let upper: Layer<'_> = &[
        ("shared/sub/new/x", FILE, 0o644, ""),
        ("named/x", FILE, 0o644, ""),
        ("named", DIR, 0o711, ""),
        ("again/x", FILE, 0o644, ""),
        (".wh.again", FILE, 0, ""),
    ];
    let top: Layer<'_> = &[("shared/y", FILE, 0o644, "")];
    let seen = run(&bench, &[&base, upper, top], "stat -c '%u %a' shared shared/sub shared/sub/new named again");
    assert_eq!(seen.unwrap(), "1000 2770, 1000 2770, 0 755, 1000 711, 0 755");
}

#[test]
fn root_entries_are_written_through_the_links_of_lower_layers() {
    if !testkit::root::granted("root_entries_are_written_through_the_links_of_lower_layers") {
        return;
    }
    let bench = Bench::new();
    let base: Layer<'_> = &[
        ("usr/lib/kept", FILE, 0o644, "low"),
        ("usr/lib/gone", FILE, 0o644, "low"),
        ("usr/lib/clear/x", FILE, 0o644, "low"),
        ("usr/lib/deep", LINK, 0o777, "../share"),
        ("lib", LINK, 0o777, "usr/lib"),
        ("sbin", LINK, 0o777, "usr/lib"),
    ];
    let upper: Layer<'_> = &[
        ("lib/new", FILE, 0o644, "up"),
        ("lib/.wh.gone", FILE, 0, ""),
        ("lib/clear/.wh..wh..opq", FILE, 0, ""),
        ("lib/deep/x", FILE, 0o644, "up"),
        ("same", HARD, 0, "usr/lib/new"),
        // An entry of its own replaces the link.
        ("sbin", DIR, 0o755, ""),
        ("sbin/x", FILE, 0o644, "up"),
    ];
    let wanted =
        "lib>usr/lib, same:up, sbin/x:up, usr/lib/deep>../share, usr/lib/kept:low, usr/lib/new:up, usr/share/x:up";
    assert_eq!(run(&bench, &[base, upper], FILES).unwrap(), wanted);
    // The unpacked layer is shared with images in which it means something else.
    assert_eq!(
        run(&bench, &[&[("lib/a", FILE, 0o644, "")], &upper[..1]], "find lib -type f | sort").unwrap(),
        "lib/a, lib/new"
    );
}

#[test]
fn root_opaque_root_hides_all_lower_layers_and_repeats_are_mounted_once() {
    if !testkit::root::granted("root_opaque_root_hides_all_lower_layers_and_repeats_are_mounted_once") {
        return;
    }
    let bench = Bench::new();
    let [a, b]: [Layer<'_>; 2] = [&[("a", FILE, 0o644, "1")], &[("a", FILE, 0o644, "2"), ("b", FILE, 0o644, "2")]];
    assert_eq!(run(&bench, &[a, b, a], FILES).unwrap(), "a:1, b:2");
    assert_eq!(
        run(&bench, &[b, &[("c", FILE, 0o644, "3"), ("/.wh..wh..opq", FILE, 0, "")], a], FILES).unwrap(),
        "a:1, c:3"
    );
}

#[test]
fn root_links_of_lower_layers_never_lead_to_the_host() {
    if !testkit::root::granted("root_links_of_lower_layers_never_lead_to_the_host") {
        return;
    }
    let bench = Bench::new();
    let outside = bench.dir.path().join("outside");
    fs::write(bench.dir.path().join("secret"), "secret").unwrap();
    let mode = || fs::metadata(&outside).unwrap().mode();
    let before = mode();
    for way in [outside.to_str().unwrap(), "../../outside", "../../../outside", "way"] {
        let base: Layer<'_> = &[("way", LINK, 0o777, way)];
        let upper: Layer<'_> = &[("way/x", FILE, 0o644, "x"), ("way/d", DIR, 0o777, ""), ("way/.wh.y", FILE, 0, "")];
        assert_eq!(run(&bench, &[base, upper], "find . -name x | wc -l").unwrap(), "1", "{way}");
        let error = run(&bench, &[base, &[("stolen", HARD, 0, "way/secret")]], "").unwrap_err();
        assert!(error.contains("is not a file of a lower layer"), "{way}: {error}");
    }
    let around: Layer<'_> = &[
        ("way", LINK, 0o777, bench.dir.path().to_str().unwrap()),
        ("up", LINK, 0o777, "../.."),
        ("d", DIR, 0o755, ""),
    ];
    for target in ["way/secret", "up/secret", "/etc/passwd", "d", "/"] {
        let outcome = tar(&[("stolen", HARD, 0, target)]);
        let layer = bench.layers(outcome.clone(), TarLimits::STANDARD).ensure(&digest(&outcome), LayerForm::Image);
        let lower = bench.unpack_as(LayerForm::Image, around).unwrap();
        let stacked = layer
            .map_err(ApiError::from)
            .and_then(|layer| patch::stack(&[lower, layer], &bench.dir.path().join("patches")));
        assert!(stacked.is_err(), "{target}");
    }
    // A link that the layer itself puts at the target is followed inside the image, too.
    let base: Layer<'_> = &[("a", LINK, 0o777, "t"), ("b", LINK, 0o777, "t"), ("t", DIR, 0o755, "")];
    let upper: Layer<'_> = &[("a/out", LINK, 0o777, outside.to_str().unwrap()), ("b/out/x", FILE, 0o644, "x")];
    assert_eq!(run(&bench, &[base, upper], "find . -name x | wc -l").unwrap(), "1");
    let upper: Layer<'_> =
        &[("a/out", LINK, 0o777, outside.to_str().unwrap()), ("b/out", DIR, 0o777, ""), ("b/out/x", FILE, 0o644, "x")];
    assert!(run(&bench, &[base, upper], "").is_err());
    assert_eq!(mode(), before);
}

#[test]
fn needs_of_a_layer_are_removed_with_it() {
    let bench = Bench::new();
    let content = tar(&[("implied/x", FILE, 0o644, "x")]);
    let layers = bench.layers(content.clone(), TarLimits::STANDARD);
    let path = layers.ensure(&digest(&content), LayerForm::Image).unwrap();
    assert!(path.with_extension("needs").is_file());
    layers.collection().remove_unnamed(&BTreeSet::new(), &[], DiskSpace { free: 0, all: 1 }).unwrap();
    assert_eq!(names(&bench.dir.path().join("layers")), "");
    // A power failure can come between the two removals.
    fs::write(path.with_extension("needs"), "").unwrap();
    drop(bench.layers(content, TarLimits::STANDARD));
    assert_eq!(names(&bench.dir.path().join("layers")), "");
}
