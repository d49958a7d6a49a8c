/**
 * This node's part of a trace to the published port of a service. The member that gets the connection is not known
 * beforehand, so frames are read only at the host's own devices: the underlay, the transit network, and the bridge
 * ports of the members.
 */
import { sleep } from "../../base/clock.ts"
import { OvlError } from "../../base/errors.ts"
import type { CapturedFrame, FrameCapture } from "../../kernel/kernel.ts"
import { familyOf } from "../../model/addresses/ip.ts"
import type { PortReport, PortSighting, PortStep, PortTask, TraceFault } from "../../model/diagnostics/trace.ts"
import type { EndpointRecord } from "../../model/endpoints/endpoint.ts"
import { isBehindNamespace } from "../../model/endpoints/endpoint-kind.ts"
import { HOST_NAMESPACE } from "../../model/kernel/dataplane.ts"
import { membersOf } from "../../model/services/members.ts"
import type { ServiceRecord } from "../../model/services/service.ts"
import { isTransitDevice } from "../../model/services/transit.ts"
import { hasHostPort } from "../../model/ports/port-mapping.ts"
import { decodeFrame, decodeHeaders } from "../../packets/decode.ts"
import { compileFilter } from "../../packets/filter/compile.ts"
import { readTtlAndPort } from "../../packets/trace-mark.ts"
import { VXLAN_PORT } from "../../base/limits.ts"
import { MemberRoutes } from "../dataplane/services/member-routes.ts"
import { hostListenerFault, listenerFault } from "./host-faults.ts"
import type { TraceHost } from "./local-end.ts"
import { MarkReader } from "./mark-reader.ts"
import { FRAMES_MAX, SNAPLEN_BYTES } from "./observation-points.ts"

const READ_MS = 50

export class PortWatch {
  readonly #service: ServiceRecord
  readonly #marks: MarkReader
  readonly #capture: FrameCapture | null
  readonly #seen: PortReport["seen"] = {}
  #isFinished = false

  /** Opens a packet socket. Call `readUntilFinished` next, which closes the socket. Errors: service_not_found. */
  constructor(
    private readonly host: TraceHost,
    private readonly task: PortTask,
  ) {
    const service = host.clusterState.publishedServices.get(task.serviceId)
    const hasPort = service?.publish.some((each) => hasHostPort(each, task.protocol, task.port))
    if (service?.networkId !== task.networkId || !hasPort)
      throw new OvlError("service_not_found", "it does not have the service's port")
    this.#service = service
    this.#marks = new MarkReader(task.token, task.protocol)
    const filter = compileFilter(this.#marks.condition(0), SNAPLEN_BYTES, "any")
    this.#capture = host.kernel.sockets.captureFrames(HOST_NAMESPACE, filter)
  }

  async readUntilFinished(timeoutMs: number): Promise<void> {
    const { clock } = this.host
    const until = clock.monotonic() + timeoutMs
    try {
      for (; !this.#isFinished && clock.monotonic() < until; await sleep(clock, READ_MS)) this.#read()
    } finally {
      this.#capture?.close()
    }
  }

  finish(): PortReport {
    this.#read()
    this.#isFinished = true
    const { delivery } = this.#seen
    const member = delivery && this.#memberAt(delivery.to)
    const faults = [this.#heldPortFault(), member && this.#closedPortFault(member, delivery)]
    return { seen: this.#seen, memberId: member?.id ?? null, faults: faults.flatMap((fault) => fault ?? []) }
  }

  #read(): void {
    for (const frame of this.#capture?.drain(FRAMES_MAX) ?? []) this.#record(frame)
  }

  #record({ bytes, outgoing, interfaceIndex }: CapturedFrame): void {
    const kind = this.#marks.read(bytes, true)?.kind
    if (kind === undefined || kind === "error") return
    const sighting = {
      kind,
      device: this.#capture!.interfaceName(interfaceIndex) ?? "",
      ...decodeFrame(bytes).ips!,
      port: readTtlAndPort(bytes).port,
      headers: decodeHeaders(bytes, VXLAN_PORT),
    }
    const step = this.#stepOf(sighting, outgoing)
    if (step === null) return
    // A delivered packet is seen at the bridge and then at the member's port. The later sighting is kept.
    if (step === "delivery" && this.#seen.delivery?.to === sighting.to) this.#seen.delivery = sighting
    else this.#seen[step] ??= sighting
  }

  #stepOf({ kind, device, from, to }: PortSighting, outgoing: boolean): PortStep | null {
    if (isTransitDevice(device)) {
      if (kind === "request") return outgoing ? "toTransit" : "fromTransit"
      return outgoing ? "answerToTransit" : "answerFromTransit"
    }
    if (kind !== "request") return !outgoing && from === this.#seen.delivery?.to ? "answer" : null
    if (to === this.task.address) return outgoing ? null : "arrival"
    return outgoing && this.#seen.fromTransit ? "delivery" : null
  }

  #memberAt(address: string): EndpointRecord | undefined {
    const { clusterState, nodeId } = this.host
    const routes = new MemberRoutes(this.host)
    return membersOf(clusterState, this.#service)
      .map(({ endpoint }) => endpoint)
      .find((each) => each.nodeId === nodeId && routes.of(each, familyOf(address)).address === address)
  }

  #heldPortFault(): TraceFault | null {
    const { nodeId, kernel } = this.host
    if (nodeId !== this.task.entryId || this.#seen.toTransit) return null
    return hostListenerFault(kernel.diagnostics, this.task, `service ${this.#service.name}`)
  }

  /**
   * Returns a fault if the member does not listen on the port. Guests and WireGuard clients are skipped, because their
   * sockets are not in the endpoint's namespace.
   */
  #closedPortFault(member: EndpointRecord, { to, port }: PortSighting): TraceFault | null {
    const { workload, netns } = member
    if (netns === null || port === null || isBehindNamespace(member) || this.#seen.answer?.kind === "reply") return null
    const { protocol } = this.task
    return listenerFault(this.host.kernel.diagnostics, { workload, netns, called: [to], protocol, port })
  }
}
