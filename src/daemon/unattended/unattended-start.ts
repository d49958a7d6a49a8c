/**
 * The first start with a preshared token. The host tries until it has joined or founded the cluster, or until the token
 * expires. Nobody is there to start it again, so every other failure is only a reason to wait.
 */
import { rmSync } from "node:fs"
import { networkInterfaces } from "node:os"
import { writeFileAtomic } from "../../linux/files/atomic-files.ts"
import { type BootstrapOptions, type BootstrapResult, bootstrap } from "../../agent/host/bootstrap.ts"
import { waitReasonFile } from "../../agent/host/run-dir.ts"
import { refuseSecondFounding } from "../../agent/host/service-cluster.ts"
import { waitAtMost } from "../../base/clock.ts"
import { asOvlError, OvlError } from "../../base/errors.ts"
import { randomHex } from "../../base/random.ts"
import { systemClock as clock, systemRandom as random } from "../../linux/runtime/system-clock.ts"
import type { HostPort } from "../../transport/address.ts"
import { createKeyAndRequest } from "../../transport/tls/certificates.ts"
import { connectProven } from "../../transport/tls/preshared-join.ts"
import { requireUnexpired } from "../../transport/tls/preshared-token.ts"
import type { JoinParams } from "../../transport/tls/request-join.ts"
import { checkPort, inBothFamilies } from "../prepare-host.ts"
import type { Startup, UnattendedOptions } from "../startup.ts"
import { type FounderListener, listenAsFounder } from "./founder-listener.ts"
import { FoundingGuard } from "./founding-guard.ts"
import { isListed } from "./listed-host.ts"
import { type Finding, provenAddresses, survey } from "./survey.ts"

/** The pause between two attempts is a tenth of the time waited so far, within these bounds. */
const PAUSE_MIN_MS = 1_000
const PAUSE_MAX_MS = 10_000
/** An unchanged reason to wait is logged again after this time. */
const LOG_AGAIN_MS = 300_000

export interface UnattendedStartOptions extends UnattendedOptions {
  bind: HostPort
  /** Reads the host's present facts. Its address and its name may change while it waits. */
  describeHost: () => Promise<BootstrapOptions>
}

export class UnattendedStart {
  readonly #startup: Startup
  readonly #options: UnattendedStartOptions
  /** All attempts use one key, by which the cluster recognises a join whose answer was lost. */
  readonly #key = createKeyAndRequest({ nodeId: randomHex(random, 64), name: "joining" })
  #founding: { guard: FoundingGuard; listener: FounderListener } | null = null
  /** Whether a server has ever proved the token. The host then never founds a cluster. */
  #clusterExists = false
  #logged = { message: "", at: 0 }

  constructor(startup: Startup, options: UnattendedStartOptions) {
    this.#startup = startup
    this.#options = options
  }

  /** Resolves when the host is a node. Errors: token_expired (forbidden), daemon_stopping. */
  async run(): Promise<BootstrapResult> {
    const startedAt = clock.monotonic()
    try {
      for (;;) {
        requireUnexpired(this.#options.token, clock.now())
        const result = await this.#attempt().catch(asOvlError)
        if (!(result instanceof OvlError)) return result
        this.#report(result)
        const pauseMs = Math.min(Math.max((clock.monotonic() - startedAt) / 10, PAUSE_MIN_MS), PAUSE_MAX_MS)
        if ((await waitAtMost(clock, pauseMs, this.#startup.stopped)) !== undefined)
          throw new OvlError("daemon_stopping", "cannot join: the daemon is stopping")
      }
    } finally {
      await this.#stopWatching()
      rmSync(waitReasonFile(this.#startup.options.runDir), { force: true })
    }
  }

  async #attempt(): Promise<BootstrapResult> {
    const { token, founder, describeHost } = this.#options
    const host = await describeHost()
    const name = host.name ?? host.defaultName()
    const isFounder = founder !== null && isListed([founder], [name])
    if (isFounder && !this.#clusterExists) await this.#watch(host)
    const findings = await survey(host.servers, token, clock)
    this.#clusterExists ||= findings.some(({ clusterId }) => clusterId !== undefined)
    if (isFounder && !this.#clusterExists) return this.#found(host, findings)
    await this.#stopWatching()
    const own = [name, this.#startup.options.publicAddress, ...interfaceAddresses()]
    const server = host.server || isFounder || isListed(host.servers, own)
    const awaited = founder === null || this.#clusterExists ? "a server" : `the node named ${founder}`
    const hint = `this host is named ${name}, and waits for ${awaited}; if that runs, see its \`ovl status\` and the firewalls`
    return this.#join({ ...host, server }, provenAddresses(findings, hint))
  }

  async #watch({ address, log }: BootstrapOptions): Promise<void> {
    if (this.#founding) return
    const guard = new FoundingGuard(clock)
    const bind = await inBothFamilies(this.#options.bind, address, log)
    this.#founding = { guard, listener: await listenAsFounder(bind, guard, random) }
  }

  async #stopWatching(): Promise<void> {
    await this.#founding?.listener.close()
    this.#founding = null
  }

  async #found(host: BootstrapOptions, findings: readonly Finding[]): Promise<BootstrapResult> {
    const { token } = this.#options
    const { guard, listener } = this.#founding!
    refuseSecondFounding(host.dataDir)
    guard.check(findings, {
      key: listener.key,
      isListed: isListed(host.servers, [this.#startup.options.publicAddress]),
    })
    await this.#startup.options.prepareServer()
    const founded = await bootstrap({ ...host, mode: "serve", presharedToken: token })
    host.log.info("founded the cluster", { cluster: founded.identity.clusterId, token: token.id })
    return founded
  }

  async #join(host: BootstrapOptions, addresses: readonly string[]): Promise<BootstrapResult> {
    if (host.server) {
      await checkPort({ option: "--bind", ...this.#options.bind })
      await this.#startup.options.prepareServer()
    }
    const send = (request: JoinParams) => this.#requestJoin(addresses, request)
    return bootstrap({ ...host, joinChannel: { key: await this.#key, send } })
  }

  /** Sends the request to the first address, and to the further ones while the servers are unavailable. */
  async #requestJoin([address, ...further]: readonly string[], request: JoinParams): Promise<unknown> {
    try {
      const server = await connectProven({ address: address!, token: this.#options.token, clock })
      return await server.join(request).finally(() => server.close())
    } catch (error) {
      if (further.length === 0 || asOvlError(error).kind !== "unavailable") throw error
      return this.#requestJoin(further, request)
    }
  }

  /** Gives the reason to wait to `ovl status`, the service manager and the log. */
  #report({ code, message, hint }: OvlError): void {
    const { options, onWaiting } = this.#startup
    const at = clock.monotonic()
    if (message === this.#logged.message && at - this.#logged.at < LOG_AGAIN_MS) return
    this.#logged = { message, at }
    writeFileAtomic(waitReasonFile(options.runDir), JSON.stringify({ message, hint }), 0o600)
    onWaiting(`waiting for its cluster: ${message}`)
    options.log.warn("waiting for the cluster", { code, why: message, hint, token: this.#options.token.id })
  }
}

function interfaceAddresses(): string[] {
  const addresses = Object.values(networkInterfaces()).flatMap((each) => each ?? [])
  return addresses.filter(({ internal }) => !internal).map(({ address }) => address)
}
