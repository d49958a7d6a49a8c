/** Facts about the host and its daemon that several checks need. Each is read once. */
import { kernelStateFile, runningDaemon } from "../agent/host/run-dir.ts"
import { type Identity, loadIdentity } from "../agent/host/identity.ts"
import { chooseVtep, deviceWithAddress } from "../agent/underlay/choose-vtep.ts"
import { asOvlError, OvlError, tryOr } from "../base/errors.ts"
import type { Client } from "../client/client.ts"
import { type ObsoleteChain, obsoleteUserChains, type UserChain, userChains } from "../kernel/firewall/user-chains.ts"
import { runBlocking } from "../base/steps.ts"
import { LinuxKernel } from "../kernel/linux-kernel.ts"
import type { EndpointView } from "../model/endpoints/endpoint.ts"
import type { NodeView, StatusView } from "../model/nodes/node.ts"
import type { NetworkView } from "../model/networks/network.ts"
import type { ServiceView } from "../model/services/service.ts"
import type { ProbeView } from "../model/diagnostics/probe.ts"

/** How long the doctor waits for the daemon, and for its probe of all other nodes. */
const DAEMON_ANSWER_TIMEOUT_MS = 10_000
const DAEMON_PROBE_TIMEOUT_MS = 60_000
/** The limits of a program that lists firewall rules. */
const LISTING_LIMITS = { timeout: 20_000, maxBuffer: 256 * 2 ** 20 }

import type { HostFacts } from "../model/kernel/observed.ts"
import { Listings } from "../kernel/causes/listings.ts"
import type { Family } from "../model/addresses/ip.ts"
import { HOST_NAMESPACE } from "../model/kernel/dataplane.ts"
import { type Blockage, findBlockages } from "./firewall/blockages.ts"
import { HostFirewall } from "./firewall/host-firewall.ts"
import { isStopped } from "../linux/process/process.ts"
import { withTimeout } from "../linux/runtime/system-clock.ts"
import { ALL_TENANTS } from "../model/tenants/tenant.ts"

export interface DoctorContextOptions {
  isRoot: boolean
  runDir: string
  dataDir: string
  /** The HTTP listener's `ADDR:PORT`, or null if that listener is off. */
  http: string | null
  /** The `ADDR:PORT` of `--https`, or null if that listener is off. */
  https: string | null
  bind: string
  advertise: string | null
  /** The current time, in milliseconds since the epoch. */
  now: number
  client: Client
}

/** Replies of the daemon. Lists are empty if no server was available. */
export interface DaemonAnswers {
  status: StatusView
  networks: NetworkView[]
  nodes: NodeView[]
  /** Endpoints of all nodes. */
  endpoints: EndpointView[]
  services: ServiceView[]
  /** The kinds of records that the daemon could not list. */
  unlisted: string[]
  /** Probes of the paths to all other nodes, or why they failed. */
  paths: ProbeView[] | OvlError
}

export class DoctorContext {
  readonly options: DoctorContextOptions
  #kernel: LinuxKernel | null = null
  #facts: HostFacts | null = null
  readonly #listings = new Listings(HOST_NAMESPACE, LISTING_LIMITS)
  #blockages: Promise<Blockage[]> | null = null
  #daemonAnswers: Promise<DaemonAnswers | OvlError> | null = null

  constructor(options: DoctorContextOptions) {
    this.options = options
  }

  /** The host's kernel. Changing anything through it needs root (`not_permitted`). */
  get kernel(): LinuxKernel {
    this.#kernel ??= new LinuxKernel({ stateFile: kernelStateFile(this.options.runDir) })
    return this.#kernel
  }

  get facts(): HostFacts {
    this.#facts ??= this.kernel.hostFacts()
    return this.#facts
  }

  /** The host's OVL-USER chains. The list is empty without root. */
  get userChains(): UserChain[] {
    return this.options.isRoot ? runBlocking(userChains()) : []
  }

  /** The renamed OVL-USER chains that a change of back end has left. The list is empty without root. */
  get obsoleteUserChains(): ObsoleteChain[] {
    return this.options.isRoot ? runBlocking(obsoleteUserChains()) : []
  }

  /** The host's firewall rules for a family. Without root, none can be read. */
  async firewall(family: Family): Promise<HostFirewall> {
    return new HostFirewall(await this.#listings.of(family))
  }

  /** The rules that drop traffic which this node needs. */
  blockages(): Promise<Blockage[]> {
    this.#blockages ??= this.daemonAnswers().then((answers) => {
      const host = {
        facts: this.facts,
        identity: this.readableIdentity(),
        address: this.underlay().address,
        bind: this.options.bind,
        answers: answers instanceof OvlError ? null : answers,
      }
      return findBlockages(host, (family) => this.firewall(family))
    })
    return this.#blockages
  }

  /** The address that this node advertises or would advertise, and its device. Both are null if there is none. */
  underlay(): { address: string | null; device: string | null } {
    try {
      const { address } = chooseVtep(this.facts, this.options.advertise, this.identity())
      return { address, device: deviceWithAddress(this.facts, address) }
    } catch {
      return { address: null, device: null } // The `address` check reports this failure.
    }
  }

  /** Pid of the daemon that uses this run directory; null if none runs or the pid is not readable. */
  daemonPid(): number | null {
    return runningDaemon(this.options.runDir)
  }

  /**
   * Returns the node's identity, or null if the data directory has no identity. Errors: identity_corrupt, and file
   * errors.
   */
  identity(): Identity | null {
    return loadIdentity(this.options.dataDir)
  }

  /** Returns the node's identity, or null if it is missing or cannot be read, as without root. */
  readableIdentity(): Identity | null {
    return tryOr(null, () => this.identity())
  }

  /** The daemon's replies, or the error: `no_daemon`, `socket_forbidden` and others. */
  daemonAnswers(): Promise<DaemonAnswers | OvlError> {
    this.#daemonAnswers ??= this.#ask()
    return this.#daemonAnswers
  }

  async #ask(): Promise<DaemonAnswers | OvlError> {
    const pid = this.daemonPid()
    if (pid !== null && isStopped(pid))
      return new OvlError("daemon_silent", "it is stopped by a signal", { hint: `continue it: \`kill -CONT ${pid}\`` })
    const client = this.options.client.of(ALL_TENANTS)
    const probing = client.probe().catch((error) => asOvlError(error))
    try {
      const unlisted: string[] = []
      const noteFailure = (kind: string) => () => {
        unlisted.push(kind)
        return []
      }
      const [status, networks, nodes, endpoints, services] = await answerWithin(
        Promise.all([
          client.status(),
          client.list("networks").catch(noteFailure("networks")),
          client.list("nodes").catch(noteFailure("nodes")),
          client.list("endpoints").catch(noteFailure("endpoints")),
          client.list("services").catch(noteFailure("services")),
        ]),
        DAEMON_ANSWER_TIMEOUT_MS,
      )
      const paths = await answerWithin(probing, DAEMON_PROBE_TIMEOUT_MS).catch((error) => asOvlError(error))
      return { status, networks, nodes, endpoints, services, unlisted, paths }
    } catch (error) {
      return asOvlError(error)
    }
  }

  [Symbol.dispose](): void {
    this.#kernel?.close()
  }
}

/** Rejects with daemon_silent after `ms`: a daemon that hangs accepts requests but does not answer. */
function answerWithin<T>(answer: Promise<T>, ms: number): Promise<T> {
  const late = new OvlError("daemon_silent", `no answer within ${ms / 1_000} s`, {
    hint: "see its log; `kill -9` and a restart do not interrupt the workloads",
  })
  return withTimeout(answer, ms, () => late)
}
