/** Puts new endpoints into the kernel, after the firewall rules that cover them. */
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import type { NamespacePath } from "../../model/kernel/dataplane.ts"
import { turnForSlice } from "./jobs.ts"
import type { PartContext } from "./part.ts"
import type { Parts } from "./parts.ts"
import type { Reconciler } from "./reconciler.ts"

export interface AttacherOptions extends Pick<PartContext, "scheduler" | "programmed"> {
  parts: Pick<Parts, "egress" | "firewall" | "rules" | "services">
  reconciler: Pick<Reconciler, "attach" | "remove">
  /** Called when new endpoints are in the kernel. Their attach waits for the result, which must not reject. */
  onAttached: () => void | Promise<void>
}

export class Attacher {
  constructor(private readonly deps: AttacherOptions) {}

  /**
   * Adds new endpoints to the kernel, all or none, with the networks and the egress bridge that do not exist yet. The
   * firewall gets its rules first. Await `settled` before the call, or it blocks while links are being deleted.
   */
  async attach(endpoints: readonly EndpointRecord[]): Promise<void> {
    const egress = endpoints.some((endpoint) => this.deps.parts.egress.hasPort(endpoint))
    let announced: unknown
    await this.deps.parts.firewall.whenCovered({ networks: true, egress }, () => {
      this.deps.reconciler.attach(endpoints)
      announced = this.deps.onAttached()
    })
    await announced
    await this.deps.parts.services.awaitTables(endpoints.map(({ networkId }) => networkId))
  }

  /**
   * Resolves when the endpoints' networks have all their rules, or throws `rules_refused`. Call this after `attach`.
   */
  awaitRules(endpoints: readonly EndpointRecord[]): Promise<void> {
    return this.deps.parts.rules.awaitTables(endpoints.map(({ networkId }) => networkId))
  }

  /**
   * Resolves when the interfaces that a reconcile has newly given to endpoints are ready. Await it before starting the
   * command of their workload.
   */
  async reattached(): Promise<void> {
    await this.deps.scheduler.settled()
    // After a reboot all workloads wait here, and their starts must not add up in one turn.
    await turnForSlice()
    await this.deps.onAttached()
  }
}

/** Attaches the egress interfaces that have IPv6 only. No record of the cluster has them. */
export class Ipv6EgressAttacher {
  constructor(private readonly deps: AttacherOptions) {}

  /**
   * Writes the firewall rules for `attach` in advance, which is most of its time. Call this with false
   * afterwards. It never throws, because the attach reports what fails.
   */
  expect(isExpected: boolean): void {
    this.deps.parts.firewall.expectIpv6Egress(isExpected)
  }

  /** Gives an attached endpoint an egress interface with IPv6 only, in `netns`. It needs no server. */
  attach(endpoint: EndpointRecord, netns: NamespacePath): Promise<void> {
    return this.deps.parts.firewall.whenCovered({ networks: true, egress: true, ipv6Egress: true }, () => {
      this.deps.parts.egress.ipv6Only.set(endpoint.id, netns)
      try {
        this.deps.reconciler.attach([endpoint])
      } catch (error) {
        this.deps.parts.egress.ipv6Only.delete(endpoint.id)
        throw error
      }
      void this.deps.onAttached()
    })
  }

  /**
   * Removes an endpoint's IPv6-only egress interface, which is gone after `settled`. Call this for each
   * `attach`, also when the endpoint is gone.
   */
  detach(id: string): void {
    this.deps.parts.egress.ipv6Only.delete(id)
    this.deps.reconciler.remove(this.deps.programmed.egressPortGone(id))
  }
}
