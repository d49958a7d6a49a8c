/** OpenSSH on plain test hosts, for `ovl node add`. A script stands in for systemctl. */
import { existsSync } from "node:fs"
import { join } from "node:path"
import { ROOT } from "./environment.ts"
import type { TestHost } from "./host.ts"
import type { Obstacle } from "./needs.ts"
import { replaceSystemctl } from "./systemctl.ts"
import { mountPackages } from "./unpacked-packages.ts"
import { until } from "./wait.ts"

const PACKAGES = join(ROOT, ".cache/ssh")
export const NO_OPENSSH: Obstacle = existsSync(PACKAGES) ? null : "needs OpenSSH, which the suite ci unpacks"

/** Gives root a new home with the key `key`, which is created if it is missing, and is also every host's key. */
export function installSsh(machine: TestHost, key: string): void {
  mountPackages(machine, PACKAGES)
  machine.sh(`set -e
[ -e ${key} ] || ssh-keygen -q -t ed25519 -N '' -f ${key}
printf 'root:*:0:0::/run/home:/bin/sh\\nsshd:*:999:65534::/run/sshd:/bin/false\\n' >/etc/passwd
echo 'root:*:::::::' >/etc/shadow
rm -rf /etc/ssh/* /etc/ovl
mkdir -p /run/home/.ssh /run/sshd
cp ${key} /run/home/.ssh/id_ed25519
cp ${key}.pub /run/home/.ssh/authorized_keys
echo "* $(cat ${key}.pub)" >/run/home/.ssh/known_hosts
printf 'BatchMode yes\\nCiphers aes128-gcm@openssh.com\\nKexAlgorithms curve25519-sha256\\n' >/run/home/.ssh/config`)
}

/** Makes the machine a host on which `ovl node add` can install. */
export async function startSshd(machine: TestHost, key: string): Promise<void> {
  installSsh(machine, key)
  machine.sh("mount -t tmpfs lib /var/lib && mount -t tmpfs bin /usr/local/bin && mkdir -p /run/systemd/system")
  const { PATH = "" } = machine.env
  replaceSystemctl(machine, machine.file("/usr/local/bin"))
  machine.env.PATH = PATH
  const sshd = machine.start([
    ...`/usr/sbin/sshd -De -f /dev/null -h ${key} -o`.split(" "),
    "Subsystem sftp internal-sftp",
  ])
  await until(
    () => sshd.stderr.includes("listening on 0.0.0.0"),
    () => `sshd listens: ${sshd.stderr}`,
  )
}
