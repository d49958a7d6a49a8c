# Refuses an upgrade in a cluster with other members before #OLDEST_VERSION#, unless a member has #CLUSTER_VERSION# already.
# The new executable is not unpacked yet, so this repeats `checkUpgradePath` with the installed one, named by $program.
# Without a daemon that answers, as in an upgrade of all nodes at once, nothing is checked.
own=$(env -i "$program" status --json 2>/dev/null | awk -F '"' '/^    "name"/ && !found++ { print $4 }')
too_old=$(env -i "$program" node ls --json 2>/dev/null | awk -F '"' -v own="$own" '
  function rank(version, part) { split(version, part, /[.-]/); return (part[1] * 1000 + part[2]) * 1000 + part[3] }
  /^    "/ { node[$2] = $4 }
  /^  }/ && node["state"] != "left" {
    if (rank(node["version"]) >= rank("#CLUSTER_VERSION#")) has_begun = 1
    if (rank(node["version"]) < rank("#OLDEST_VERSION#") && node["name"] != own)
      names = names (names ? ", " : "") node["name"] " (" node["version"] ")"
  }
  END { if (!has_begun) print names }')
if [ -n "$too_old" ]; then
  echo "ovl: cannot install #CLUSTER_VERSION#: it works only with #OLDEST_VERSION# or later, and these nodes are older: $too_old" >&2
  echo 'hint: #UPGRADE_WAYS#' >&2
  exit 1
fi

# The rest repeats the other checks of `checkUpgrade`: a node with a public address no longer sends unencrypted VXLAN.
ask() { env -i "$program" "$@" --json 2>&1; }
is_off() {
  systemctl cat ovl 2>/dev/null | grep -q -e "--$1=false" ||
    ask config show | tr -d ' \n' | grep -q "\"key\":\"$1\",[^}]*\"value\":false,\"origin\":\"file\""
}
refuse() {
  echo "ovl: cannot upgrade: traffic between public addresses needs WireGuard, but $1" >&2
  echo "hint: nothing was replaced; $2, or accept clear text: set \`prefer-tunnel: false\` in #CONFIG_PATH#" >&2
  exit 1
}
# Nothing listens at the port yet, so a host that a datagram reaches answers with an ICMP error.
is_port_open() {
  LC_ALL=C bash -c 'exec 3<>"/dev/udp/$1/#TUNNEL_PORT#"; for try in 1 2 3; do printf ovl >&3; read -r -t 1.1 <&3; done' \
    - "$1" 2>&1 | grep -q 'Connection refused'
}
case $(ask status | awk -F '"' '/^    "address"/ && !found++ { print $4 }') in
  '' | 10.* | 127.* | 169.254.* | 192.168.* | 172.1[6-9].* | 172.2[0-9].* | 172.3[01].* | f[cd]??:*) exit 0 ;;
  100.6[4-9].* | 100.[7-9][0-9].* | 100.1[01][0-9].* | 100.12[0-7].*) exit 0 ;;
esac
peers=$(ask status | awk -F '"' '/^      "node"/ { node = $4 } /^      "kind": "vxlan"/ { print node }')
if [ -z "$peers" ] || is_off prefer-tunnel; then exit 0; fi

# A dry run that makes a network secure asks each of its nodes for WireGuard.
errors=$(ask network ls --all-tenants | awk -F '"' '/^    "name"/ { name = $4 } /^    "tenant"/ { print name, $4 }' |
  while read -r network tenant; do
    ask export "$network" --tenant "$tenant" | sed '1s/$/"name":"upgrade-check",/; 3s/{/{"secure":true,/' |
      ask apply - --dry-run --adopt --tenant "$tenant" | tr -d '\n' |
      sed -n "s/.*\"error\": *{[^}]*\"message\": *\"\([^\"]*\).*/$network \1\n/p"
  done)
lacking=$(echo "$errors" | sed -n 's/.*\(WireGuard is missing on .*\)/\1/p' | head -n 1)
[ -z "$lacking" ] || refuse "$lacking" 'install the package wireguard-go there'
[ -z "$errors" ] || echo "$errors" | while read -r network error; do
  echo "warning: network $network moves to the tunnel, and cannot be checked for that: ${error##*: };" \
    'run `ovl doctor` on its nodes, and install wireguard-go where WireGuard is missing' >&2
done

for peer in $peers; do
  view=$(ask node inspect "$peer")
  case $view in *'"tunnel"'*) continue ;; esac
  is_port_open "$(echo "$view" | awk -F '"' '$2 == "address" && !found++ { print $4 }')" && continue
  why="UDP port #TUNNEL_PORT# of $peer seems closed"
  remedy="allow UDP port #TUNNEL_PORT# between all nodes, also in a provider's firewall"
  if is_off fallback; then refuse "$why, and this node has --no-fallback" "$remedy"; fi
  echo "warning: $why: until it opens, traffic to there is slower, and needs a running server; $remedy" >&2
done
