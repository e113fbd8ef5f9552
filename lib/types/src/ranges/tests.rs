use stdx::Rng;

use super::*;

#[test]
fn list_is_read_as_people_and_publishers_write_it() {
    let text = "# office\r\n203.0.113.0/24, 2001:DB8::/32 ; SBL1\r\n\n::ffff:192.0.2.7\t203.0.113.0/24";
    assert_eq!(text.parse::<Ranges>().unwrap().texts(), ["192.0.2.7", "203.0.113.0/24", "2001:db8::/32"]);
    for (bad, cause) in [
        ("203.0.113.7/2", "write 192.0.0.0/2"),
        ("10.0.0.0/33", "not an address"),
        ("office.example", "not an address"),
        ("10.0.0.1;10.0.0.2", "with commas"),
    ] {
        assert!(bad.parse::<Ranges>().unwrap_err().contains(cause), "{bad}");
    }
}

#[test]
fn versions_of_ip_stay_apart() {
    let has = |ranges: &str, address: &str| ranges.parse::<Ranges>().unwrap().contains(address.parse().unwrap());
    assert!(has("0.0.0.0/0", "255.255.255.255") && has("::/0", "ffff::1"));
    assert!(!has("0.0.0.0/0", "::1") && !has("::/0", "0.0.0.1"));
}

#[test]
fn search_agrees_with_a_comparison_of_each_range() {
    for seed in 0..200 {
        let mut rng = Rng::new(seed);
        let (network, length) = if seed % 2 == 0 { ("255.255.255.", 32) } else { ("::", 128) };
        let address = |low: u64| if length == 32 { format!("{network}{low}") } else { format!("{network}{low:x}") };
        let drawn = Vec::from_iter((0..rng.below(30)).map(|_| (rng.below(256), rng.below(6))));
        let range = |(low, free): &(u64, u64)| Range::around(&format!("{}/{}", address(*low), length - free)).unwrap();
        let ranges = Ranges::new(drawn.iter().map(range).collect());
        for low in 0..256 {
            let expected = drawn.iter().any(|(start, free)| start >> free == low >> free);
            assert_eq!(ranges.contains(address(low).parse().unwrap()), expected, "{low} in {ranges:?}");
        }
    }
}

#[test]
fn fuzz_ranges_print_what_they_read() {
    let mut accepted = 0;
    for seed in 0..5_000 {
        let mut rng = Rng::new(seed);
        let mut bytes = b"10.1.0.0/16,::ffff:1.2.3.0/120 2001:db8::/32 # a".to_vec();
        for _ in 0..=rng.below(3) {
            let at = rng.index(bytes.len());
            bytes[at] = b"0189f:./,;# \n\xc3"[rng.index(14)];
        }
        let Ok(ranges) = String::from_utf8_lossy(&bytes).parse::<Ranges>() else { continue };
        assert_eq!(ranges.texts().join(",").parse(), Ok(ranges.clone()));
        assert!(ranges.beyond(&ranges).is_empty());
        accepted += 1;
    }
    assert!(accepted > 100);
}
