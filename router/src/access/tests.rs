use super::*;

#[test]
fn line_quotes_what_would_mislead_and_leaves_out_what_is_not() {
    let text = r#"{"time": "T", "method": "GET", "path": "/a=b", "status": 502, "service_ms": 1.234, "bytes": 7, "request_id": "id",
        "client": "::1", "protocol": "h2", "code": "backend_closed"}"#;
    let mut line = Vec::new();
    logfmt(&mut line, "a1", &serde_json::from_str(text).unwrap()).unwrap();
    assert_eq!(
        String::from_utf8(line).unwrap(),
        "time=T level=info target=router::access msg=request app=a1 method=GET path=\"/a=b\" host=\"\" status=502 \
         service_ms=1.23 bytes=7 bytes_in=0 request_id=id client=::1 protocol=h2 code=backend_closed"
    );
}

#[test]
fn long_path_is_cut() {
    let text = cut(&"x".repeat(16_000));
    assert!(text.len() < 1_100 && text.ends_with("xx..."), "{} bytes", text.len());
}
