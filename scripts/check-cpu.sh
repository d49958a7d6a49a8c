#!/bin/sh
# Fails with the cause and the remedy on a processor where Bun, and so ovl, would die of an illegal instruction.
# Run by `make`, and by the packages and a release's install.sh before they install. Needs only the shell.
set -eu

# As `preinst`: dpkg must be able to undo a failed upgrade.
[ "${1:-}" != abort-upgrade ] || exit 0

# Only x86 has a line `flags`. Without it, or without /proc as in a chroot, nothing is known.
flags=""
if [ -r /proc/cpuinfo ]; then
  while read -r name rest; do
    if [ "$name" = flags ]; then
      flags="$rest"
      break
    fi
  done </proc/cpuinfo
fi
[ -n "$flags" ] || exit 0

# The parts of x86-64-v2 without which Bun does not start. `pni` is SSE3.
missing=""
for flag in pni ssse3 sse4_1 sse4_2 popcnt; do
  case " $flags " in *" $flag "*) ;; *) missing="$missing $flag" ;; esac
done
[ -n "$missing" ] || exit 0

echo "ovl: cannot run on this processor: x86-64-v2 is required, and /proc/cpuinfo lacks:$missing" >&2
echo "hint: in a virtual machine, choose another CPU model and start it again: QEMU \`-cpu host\`," \
  "libvirt \`host-passthrough\`, Proxmox CPU type \`host\` or \`x86-64-v2-AES\`." \
  "Hardware must be Intel Nehalem, AMD Bulldozer or newer" >&2
exit 1
