//! Permission to name a layer, and blob store quotas.

use api::controller::{self as endpoints, NewArtifact, NewLayers};
use api::objects::{PUSHED, PushedLayer};
use http1::Method;
use rpc::client::Body;
use rpc::{CallError, Client};
use sha2::Digest as _;
use types::access::Role;
use types::app::{Artifact, ArtifactKind};
use types::{Code, Digest};

use crate::images::{Gallery, new_image};
use crate::permissions::{outside, token};
use crate::world::{World, digest, refusal};

fn send(client: &Client, layer: &Digest, content: &str) -> Result<(), CallError> {
    client.request(&Method::Post, &format!("/layer/{layer}"), &[], Body::Bytes(content.as_bytes())).map(drop)
}

pub(crate) fn upload(client: &Client, content: &str) -> Result<Digest, CallError> {
    let layer = Digest::parse(&data_encoding::HEXLOWER.encode(&sha2::Sha256::digest(content))).unwrap();
    send(client, &layer, content).map(|()| layer)
}

fn name(client: &Client, kind: ArtifactKind, layers: &[&Digest]) -> Result<Artifact, CallError> {
    let new = new_image("a:1", &layers.iter().copied().cloned().collect::<Vec<_>>(), &[]);
    let image = new.image.clone().filter(|_| kind == ArtifactKind::Image);
    client.call(&endpoints::ARTIFACT_CREATE, &[], &NewArtifact { kind, image, ..new })
}

fn tenants(world: &World) -> [Client; 2] {
    ["blog", "shop"].map(|app| {
        world.app(app);
        outside(world.dir.path(), &token(world, app, Role::AppAdmin, &[app]))
    })
}

#[test]
fn digest_alone_gives_no_access_to_a_layer() {
    let gallery = Gallery::new();
    let [blog, shop] = tenants(&gallery.world);
    let (secret, own) = (upload(&blog, "secret").unwrap(), upload(&shop, "own").unwrap());
    name(&blog, ArtifactKind::Slug, &[&secret]).unwrap();
    let look = |client: &Client, layer: &Digest| {
        client.request(&Method::Get, &format!("/layer/{layer}"), &[], Body::None).map(drop)
    };
    // A layer of another app gets the same answers as one that does not exist.
    for layer in [&secret, &digest('c')] {
        for content in ["", "a guess"] {
            assert_eq!(refusal(send(&shop, layer, content)).code, Code::Validation);
        }
        assert!(look(&shop, layer).unwrap_err().is_not_found());
        for kind in [ArtifactKind::Slug, ArtifactKind::Image, ArtifactKind::Stack, ArtifactKind::System] {
            for layers in [&[layer][..], &[layer, &own]] {
                assert_eq!(refusal(name(&shop, kind, layers)).code, Code::PreconditionFailed, "{kind:?}");
            }
        }
    }
    upload(&shop, "secret").unwrap();
    name(&shop, ArtifactKind::Image, &[&secret, &own]).unwrap();

    // What an app has already needs no upload.
    let given = gallery.store("given");
    let new = NewArtifact { app: "shop".into(), ..new_image("given:1", std::slice::from_ref(&given), &[]) };
    gallery.world.client.call(&endpoints::ARTIFACT_CREATE, &[], &new).unwrap();
    look(&shop, &given).unwrap();
    send(&shop, &given, "").unwrap();
    name(&shop, ArtifactKind::Image, &[&given, &own]).unwrap();

    // Only stack layers may lie below a slug: nothing would ever collect others.
    assert_eq!(refusal(name(&shop, ArtifactKind::Slug, &[&given, &own])).code, Code::PreconditionFailed);
    let stack = types::stack::LayerName::ALL[0].as_str();
    shop.lines(&endpoints::STACK_LAYER, &[stack], &[], &()).unwrap().for_each(|line| drop(line.unwrap()));
    name(&shop, ArtifactKind::Slug, &[&digest('5'), &own]).unwrap();
}

#[test]
fn layers_count_against_their_app_for_as_long_as_they_are_stored() {
    let gallery = Gallery::new();
    let world = &gallery.world;
    let [blog, shop] = tenants(world);
    let colleague = outside(world.dir.path(), &token(world, "colleague", Role::AppDeploy, &["blog"]));
    let rows = || PUSHED.select(&world.store, Some).unwrap();
    let first = upload(&blog, "first").unwrap();
    let row = rows().remove(0);
    assert_eq!(row.value.bytes, 5);
    // As if it had been very large.
    PUSHED.put(&world.store, &[&row.id], &PushedLayer { bytes: 1 << 50, ..row.value }, None).unwrap();
    assert_eq!(refusal(upload(&blog, "second")).code, Code::OverLimit);
    let image = name(&blog, ArtifactKind::Image, &[&first]).unwrap();
    let slug = NewLayers { layers: vec![digest('c')], app: "blog".into(), size: 1 };
    let git_push = || world.client.call(&endpoints::IMAGE_LAYERS, &[], &slug);
    assert_eq!([refusal(upload(&colleague, "second")).code, refusal(git_push()).code], [Code::OverLimit; 2]);
    assert_eq!(rows().len(), 1, "what was refused does not count");
    let second = upload(&shop, "second").unwrap();

    let remove = |by: &Client, image: &Artifact| by.call(&endpoints::IMAGE_DELETE, &[image.id.as_str()], &());
    assert_eq!(refusal(remove(&shop, &image)).code, Code::NotFound);
    let both = outside(world.dir.path(), &token(world, "both", Role::AppDeploy, &["blog", "shop"]));
    let shared = name(&both, ArtifactKind::Image, &[&second]).unwrap();
    assert_eq!(refusal(remove(&shop, &shared)).code, Code::Forbidden);
    remove(&blog, &image).unwrap();
    upload(&blog, "third").unwrap();
    git_push().unwrap();
}
