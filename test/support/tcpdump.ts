import { type Background, type TestHost, type Words, words } from "./host.ts"
import { until } from "./wait.ts"

/** Resolves when tcpdump listens. It prints each packet as it arrives. */
export async function startTcpdump(machine: TestHost, args: Words): Promise<Background> {
  const tcpdump = machine.start(["tcpdump", "-n", "-l", "--immediate-mode", ...words(args)])
  await until(
    () => tcpdump.stderr.includes("listening on"),
    () => `tcpdump listens: ${tcpdump.stderr}`,
  )
  return tcpdump
}
