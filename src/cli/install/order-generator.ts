/**
 * The systemd generator (systemd.generator(7)) that orders managers of containers and guests after ovl, so that they also
 * stop before it. `Before=` in the unit cannot do this: it takes neither templates nor the names that users give to their
 * units, and a drop-in cannot undo it where ovl must start after a manager, such as one that runs its etcd.
 * On a host that is attached to a secure network, the generator also orders the host's guard before the network.
 */
import { BOOT_GUARD_PATH, BOOT_GUARD_UNIT, ORDER_DROP_IN } from "../../agent/host/unit-names.ts"
import { shellWord } from "../../base/shell-word.ts"
import { UNIT_NAME } from "../../linux/host/installed-service.ts"
import { HEAD, unitWord } from "./unit-files.ts"

export const GENERATOR_PATH = "/etc/systemd/system-generators/ovl-order"

/**
 * The services and templates of known container and guest managers, without `.service`. A name that the host does not
 * have has no effect.
 */
const MANAGERS = [
  "docker snap.docker.dockerd containerd crio nomad",
  "kubelet k3s k3s-agent rke2-server rke2-agent k0scontroller k0sworker",
  "podman podman-restart podman-kube@",
  "libvirtd virtqemud virtlxcd virtchd libvirt-guests pve-guests",
  "lxc lxc@ lxd snap.lxd.daemon incus incus-startup systemd-nspawn@ systemd-vmspawn@",
]

/** A unit that the administrator wrote counts as a container or guest manager if it runs one of these programs. */
const PROGRAMS = "podman|podman-compose|nerdctl|ctr|lxc-start|systemd-nspawn|virsh|qemu-system-[a-z0-9_]+|qemu-kvm"

/**
 * A POSIX awk program that prints the units to start after ovl. Its input names the files of units, of drop-ins and of
 * Quadlet (podman-systemd.unit(5)). An instance counts as its template.
 */
const SELECT_UNITS = String.raw`
function unitOf(name) {
  sub(/\.(container|kube)$/, ".service", name)
  sub(/\.pod$/, "-pod.service", name)
  sub(/\.network$/, "-network.service", name)
  sub(/@.*\./, "@.", name)
  return name
}
function order(first, second) { earlier[second] = earlier[second] " " first }
function visit(unit,    names, i) {
  if (unit in precedesOvl || unit ~ /^(shutdown|umount|final|multi-user)\.target$/) return
  precedesOvl[unit] = 1
  for (i = split(earlier[unit], names, " "); i > 0; i--) visit(names[i])
}
function setting(unit, key, value, isLocal,    words, i) {
  if (key == "Network") sub(/:.*/, "", value)
  for (i = split(value, words, " "); i > 0; i--) {
    if (key ~ /^(After|Network|Pod)$/) order(unitOf(words[i]), unit)
    # A target starts after the units that it wants.
    if (key == "Before" || (key ~ /^(WantedBy|RequiredBy)$/ && words[i] ~ /\.target$/)) order(unit, unitOf(words[i]))
  }
  if (key == "ServiceName") {
    manager[unit] = words[1] ".service"
    order(unit, manager[unit])
    order(manager[unit], unit)
  }
  if (isLocal && key == "ExecStart" && (" " value " ") ~ "[ /-](${PROGRAMS}) ") manager[unit] = unit
  if ((key "=" value " ") ~ /(^Network|--net|--network)[= ]host /) usesHostNetwork[unit] = 1
}
{
  depth = split($0, path, "/")
  name = path[depth]
  if (name ~ /\.conf$/) name = substr(path[depth - 1], 1, length(path[depth - 1]) - 2)
  unit = unitOf(name)
  if (name ~ /.\.(container|kube|pod|network)$/ && !(unit in manager)) manager[unit] = unit
  while ((getline line < $0) > 0) {
    if (line ~ /^[ \t]*[#;]/) continue
    while (sub(/\\$/, " ", line) && (getline more < $0) > 0) line = line more
    key = substr(line, 1, index(line, "=") - 1)
    gsub(/[ \t]/, "", key)
    setting(unit, key, substr(line, index(line, "=") + 1), $0 !~ "^/usr/lib/")
  }
  close($0)
}
END {
  visit("${UNIT_NAME}")
  visit("basic.target")
  for (i = split(managers, names, " "); i > 0; i--) manager[names[i] ".service"] = names[i] ".service"
  for (unit in manager) if (!(unit in precedesOvl) && !(unit in usesHostNetwork)) print manager[unit]
}`

/** Returns the part of the script that guards an attached host. On other hosts nothing starts the unit. */
function bootGuardScript(program: string): string {
  return `# A host that is attached to a secure network must not send that network's packets by its default route.
cat >"$output/${BOOT_GUARD_UNIT}" <<'END'
[Service]
Type=oneshot
RemainAfterExit=yes
TimeoutStartSec=90
ExecStart=${unitWord(program)} __guard-host

[Unit]
Description=ovl guard of a host on a secure network
DefaultDependencies=no
Wants=network-pre.target
Before=network-pre.target ${UNIT_NAME}
END
# The unit waits for mounts only if it must, because a local mount that waits for the network would form a cycle.
[ -x ${shellWord(program)} ] || echo 'After=local-fs.target' >>"$output/${BOOT_GUARD_UNIT}"
[ -e ${BOOT_GUARD_PATH} ] || exit 0
echo 'Wants=${BOOT_GUARD_UNIT}' >>"$dropin"
# nftables.service flushes all tables. After= would form a cycle on a host where that service waits for the network.
mkdir -p "$output/nftables.service.d"
cat >"$output/nftables.service.d/ovl.conf" <<'END'
[Service]
ExecStartPost=${unitWord(`-${program}`)} __guard-host
END`
}

/** `program` is the path of the installed executable. */
export function generatorText(program: string, head = HEAD): string {
  return `#!/bin/sh
${head}
# Starts managers of containers and guests after ${UNIT_NAME}, and stops them before it. \`systemctl cat ovl\` lists them.
# A unit that already precedes ${UNIT_NAME}, as by After= in \`systemctl edit ovl\`, is left out: it would form a cycle.
set -eu
output=$1
managers="${MANAGERS.join(" \\\n  ")}"

list_files() {
  find -L /etc/systemd/system /run/systemd/system /usr/local/lib/systemd/system /usr/lib/systemd/system \\
    -maxdepth 2 -type f ! -path '*.wants/*' ! -path '*.requires/*' -print || true
  find -L /etc/containers/systemd /run/containers/systemd /usr/share/containers/systemd \\
    -name users -prune -o -type f -print
}

dropin="$output/${ORDER_DROP_IN}"
mkdir -p "\${dropin%/*}"
echo '[Unit]' >"$dropin"
list_files 2>/dev/null | awk -v managers="$managers" '${SELECT_UNITS}' | sort | while read -r unit; do
  case $unit in
  *@.service)
    mkdir -p "$output/$unit.d"
    printf '[Unit]\\nAfter=${UNIT_NAME}\\n' >"$output/$unit.d/ovl.conf"
    ;;
  *.service) printf 'Before=%s\\n' "$unit" >>"$dropin" ;;
  esac
done

${bootGuardScript(program)}
`
}
