//! Peers, and the virtual addresses that lead to them.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};

use net::{ANY_PORT, Network};
use testkit::root::granted;

use crate::world::{Host, Namespace, SOON, at, job, options};

const VIRTUAL: Ipv4Addr = Ipv4Addr::new(240, 0, 0, 7);

fn lead_to(network: &Network, jobs: &[Ipv4Addr]) {
    let open = jobs.iter().map(|job| SocketAddrV4::new(*job, ANY_PORT)).collect();
    network.link([("web".to_owned(), open)].into()).unwrap();
    network.translate([("web".to_owned(), [(VIRTUAL, jobs.to_vec())].into())].into()).unwrap();
}

#[test]
fn root_virtual_address_follows_its_jobs_on_every_port_across_restarts() {
    if !granted("root_virtual_address_follows_its_jobs_on_every_port_across_restarts") {
        return;
    }
    let host = Host::new();
    let network = host.open(options(&[])).unwrap();
    let [web, old, new, stranger] = [(); 4].map(|()| Namespace::new());
    let old_ip = network.attach(&job(1), "db", old.holder).unwrap().ip;
    let new_ip = network.attach(&job(2), "db", new.holder).unwrap().ip;
    network.attach(&job(3), "other", stranger.holder).unwrap();
    lead_to(&network, &[old_ip]);
    let web_ip = network.attach(&job(4), "web", web.holder).unwrap().ip;
    let [old_server, new_server] = [&old, &new].map(|job| job.listen("0.0.0.0:5432"));
    let mut open = web.reach(&old_server, at(VIRTUAL, &old_server));
    assert_eq!(open.seen_as.ip(), web_ip);
    stranger.cannot_reach(at(old_ip, &old_server));
    web.cannot_reach(at(new_ip, &new_server));

    let receiver = old.run(|| UdpSocket::bind("0.0.0.0:8125").unwrap());
    receiver.set_read_timeout(Some(SOON)).unwrap();
    web.run(|| UdpSocket::bind("0.0.0.0:0").unwrap().send_to(b"hit", (VIRTUAL, 8125)).unwrap());
    assert_eq!(receiver.recv(&mut [0; 8]).unwrap(), 3);

    drop(network);
    let network = host.open(options(&[])).unwrap();
    assert_eq!(network.group_of(web_ip).as_deref(), Some("web"));
    lead_to(&network, &[new_ip]);
    web.reach(&new_server, at(VIRTUAL, &new_server));
    open.exchange();

    lead_to(&network, &[old_ip, new_ip]);
    let peers = (0..100).map(|_| web.connect(at(VIRTUAL, &new_server), SOON).unwrap()).collect::<Vec<_>>();
    let counts = [&old_server, &new_server].map(|server| {
        server.set_nonblocking(true).unwrap();
        server.incoming().map_while(Result::ok).count()
    });
    assert!(counts.iter().all(|count| *count > 0), "{counts:?} of {}", peers.len());

    lead_to(&network, &[]);
    assert_eq!(web.connect(at(VIRTUAL, &new_server), SOON).unwrap_err().kind(), ErrorKind::ConnectionRefused);
    network.detach(&job(4)).unwrap();
    assert_eq!(network.group_of(web_ip), None);
}
