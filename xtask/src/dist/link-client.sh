#!/bin/sh
# Links the client without the unwind tables of its Rust code, which are a tenth of its size. It aborts on a panic and has no
# symbols, so it needs none, but optimizing across crates brings them back. Those of the C library stay: its unwinder aborts without them.
set -eu
for argument; do
  case $argument in
    *.rcgu.o) objcopy --remove-section=.eh_frame "$argument" ;;
  esac
done
exec cc "$@"
