/** For tests: the options of an agent on a fake kernel, which has no store, tunnel or DNS listeners. */
import type { AgentOptions } from "./agent-options.ts"

export const ON_FAKE_KERNEL = {
  intactRecords: new Map(),
  store: null,
  history: null,
  connectServer: null,
  listenForNames: null,
  egressSubnet: null,
  outsideTargets: [],
  routeProbes: [],
  isService: false,
  fallback: true,
  storedSubnets: () => [],
  afterAttach: () => {},
  hasInjectedFaults: () => false,
} satisfies Partial<AgentOptions>
