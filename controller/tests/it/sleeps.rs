//! Process types that sleep and wake.

use api::controller::{self as endpoints, NewRelease, NewScale};
use api::discovery::{LOADS, Load, WANTED};
use testkit::wait_until;
use types::app::{ProcessSpec, Release, Wake};
use types::job::HealthCheck;
use types::readiness::Answer;
use types::{Code, ServiceName};

use crate::world::{LIMIT, World, map, refusal};

fn scale(world: &World, release: &Release, kind: &str, count: u32, idle_s: u32) -> Result<(), rpc::CallError> {
    let (new_processes, wake) = ([(kind.parse().unwrap(), count)].into(), [(kind.parse().unwrap(), idle_s)].into());
    let new = NewScale { new_processes, wake, ..NewScale::default() };
    world.client.call(&endpoints::SCALE, &["blog", release.id.as_str()], &new).map(drop)
}

/// The routers' report on the app's service.
fn tell(world: &World, waiting: u64) {
    LOADS.put(&world.store, &["blog-web", "h1-router"], &Load { waiting, ..Load::default() }, None).unwrap();
}

/// The services that routers let requests wait for.
fn wanted(world: &World) -> Vec<ServiceName> {
    WANTED.select(&world.store, Some).unwrap().into_iter().flat_map(|row| row.value).collect()
}

#[test]
fn process_type_that_sleeps_wakes_for_whoever_waits_in_its_newest_release() {
    let world = World::new();
    world.app("blog");
    let first = world.release("blog", &["web", "worker"], &[]);
    world.ended(&world.deploy("blog", &first).unwrap());
    world.scale("blog", &first, &[("web", 2)]);
    world.wait_up("blog", &first, 2);
    scale(&world, &first, "web", 0, 60).unwrap();
    wait_until("nothing runs", LIMIT, || world.jobs("blog").is_empty().then_some(()));
    let app = world.client.call(&endpoints::APP, &["blog"], &()).unwrap();
    assert_eq!(app.wake.values().copied().collect::<Vec<_>>(), [Wake { count: 2, idle_s: 60 }]);
    assert_eq!(wanted(&world).len(), 1, "requests for it are to wait");

    // A new release must show that it starts.
    let code = world.release("blog", &["web", "worker"], &[]);
    world.ended(&world.deploy("blog", &code).unwrap());
    world.wait_up("blog", &code, 2);
    scale(&world, &code, "web", 0, 60).unwrap();
    wait_until("nothing runs", LIMIT, || world.jobs("blog").is_empty().then_some(()));

    // A rollback wakes nobody.
    let second = first;
    world.ended(&world.deploy("blog", &second).unwrap());
    assert_eq!((world.jobs("blog").len(), wanted(&world).len()), (0, 1));

    tell(&world, 1);
    world.wait_up("blog", &second, 2);
    tell(&world, 0);

    // Who says a count without a word of sleep means it.
    world.scale("blog", &second, &[("web", 0)]);
    wait_until("nothing runs", LIMIT, || world.jobs("blog").is_empty().then_some(()));
    assert_eq!(wanted(&world), []);
    tell(&world, 1);
    let deaf = NewRelease {
        app_id: "blog".into(),
        artifacts: second.artifacts.iter().map(ToString::to_string).collect(),
        processes: [("worker".parse().unwrap(), ProcessSpec::default())].into(),
        ..NewRelease::default()
    };
    let deaf = world.client.call(&endpoints::RELEASE_CREATE, &[], &deaf).unwrap();
    let refused = refusal(scale(&world, &deaf, "worker", 0, 60));
    assert_eq!(
        (refused.code, refused.message.contains("worker of blog receives no requests")),
        (Code::Validation, true)
    );
    let refused = refusal(scale(&world, &second, "web", 0, 5));
    assert!(refused.message.contains("it must be from 30"), "{refused}");
    assert!(world.jobs("blog").is_empty(), "it stays off, whoever waits");
}

#[test]
fn process_type_that_sleeps_wakes_while_its_app_is_deployed() {
    let world = World::new();
    world.app("blog");
    let first = world.release("blog", &["web", "worker"], &[]);
    world.ended(&world.deploy("blog", &first).unwrap());
    world.scale("blog", &first, &[("web", 2), ("worker", 1)]);
    world.wait_up("blog", &first, 3);
    scale(&world, &first, "web", 0, 60).unwrap();
    world.wait_up("blog", &first, 1);

    // Its new worker never comes up, so that it goes on until somebody ends it.
    let stuck = world.release("blog", &["web", "worker"], &[("BEHAVE", "never")]);
    let deployment = world.deploy("blog", &stuck).unwrap();
    tell(&world, 1);
    let is_awake = |jobs: &[endpoints::Job]| {
        jobs.iter().filter(|job| job.process_type.as_str() == "web" && job.state == "up").count() == 2
    };
    wait_until("two web jobs of the old release", LIMIT, || is_awake(&world.jobs("blog")).then_some(()));
    let now = world.client.call(&endpoints::DEPLOYMENT, &[deployment.id.as_str()], &()).unwrap();
    assert!(!now.status.is_final(), "{now:?}");
    assert_eq!(now.processes.values().sum::<u32>(), 3, "the new release is to have as many");

    let by = endpoints::AbortDeployment { by: "carol".into() };
    world.client.call(&endpoints::DEPLOYMENT_ABORT, &[deployment.id.as_str()], &by).unwrap();
    world.ended(&deployment);
    assert!(is_awake(&world.wait_up("blog", &first, 3)), "going back leaves them awake");
}

#[test]
fn new_release_of_a_sleeping_app_is_compared_with_the_answer_that_it_came_up_with() {
    let world = World::new();
    world.app("blog");
    let mut like = world.release("blog", &["web"], &[]);
    like.processes.values_mut().for_each(|spec| spec.ports[0].check = Some(HealthCheck::unconfigured()));
    let [first, second] = ["answer", "never"].map(|behaviour| {
        let new = NewRelease {
            app_id: "blog".into(),
            artifacts: like.artifacts.iter().map(ToString::to_string).collect(),
            env: map(&[("BEHAVE", behaviour)]),
            processes: like.processes.clone(),
            ..NewRelease::default()
        };
        world.client.call(&endpoints::RELEASE_CREATE, &[], &new).unwrap()
    });
    world.ended(&world.deploy("blog", &first).unwrap());
    scale(&world, &first, "web", 0, 60).unwrap();
    wait_until("nothing runs", LIMIT, || world.jobs("blog").is_empty().then_some(()));
    let request_of = |release: &Release| {
        wait_until("a job of the release", LIMIT, || {
            let mut specs = api::cell::CLAIMS.select(&world.store, |row| Some(row.value.spec)).unwrap().into_iter();
            specs.find(|spec| spec.release.as_ref() == Some(&release.id))?.service?.first_request
        })
    };

    // A job that wakes is compared with that answer too.
    scale(&world, &first, "web", 1, 60).unwrap();
    assert_eq!(request_of(&first).usual_answer, Some(Answer::Status(200)));
    scale(&world, &first, "web", 0, 60).unwrap();
    wait_until("nothing runs", LIMIT, || world.jobs("blog").is_empty().then_some(()));

    world.deploy("blog", &second).unwrap();
    let request = request_of(&second);
    assert_eq!((request.replaces, request.earlier_answer), (Some(first.id), Some(Answer::Status(200))));
}
