/** A guest with Debian's kernel and busybox in QEMU, configured by DHCP, with a shell on its serial console. */
import { join } from "node:path"
import { writeInitramfs } from "../../scripts/vm/initramfs.ts"
import { guestKernel } from "../../scripts/vm/kernel.ts"
import { type Background, type Machine, scratchDirectory } from "./machine.ts"

/** An emulated processor on a machine that other tests share. */
export const BOOT_TIMEOUT_MS = 240_000
const COMMAND_TIMEOUT_MS = 60_000

const INIT = `cat > /etc/lease <<'END'
#!/bin/sh
[ "$1" = bound ] || exit 0
ip link set $interface mtu $mtu
ip addr add $ip/$mask dev $interface
ip route add default via $router
echo nameserver $dns > /etc/resolv.conf
hostname $hostname
END
chmod +x /etc/lease
ip link set lo up
ip link set eth0 up
udhcpc -q -t 60 -T 1 -O mtu -s /etc/lease
hostname > /root/index.html
httpd -h /root
stty -echo -onlcr
echo guest is ready
while read -r line; do eval "$line"; done`

export class QemuGuest {
  readonly #qemu: Background
  #commands = 0

  private constructor(qemu: Background) {
    this.#qemu = qemu
  }

  /** The guest serves its host name on port 80, and ends with the machine. */
  static async boot(machine: Machine, { tap, mac }: { tap: string; mac: string }): Promise<QemuGuest> {
    const kernel = guestKernel()
    const files = scratchDirectory()
    const initramfs = join(files.path, "initramfs")
    writeInitramfs(initramfs, kernel, { modules: ["virtio_pci", "virtio_net"], script: INIT })
    const qemu = machine.start([
      ..."qemu-system-x86_64 -accel tcg -m 192 -nodefaults -display none -serial stdio -no-reboot".split(" "),
      ...["-kernel", kernel.image, "-initrd", initramfs],
      ...["-append", "console=ttyS0 loglevel=1 panic=-1 no_timer_check cryptomgr.notests mitigations=off"],
      ...["-netdev", `tap,id=net,ifname=${tap},script=no,downscript=no`],
      ...["-device", `virtio-net-pci,netdev=net,mac=${mac},romfile=`],
    ])
    await qemu.waitForOutput("guest is ready", BOOT_TIMEOUT_MS).finally(files.remove)
    return new QemuGuest(qemu)
  }

  /** Runs one line in the guest's shell and returns its output. Throws if the exit status is not 0. */
  async sh(line: string): Promise<string> {
    const from = this.#qemu.stdout.length
    const end = new RegExp(`end of ${++this.#commands}: (\\d+)\n`)
    this.#qemu.write(`(${line}) </dev/null; echo "end of ${this.#commands}: $?"\n`)
    await this.#qemu.waitForOutput(end, COMMAND_TIMEOUT_MS)
    const [output = "", status] = this.#qemu.stdout.slice(from).split(end)
    if (status !== "0") throw new Error(`guest: ${line}: status ${status}: ${output}`)
    return output.trim()
  }
}
