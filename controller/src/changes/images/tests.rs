use std::time::Duration;

use types::app::{ArtifactKind, ImageOrigin};

use super::*;
use crate::loops::garbage::tests::Fixture;

fn image(fixture: &Fixture, id: &str, age: Duration) {
    let slug = fixture.artifact(id, id.as_bytes(), age);
    let image = Image {
        groups: vec![7],
        stop_signal: Some(3),
        ..Image::new(format!("{id}:1"), slug.layers[1].clone(), ImageOrigin::Registry)
    };
    let artifact =
        Artifact { kind: ArtifactKind::Image, layers: vec![slug.layers[1].clone()], image: Some(image), ..slug };
    ARTIFACTS.put(fixture.store(), &[id], &artifact, None).unwrap();
}

#[test]
fn idle_images_go_when_they_are_old_or_too_many() {
    let fixture = Fixture::new();
    image(&fixture, "ancient", IMAGE_AGE * 2);
    image(&fixture, "used", IMAGE_AGE * 2);
    fixture.release(&ARTIFACTS.get(fixture.store(), &["used"]).unwrap().unwrap().value);
    // Newest last, as they are pulled.
    let ids: Vec<String> = (0..IMAGES_MAX + 2).map(|number| format!("image{number:02}")).collect();
    ids.iter().for_each(|id| image(&fixture, id, IMAGE_GRACE * 2));
    image(&fixture, "young", Duration::ZERO);
    collect(&fixture.controller).unwrap();
    let left: Vec<String> = ARTIFACTS.select(fixture.store(), |row| Some(row.id)).unwrap().into_iter().collect();
    let room = BlobClient::service(&fixture.controller.run_dir).status().unwrap();
    let short = room.free_bytes < room.all_bytes / 100 * IMAGE_ROOM_PERCENT;
    let idle: &[String] = if short { &[] } else { &ids[2..] };
    assert_eq!(left, [idle, &["used".to_owned(), "young".to_owned()]].concat());
}

#[test]
fn base_image_in_regular_use_outlives_its_age() {
    let fixture = Fixture::new();
    ["base", "forgotten"].into_iter().for_each(|id| image(&fixture, id, IMAGE_AGE * 2));
    note_use(&fixture.controller, &ArtifactId::parse("base").unwrap()).unwrap();
    IMAGE_USES.put(fixture.store(), &["forgotten"], &1, None).unwrap();
    collect(&fixture.controller).unwrap();
    let left: Vec<String> = ARTIFACTS.select(fixture.store(), |row| Some(row.id)).unwrap().into_iter().collect();
    assert_eq!(left, ["base"]);
    assert_eq!(IMAGE_USES.count(fixture.store(), &[]).unwrap(), 1);
}

#[test]
fn import_stays_until_a_newer_one_takes_its_name_in_the_same_app() {
    let fixture = Fixture::new();
    for (id, app) in [("elsewhere", "b"), ("superseded", "a"), ("newest", "a")] {
        let slug = fixture.artifact(id, id.as_bytes(), IMAGE_AGE * 2);
        let image =
            Image { scope: ImageScope::Apps, ..Image::new("web:1".into(), slug.layers[1].clone(), ImageOrigin::File) };
        let apps = [AppId::parse(app).unwrap()].into();
        let artifact = Artifact { kind: ArtifactKind::Image, image: Some(image), apps, ..slug };
        ARTIFACTS.put(fixture.store(), &[id], &artifact, None).unwrap();
    }
    collect(&fixture.controller).unwrap();
    let left: Vec<String> = ARTIFACTS.select(fixture.store(), |row| Some(row.id)).unwrap().into_iter().collect();
    assert_eq!(left, ["elsewhere", "newest"]);
}
