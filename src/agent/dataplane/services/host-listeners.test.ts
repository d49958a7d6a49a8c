import { expect, test } from "bun:test"
import { FakeKernel } from "../../../kernel/fake/fake-kernel.ts"
import { parsePortMapping } from "../../../model/ports/port-mapping.ts"
import { serviceRecord } from "../../../model/services/fixture.ts"
import { RED } from "../../../overlay/fixture.ts"
import { HostListeners } from "./host-listeners.ts"

/** Publishes a port on the host 192.168.7.1, where a program listens on port 80 of all addresses. */
function besideWebServer(mapping: string) {
  const kernel = new FakeKernel({ facts: { addresses: [{ device: "eth0", address: "192.168.7.1/24" }] } })
  kernel.diagnostics.listeningPorts = () => [{ protocol: "tcp", address: null, port: 80 }]
  const listeners = new HostListeners(kernel)
  const publish = [parsePortMapping(mapping)]
  listeners.update(publish, true)
  return {
    requireFree: () => listeners.requireFree(publish),
    problems: listeners.problems(serviceRecord(1, RED, { publish })).map(({ code }) => code),
    kept: listeners.keptPorts(publish[0]!),
  }
}

test.each(["80:80", "192.168.7.1:80:80", "127.0.0.1:80:80", "[::]:80:80"])("%s is taken by the program", (mapping) => {
  const { requireFree, problems } = besideWebServer(mapping)
  expect(requireFree).toThrow("taken by a program of this host")
  expect(problems).toEqual(["service_port_taken"])
})

test.each(["198.51.100.10:80:80", "[2001:db8::10]:80:80"])("%s of another node is no conflict", (mapping) => {
  const { requireFree, problems, kept } = besideWebServer(mapping)
  expect(requireFree).not.toThrow()
  expect({ problems, kept }).toEqual({ problems: [], kept: [80] })
})
