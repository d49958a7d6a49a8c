#!/bin/sh
# On a lab's host: starts its daemon again with --dns, which a lab file cannot set.
set -eu
read -r pid _ </run/ovl/ovl.pid
command=$(tr '\0' ' ' <"/proc/$pid/cmdline")
kill "$pid"
while [ -e "/proc/$pid/exe" ]; do sleep 0.1; done
setsid $command --dns 127.0.0.1:8600 </dev/null >/run/with-dns.log 2>&1 &
ovl wait --for leader --for nodes=3
