/** Writes `kernel` and `initramfs` of the guest of labs/everything.yaml to the directory of the first argument. */
import { copyFileSync, readFileSync } from "node:fs"
import { join } from "node:path"
import { writeInitramfs } from "./initramfs.ts"
import { guestKernel } from "./kernel.ts"

const PAGE = readFileSync(join(import.meta.dir, "../../labs/everything/ping.cgi"), "utf8")

/** The guest knows nothing but what DHCP tells it. */
const INIT = `mkdir /cgi-bin
cat > /cgi-bin/ping <<'END'
${PAGE}END
cat > /etc/lease <<'END'
#!/bin/sh
[ "$1" = bound ] || exit 0
ip link set $interface mtu $mtu
ip address add $ip/$mask dev $interface
ip route add default via $router
echo nameserver $dns > /etc/resolv.conf
echo $hostname > /etc/hostname
END
chmod +x /cgi-bin/ping /etc/lease
ip link set lo up
ip link set eth0 up
udhcpc -q -T 1 -A 1 -O mtu -s /etc/lease
exec httpd -f -h /`

const directory = process.argv[2]!
const kernel = guestKernel()
copyFileSync(kernel.image, join(directory, "kernel"))
writeInitramfs(join(directory, "initramfs"), kernel, { modules: ["virtio_pci", "virtio_net"], script: INIT })
