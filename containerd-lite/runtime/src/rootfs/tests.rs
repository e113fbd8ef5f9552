use super::*;

/// The way of kernels before 6.15, which this kernel takes too when asked.
#[test]
fn root_attached_layers_make_the_same_overlay() {
    if !testkit::root::granted("root_attached_layers_make_the_same_overlay") {
        return;
    }
    let dir = testkit::TempDir::new("rt-attach");
    for name in ["low", "high", "upper", "work"] {
        fs::create_dir(dir.path().join(name)).unwrap();
        fs::write(dir.path().join(name).join(name), name).unwrap();
        fs::write(dir.path().join(name).join("both"), name).unwrap();
    }
    fs::remove_file(dir.path().join("upper/both")).unwrap();
    fs::remove_dir_all(dir.path().join("work")).unwrap();
    fs::create_dir(dir.path().join("work")).unwrap();
    let ids = Ids { namespace: UserNamespace::Host, user: None };
    let upper = Upper::Dirs { upper: dir.path().join("upper"), work: dir.path().join("work") };
    for upper in [upper, Upper::Memory { size_bytes: 1 << 20 }, Upper::None] {
        let changes = changes(&upper, &ids).unwrap();
        let layers = ["low", "high"].map(|name| bind(&dir.path().join(name), Ownership::Host, &ids).unwrap());
        let mount = in_private_mounts(|| overlay_of_attached(&layers, changes.as_ref())).unwrap();
        use std::os::fd::AsRawFd;
        let path = PathBuf::from(format!("/proc/self/fd/{}", mount.as_raw_fd()));
        assert_eq!(fs::read_to_string(path.join("both")).unwrap(), "high");
        assert_eq!(fs::read_to_string(path.join("low")).unwrap(), "low");
        assert_eq!(fs::write(path.join("new"), "x").is_ok(), !matches!(upper, Upper::None));
    }
    assert!(dir.path().join("upper/new").exists());
    assert!(matches!(
        changes(&Upper::Dirs { upper: dir.path().join("upper"), work: dir.path().join("work") }, &ids),
        Err(CreateError::StaleWork { .. })
    ));
}

/// An image has up to 128 layers, and its host may add one for each.
#[test]
fn root_many_layers_are_mounted_both_ways() {
    use std::os::fd::AsRawFd;
    if !testkit::root::granted("root_many_layers_are_mounted_both_ways") {
        return;
    }
    let dir = testkit::TempDir::new("rt-many");
    let paths = Vec::from_iter((0..256).map(|number| dir.path().join(number.to_string())));
    for (number, path) in paths.iter().enumerate() {
        fs::create_dir(path).unwrap();
        fs::write(path.join(format!("file-{number}")), "").unwrap();
        fs::write(path.join("top"), number.to_string()).unwrap();
    }
    let ids = Ids { namespace: UserNamespace::Host, user: None };
    let [upper, work] = ["with,comma", "work"].map(|name| dir.path().join(name));
    [&upper, &work].iter().for_each(|path| fs::create_dir(path).unwrap());
    let changes = changes(&Upper::SelfContained { upper, work }, &ids).unwrap();
    let layers = Vec::from_iter(paths.iter().map(|path| bind(path, Ownership::Host, &ids).unwrap()));
    let attached = in_private_mounts(|| overlay_of_attached(&layers, changes.as_ref())).unwrap();
    let preferred = overlay(&paths, &Upper::Memory { size_bytes: 1 << 20 }, Ownership::Host, &ids).unwrap();
    for mount in [attached, preferred] {
        let root = PathBuf::from(format!("/proc/self/fd/{}", mount.as_raw_fd()));
        assert_eq!(fs::read_to_string(root.join("top")).unwrap(), "255");
        assert_eq!(fs::read_dir(&root).unwrap().count(), 257);
        fs::write(root.join("new"), "x").unwrap();
    }
}
