/** A laptop that runs no ovl: a machine beside a cluster with the stock `wg-quick`. */
import { readFileSync } from "node:fs"
import { join } from "node:path"
import type { TestCluster, TestNode } from "./cluster.ts"
import type { TestHost } from "./host.ts"
import { notInstalled } from "./needs.ts"
import { ask, type Request, serveIn } from "./service-ports.ts"
import { until } from "./wait.ts"

export const NO_WG_QUICK = notInstalled("wg-quick", "wireguard-go", "python3", "nft")

/** `wg-quick` hands the line `DNS` to resolvconf(8). The machine's own would change files that test hosts share. */
const RESOLVCONF = `set -e
mkdir /run/bin; touch /run/resolv.conf
printf '#!/bin/sh\\nif [ "$1" = -a ]; then cat; fi > /run/resolv.conf\\n' > /run/bin/resolvconf; chmod +x /run/bin/resolvconf
mount --bind /run/resolv.conf /etc/resolv.conf`

export class WireguardDevice {
  constructor(
    readonly machine: TestHost,
    /** On the underlay. */
    readonly address: string,
  ) {}

  /** It answers on port 80 with its name, as members do. */
  static async start(cluster: TestCluster, name: string): Promise<WireguardDevice> {
    const node = await cluster.addNode(name)
    node.machine.sh(RESOLVCONF)
    node.machine.env.PATH = `/run/bin:${node.machine.env.PATH}`
    await serveIn(node, "/proc/1/ns/net", name)
    return new WireguardDevice(node.machine, node.address)
  }

  /** Replaces the tunnel of this name. */
  up(file: string, name = "wg0"): void {
    this.down(name)
    // The time limit is below that of a host's commands, so that the log shows the command at which wg-quick hangs.
    const script = `umask 077; cat > /run/${name}.conf
timeout -s KILL 25 wg-quick up /run/${name}.conf > /run/log 2>&1 || { cat /run/log >&2; exit 1; }`
    this.machine.sh(script, { input: `${file}\n` })
  }

  /** Waits for the end of wireguard-go, which would remove the socket of its successor. */
  down(name = "wg0"): void {
    this.machine.sh(`[ -e /run/${name}.conf ] || exit 0
wg-quick down /run/${name}.conf 2> /dev/null; rm /run/${name}.conf
while [ -e /run/wireguard/${name}.sock ]; do sleep 0.02; done`)
  }

  reaches(address: string): boolean {
    return this.machine.try(`ping -c1 -W1 ${address}`).status === 0
  }

  /** Uses the file, and waits until the address answers through the tunnel. */
  connect(file: string, address: string): Promise<void> {
    this.up(file)
    return until(() => this.reaches(address), `${this.machine.name} reaches ${address}`)
  }

  ask(to: string, request: Request = {}): string {
    return ask({ machine: this.machine }, to, 80, request)
  }
}

/** The value of a line of a client's file. */
export function settingOf(file: string, key: string): string | undefined {
  return new RegExp(`^${key} = (.*)$`, "m").exec(file)?.[1]
}

/** A file of a repeated attach, completed with the key of the first. */
export function withKeyOf(first: string, repeated: string): string {
  return repeated.replace(/^# PrivateKey.*$/m, `PrivateKey = ${settingOf(first, "PrivateKey")}`)
}

/** Returns the public keys that the node's devices for clients accept. */
export function peersOf({ machine }: TestNode): string[] {
  const lines = machine.try("ip -all netns exec wg show all peers").stdout.matchAll(/^ovlw[0-9a-f]{11}\t(.+)$/gm)
  return [...new Set(Array.from(lines, ([, key]) => key!))]
}

/** Returns the node's private key for the clients of its first network. */
export function nodeKeyOf({ dataDir }: TestNode): string {
  return JSON.parse(readFileSync(join(dataDir, "wireguard-clients.json"), "utf8"))[0].privateKey
}
