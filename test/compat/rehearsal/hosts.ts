/** Rented servers: Debian's cloud image with a public address, a provider's firewall and Debian's newest Docker. */
import { cpSync, mkdirSync } from "node:fs"
import { basename, join } from "node:path"
import { TRAEFIK } from "../../long/applications/programs.ts"
import type { TestCluster, TestNode } from "../../support/cluster.ts"
import { shell } from "../../support/debian-13.ts"
import { ROOT } from "../../support/environment.ts"
import { Outside, RESOLVER } from "../../support/outside.ts"
import { PROFILES, profileScript } from "../../support/profiles.ts"
import { importPublicImages } from "../../support/public-images.ts"
import { addSystemNode, rebootSystem, type SystemNode } from "../../support/system-host.ts"

export type Hosts = [SystemNode, SystemNode, SystemNode]

const PROFILE = PROFILES["debian-cloud"]
const GATEWAY = "198.51.100.1"
/** These paths below /usr get the programs of Debian unstable. */
const CURRENT_PROGRAMS = [
  "sbin/dockerd",
  "sbin/docker-proxy",
  "bin/docker",
  "bin/containerd",
  "bin/containerd-shim-runc-v2",
  "bin/wireguard-go",
  "libexec/docker/cli-plugins/docker-compose",
]

export const publicAddressOf = ({ address }: TestNode) => `198.51.100.${address.split(".")[3]}`

/** Each host has the operator's files in /srv, and the released executable as /root/ovl. The first host can log in to the others. */
export async function rentHosts(cluster: TestCluster, released: string): Promise<Hosts> {
  await Outside.start(cluster)
  cluster.outside.run(`ip addr add ${GATEWAY}/24 dev eth0`)
  const programs = join(cluster.scratch, "programs")
  mkdirSync(programs)
  for (const path of [released, TRAEFIK, ...CURRENT_PROGRAMS.map((path) => join(ROOT, ".cache/current/usr", path))])
    cpSync(path, join(programs, basename(path)), { dereference: true })

  const hosts = (await Promise.all([1, 2, 3].map((number) => addHost(cluster, `host-${number}`, programs)))) as Hosts
  allowLogins(hosts)
  importPublicImages("docker", hosts, ["busybox"])
  const entrypoint = `ENTRYPOINT ["/traefik", "--global.checknewversion=false"]`
  shell(hosts[0], `tar -ch /lib*/ld-linux-* -C ${programs} traefik | docker import -c '${entrypoint}' - traefik`)
  return hosts
}

export function reboot(cluster: TestCluster, host: SystemNode): Promise<void> {
  return rebootSystem(cluster, host, forgetUplink)
}

async function addHost(cluster: TestCluster, name: string, programs: string): Promise<SystemNode> {
  const host = await addSystemNode(
    cluster,
    name,
    { system: `.cache/profile-${PROFILE.name}`, init: "systemd" },
    (host) => {
      shell(host, profileScript(PROFILE, { address: publicAddressOf(host), gateway: GATEWAY, resolver: RESOLVER }))
      const links = CURRENT_PROGRAMS.map((path) => `ln -sf ${programs}/${basename(path)} /usr/${path}`)
      shell(host, `mkdir -p /usr/libexec/docker/cli-plugins; ${links.join("; ")}; ln -s ${programs}/ovl /root/ovl`)
      shell(host, `cp ${join(import.meta.dir, "../testdata/rehearsal")}/* /srv; chmod a+r /srv/*`)
      forgetUplink(host)
    },
  )
  host.program = ["ovl"]
  host.machine.env.COMPOSE_PROGRESS = "quiet"
  shell(host, PROFILE.firewall.open(["8300/tcp", "4789/udp", "4794-4795/udp"]))
  return host
}

/** The profile's network manager configures the uplink. */
function forgetUplink({ machine }: SystemNode): void {
  machine.run("ip -4 address flush dev eth0")
}

function allowLogins([first, ...others]: Hosts): void {
  const key = shell(first, "ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519; cat ~/.ssh/id_ed25519.pub")
  for (const host of others) {
    shell(host, `mkdir -p ~/.ssh; echo '${key}' >~/.ssh/authorized_keys`)
    shell(
      first,
      `echo ${publicAddressOf(host)} ${host.name} >>/etc/hosts; ssh-keyscan ${host.name} >>~/.ssh/known_hosts`,
    )
  }
}
