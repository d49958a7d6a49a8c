# The cluster of docs/operate/lost-access.md before the losses, and the page's hidden checks. Needs real-hosts.sh.

with_token() { on host-1 ovl --api-url http://127.0.0.1:8500 --api-token-file "$1.token" "${@:2}"; }

is_refused() {
  with_token "$1" node ls
  [ $? = 5 ]
}

is_left_out() {
  stop_daemon "$1"
  on host-1 ovl authority rotate
  [ $? = 4 ] && on host-1 ovl authority rotate --without "$1" && on host-1 ovl ping -c 1 web db
}

joins_again() {
  start_daemon "$1" join 192.168.1.1 --token "$(on host-1 ovl token create --uses 1)" &&
    stop_daemon "$1" && start_daemon "$1" join && on "$1" ovl ping -c 1 db web
}

ovl lab up test-labs/lost-access.yaml &&
  on host-1 'ovl token rm $(ovl token ls -q)' &&
  on laptop ovl token create --access write --name ci --ttl 720h > ci.token &&
  on host-1 ovl token create --access write --name alice --ttl 720h > alice.token &&
  with_token alice token create --access write --name spare --ttl 720h > spare.token &&
  on host-2 ovl attach --network shop --wireguard bob-laptop &&
  on laptop ovl down &&
  stands_for f98c19da5b22 "$(cut -d . -f 3 alice.token)"
