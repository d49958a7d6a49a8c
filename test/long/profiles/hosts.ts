/** New hosts of a profile, with systemd and Docker. Root of the first host can log in to the others as their user. */
import { join } from "node:path"
import { OUTSIDE_UNDERLAY, type TestCluster, withCluster } from "../../support/cluster.ts"
import { shell } from "../../support/debian-13.ts"
import { startResolver } from "../../support/dns.ts"
import { PAGE } from "../../support/docker-host.ts"
import { type Profile, profileScript } from "../../support/profiles.ts"
import type { Publisher } from "../../support/publisher.ts"
import { addSystemNode, rebootSystem, type SystemNode } from "../../support/system-host.ts"
import { until } from "../../support/wait.ts"
import { installBaseRpm } from "../publishing/hosts.ts"

/** A web server with the same page as the image `nginx`. */
export const OUTSIDE_NAME = "www.example.test"

/** The images `nginx` and `busybox`, made of busybox alone. */
const IMPORT_IMAGES = `mkdir -p /root/box/bin; cd /root/box; echo ${PAGE} >index.html; cp /bin/busybox bin
for applet in sh httpd wget; do ln -s busybox bin/$applet; done
tar -c . | docker import - busybox
tar -c . | docker import -c 'CMD ["httpd", "-f"]' -c 'STOPSIGNAL SIGKILL' - nginx`

export interface Hosts {
  cluster: TestCluster
  nodes: SystemNode[]
  /** Reboots one host after another. */
  rebootAll(): Promise<void>
}

/** The first host has the publisher's release at `$RELEASE`. */
export function withHosts(profile: Profile, publisher: Publisher, count: number, use: (hosts: Hosts) => Promise<void>) {
  return withCluster({ nodes: [], start: false }, async (cluster) => {
    const nodes: SystemNode[] = []
    for (let number = 1; number <= count; number++) nodes.push(await addHost(cluster, `host-${number}`, profile))
    await startOutside(cluster)
    const [first, ...others] = nodes as [SystemNode, ...SystemNode[]]
    allowLogins(first, others, profile)
    await publisher.serveOn(first.machine)
    if (profile.packages.includes("dnf")) {
      shell(first, "rm /usr/bin/apt-get")
      installBaseRpm(publisher, first.machine)
    }
    const rebootAll = async () => {
      for (const node of nodes) {
        await rebootSystem(cluster, node, forgetUplink)
        await dockerAnswers(node)
      }
    }
    await use({ cluster, nodes, rebootAll })
  })
}

async function addHost(cluster: TestCluster, name: string, profile: Profile): Promise<SystemNode> {
  const options = { system: `.cache/profile-${profile.name}`, init: "systemd" } as const
  const node = await addSystemNode(cluster, name, options, (node) => {
    shell(
      node,
      profileScript(profile, { address: node.address, gateway: OUTSIDE_UNDERLAY, resolver: OUTSIDE_UNDERLAY }),
    )
    forgetUplink(node)
  })
  node.program = ["ovl"]
  await dockerAnswers(node)
  shell(node, IMPORT_IMAGES)
  return node
}

/** The profile's network manager configures the uplink. */
function forgetUplink({ machine }: SystemNode): void {
  machine.run("ip -4 address flush dev eth0")
}

function dockerAnswers({ machine, name }: SystemNode): Promise<void> {
  return until(() => machine.try("docker version").status === 0, `Docker answers on ${name}`)
}

/** Starts the resolver of the hosts, and the web server `OUTSIDE_NAME`. */
async function startOutside({ outside, scratch, nodes }: TestCluster): Promise<void> {
  const zone = Object.fromEntries(nodes.map(({ name, address }) => [`${name}.example.test`, [address]]))
  await startResolver(outside, scratch, OUTSIDE_UNDERLAY, { ...zone, [OUTSIDE_NAME]: [OUTSIDE_UNDERLAY] })
  await Bun.write(join(scratch, "www/index.html"), `${PAGE}\n`)
  outside.start(["busybox", "httpd", "-f", "-h", join(scratch, "www")])
}

function allowLogins(first: SystemNode, others: SystemNode[], { user }: Profile): void {
  const key = shell(first, "ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519; cat ~/.ssh/id_ed25519.pub")
  shell(first, `printf 'User ${user}\\nHostName %%h.example.test\\n' >~/.ssh/config`)
  for (const node of others) {
    const authorize = `cd ~${user}; mkdir .ssh; echo '${key}' >.ssh/authorized_keys`
    const hostKey = shell(node, `${authorize}; cat /etc/ssh/ssh_host_ed25519_key.pub`)
    shell(first, `echo '${node.name}.example.test ${hostKey}' >>~/.ssh/known_hosts`)
  }
}
