use super::*;

#[test]
fn sizes_are_read_in_every_usual_form() {
    for text in ["1.5G", "1536M", "1536Mi", "1536MiB", "1536mb", "1.5 GB", " '1.5g' ", "1610612736", "1610612736B"] {
        assert_eq!(bytes(text), Ok(1536 << 20), "{text}");
    }
    assert_eq!(bytes(".5T"), Ok(512 << 30));
    assert_eq!(bytes("0.1K"), Ok(102));
    for text in ["", "G", ".", "1,5G", "1.5", "1.2.3M", "-1G", "1X", "1GG", "1G 2M", "99999999999T", "1e3"] {
        assert!(bytes(text).is_err(), "{text}");
    }
    assert_eq!(
        bytes("1,5G").unwrap_err().to_string(),
        "\"1,5G\" is not a size; write it like 512M, 1.5G, 64MB or 512Mi"
    );
}

#[test]
fn sizes_are_formatted() {
    let measured = [0, 999, 1_050, 45_290_000, 3_000_000_000].map(format_size);
    assert_eq!(measured, ["0 B", "999 B", "1.0 kB", "45.2 MB", "3.0 GB"]);
    assert_eq!([64 << 20, 1 << 30, 1536 << 20].map(format_binary_size), ["64 MB", "1 GB", "1.5 GB"]);
    assert_eq!([1536 << 20, 2 << 30, 1000, 0].map(format_limit), ["1536M", "2G", "1000", "0"]);
}

#[test]
fn durations_are_read_in_every_usual_form() {
    for text in ["90", "90s", "90S", "1m30s", "1m 30s", "1.5min", "1 minute 30 seconds", "90000ms", "0.025h"] {
        assert_eq!((millis(text), seconds(text)), (Ok(90_000), Ok(90)), "{text}");
    }
    assert_eq!(millis("1w2d"), Ok(9 * 86_400_000));
    assert_eq!(millis("1.5"), Ok(1_500));
    assert!(seconds("1500ms").is_err());
    for text in ["", "s", "1m30", "30s1m", "1m1m", "6M", "0.5ms", "-1s", "1:30", "soon", "99999999999999999w"] {
        assert!(millis(text).is_err(), "{text}");
    }
}

#[test]
fn cpu_is_read_in_cores_and_millicores() {
    for text in ["0.5", ".5", "500m", "0.500"] {
        assert_eq!(millicores(text), Ok(500), "{text}");
    }
    for text in ["", "x", "1.2345", "0.5m", "500M", "0,5", "50%"] {
        assert!(millicores(text).is_err(), "{text}");
    }
}

#[test]
fn switches_are_read_in_any_letter_case_and_never_guessed() {
    assert_eq!(["True", "\"enabled\"", "YES", "1"].map(switch), [const { Ok(true) }; 4]);
    assert_eq!(["False", "'false'", "Off", "0"].map(switch), [const { Ok(false) }; 4]);
    assert!(switch("").is_err() && switch("maybe").is_err());
}
