//! The cost of a write, end to end. Times are printed only; `cargo xtask bench store` measures them.

use crate::cluster::Member;

#[test]
fn put_costs_one_revision() {
    let member = Member::start();
    let client = member.client();
    let first = client.put("warm", b"up", None).unwrap();
    let (start, before) = (os::clock::now(), testkit::cpu());
    const PUTS: u32 = 500;
    for n in 0..PUTS {
        assert_eq!(client.put(&format!("k/{n}"), &[b'x'; 256], None).unwrap(), first + 1 + u64::from(n));
    }
    let (wall, spent) = (os::clock::now().since(start) / PUTS, (testkit::cpu() - before) / PUTS);
    println!("put: {wall:?} wall, {spent:?} CPU of all tests that ran meanwhile");
}
