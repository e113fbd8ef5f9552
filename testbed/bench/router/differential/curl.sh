#!/bin/bash
# curl as a client of the differential test, with the given flags. `differential.rs` describes the contract.
while read -r method url size framing; do
  case $method/$framing in
    HEAD/*) flags=(--head) ;;
    GET/* | OPTIONS/*) flags=(--request "$method") ;;
    */chunked) flags=(--data-binary @- --header Expect: --header 'Transfer-Encoding: chunked') ;;
    */expect) flags=(--data-binary @- --header 'Expect: 100-continue') ;;
    *) flags=(--data-binary @- --header Expect: --request "$method") ;;
  esac
  head -c "$size" /dev/zero | curl --silent --insecure --globoff --noproxy '*' --max-time 10 --output /dev/null \
    --write-out '%{http_code} %{size_download}%{errormsg}\n' "$@" "${flags[@]}" "$url"
done
exit 0
