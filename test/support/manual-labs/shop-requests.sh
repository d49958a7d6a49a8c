#!/bin/sh
# Waits for 20 more requests of the user in labs/shop.yaml, and fails if any request has failed since the lab's start.
set -e
next=$(ovl lab exec host-2 -- ovl logs -f --tail 0 user | head -20 | grep -cx ok)
test "$next" = 20
test "$(ovl lab exec host-2 -- ovl logs user | sort -u)" = ok
