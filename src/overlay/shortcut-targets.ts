/**
 * The members and target ports whose frames must stay in a network's bridge. One is added before a connection can be
 * translated to it, and removed only when a listing of conntrack has found no such connection.
 */
import type { MemberPort, ShortcutPart, TargetPort } from "../model/kernel/shortcut.ts"
import type { VirtualAddress } from "../model/services/tables.ts"

type Part = Required<Pick<ShortcutPart, "members" | "targets">>

export class ShortcutTargets {
  readonly #members = new Set<string>()
  readonly #ports = new Map<string, TargetPort>()

  get all(): Part {
    return { members: [...this.#members], targets: [...this.#ports.values()] }
  }

  hasTcp(ip: string, port: number): boolean {
    return this.#members.has(ip) && this.#ports.has(keyOf({ protocol: "tcp", port }))
  }

  /** Each returns what is new. */
  addServices(addresses: Iterable<VirtualAddress>): Part {
    const added: Added = { members: [], targets: [] }
    for (const { members, ports } of addresses) {
      for (const { ip } of members) this.#addMember(ip, added)
      for (const { protocol, target } of ports) this.#addPort({ protocol, port: target }, added)
    }
    return added
  }

  addConnections(servers: readonly MemberPort[]): Part {
    const added: Added = { members: [], targets: [] }
    for (const { ip, protocol, port } of servers) {
      this.#addMember(ip, added)
      this.#addPort({ protocol, port }, added)
    }
    return added
  }

  /** What `other` lacks. */
  without(other: ShortcutTargets): Part {
    return {
      members: [...this.#members.difference(other.#members)],
      targets: [...this.#ports].flatMap(([key, port]) => (other.#ports.has(key) ? [] : port)),
    }
  }

  #addMember(ip: string, added: Added): void {
    if (this.#members.has(ip)) return
    this.#members.add(ip)
    added.members.push(ip)
  }

  #addPort(port: TargetPort, added: Added): void {
    if (this.#ports.has(keyOf(port))) return
    this.#ports.set(keyOf(port), port)
    added.targets.push(port)
  }
}

interface Added {
  members: string[]
  targets: TargetPort[]
}

function keyOf({ protocol, port }: TargetPort): string {
  return `${port}/${protocol}`
}
