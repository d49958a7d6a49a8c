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
