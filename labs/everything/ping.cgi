#!/bin/sh
# Every workload of the lab serves this page: the names that answer its first ping.
printf 'Content-Type: text/plain\r\n\r\n'
for name in process docker guest podman ctr; do
  ping -c 1 -W 5 "$name" >/dev/null 2>&1 && printf ' %s' "$name"
done
echo
