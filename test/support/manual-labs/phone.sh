# The hosts of docs/tasks/phone.md, and what the reader does on the phone. Needs real-hosts.sh.

# web_server TEXT: prints the command.
web_server() { echo "sh -c 'echo $1 > /run/index.html; exec python3 -m http.server 80 --directory /run'"; }

# fetches HOST URL TEXT
fetches() { [ "$(on "$1" curl -s -m 3 --retry 5 --retry-all-errors "$2")" = "$3" ]; }

# times_out HOST URL
times_out() {
  on "$1" curl -s -m 2 "$2"
  [ $? = 28 ]
}

# scan_code FILE: wg-quick in place of the app. It would pass the line DNS to the real machine's resolvconf.
scan_code() {
  on phone "[ ! -e /run/wg0.conf ] || wg-quick down /run/wg0.conf; while [ -e /run/wireguard/wg0.sock ]; do sleep 0.02; done"
  on phone "umask 077; sed -n '/^DNS/d; /^\[Interface/,/^Persistent/p' $1 > /run/wg0.conf && wg-quick up /run/wg0.conf" &&
    on phone "sed -n 's/^DNS = \(.*\), /nameserver \1\nsearch /p' $1 > /run/resolv.conf"
}

reaches_nas() { fetches phone http://nas.lan/ photos; }

reaches_a_service() {
  on vps ovl run -d --network family --alias pages -- "$(web_server recipes)" &&
    on vps ovl service create wiki --network family --select pages --port 80 &&
    fetches phone http://wiki/ recipes
}

reaches_only_nas() { reaches_nas && ! on phone curl -s -m 2 http://wiki/ && ! on phone ping -c 1 -W 1 192.168.7.20; }

ovl lab up labs/home.yaml &&
  on nas "setsid -f $(web_server photos) > /dev/null 2>&1" &&
  fetches pi http://192.168.7.20/ photos
