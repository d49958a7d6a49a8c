/** Calls a network's plugin as containernetworking's libcni does, which nerdctl, Nomad, CRI-O and Multus are built on. */
import type { TestHost } from "./host.ts"

export interface CniResult {
  cniVersion: string
  interfaces: { name: string; mac: string; sandbox: string; mtu?: number }[]
  ips: { version?: string; address: string; gateway: string; interface: number }[]
  routes: { dst: string; gw: string }[]
  dns: { nameservers: string[]; search?: string[] }
}

/** libcni's RuntimeConf. */
export interface Attachment {
  id: string
  netns: string
  ifname: string
  args?: Record<string, string>
  capabilities?: Record<string, unknown>
}

interface ConfigurationList {
  name: string
  cniVersion: string
  cniVersions?: string[]
  plugins: [{ type: string; capabilities?: Record<string, boolean> }]
}

const NO_ATTACHMENT: Attachment = { id: "", netns: "", ifname: "" }

export class CniNetwork {
  readonly #list: ConfigurationList
  /** Results of ADD, which CHECK and DEL get as `prevResult`. */
  readonly #cache = new Map<string, CniResult>()

  constructor(
    private readonly machine: TestHost,
    conflist: string,
  ) {
    this.#list = JSON.parse(conflist) as ConfigurationList
  }

  add(attachment: Attachment): CniResult {
    const result = JSON.parse(this.call("ADD", attachment)) as CniResult
    this.#cache.set(attachment.id, result)
    return result
  }

  check(attachment: Attachment): void {
    this.call("CHECK", attachment, { prevResult: this.#cache.get(attachment.id) })
  }

  del(attachment: Attachment): void {
    this.call("DEL", attachment, { prevResult: this.#cache.get(attachment.id) })
    this.#cache.delete(attachment.id)
  }

  gc(valid: readonly Attachment[]): void {
    const list = valid.map(({ id, ifname }) => ({ containerID: id, ifname }))
    this.call("GC", NO_ATTACHMENT, { "cni.dev/valid-attachments": list, "cni.dev/attachments": list })
  }

  /** Uses the newest version of the file, and passes only the capabilities that it declares. Throws the plugin's error. */
  call(command: string, { id, netns, ifname, args = {}, capabilities = {} } = NO_ATTACHMENT, fields = {}): string {
    const { name, cniVersion, cniVersions, plugins } = this.#list
    const [plugin] = plugins
    const runtimeConfig = Object.fromEntries(Object.entries(capabilities).filter(([key]) => plugin.capabilities?.[key]))
    return this.machine.run([`/opt/cni/bin/${plugin.type}`], {
      input: JSON.stringify({
        ...plugin,
        name,
        cniVersion: cniVersions?.at(-1) ?? cniVersion,
        runtimeConfig,
        ...fields,
      }),
      env: {
        CNI_COMMAND: command,
        CNI_CONTAINERID: id,
        CNI_NETNS: netns,
        CNI_IFNAME: ifname,
        CNI_ARGS: Object.entries(args)
          .map((pair) => pair.join("="))
          .join(";"),
        CNI_PATH: "/opt/cni/bin",
      },
    })
  }
}
