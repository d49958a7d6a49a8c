/** The table that outlasts a flush, when a flush or a refusal meets its own write. */
import { afterEach, beforeEach, expect, spyOn, test } from "bun:test"
import { Keeper } from "../../src/kernel/firewall/keeper.ts"
import { KeptTable } from "../../src/kernel/firewall/kept-table.ts"
import { LinuxError } from "../../src/linux/errno.ts"
import type { FirewallState } from "../../src/model/kernel/firewall.ts"
import { TestHost } from "../support/host.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../support/needs.ts"

const EINVAL = 22
const OPTIONS = { closedBridges: [], usesOnlyLegacy: false }
const withVni = (vni: number): FirewallState => ({ egress: null, vxlan: { port: 4789, vnis: [vni], members: [] } })

describeUnless(NOT_ROOT, notInstalled("nft"))("the kept table", () => {
  let host: TestHost
  let keeper: Keeper
  let kept: KeptTable
  const flush = () => void host.run("nft flush ruleset")

  /** Writes the table as the daemon does around a write of the other rules, for which `meanwhile` stands. */
  function write(state: FirewallState, meanwhile = () => {}) {
    host.enter(() => kept.beginWrite(state, OPTIONS))
    meanwhile()
    host.enter(() => kept.set(state, OPTIONS, true))
    const ruleset = host.run("nft list ruleset")
    return { exists: ruleset.includes("chain drop-input"), isSuspended: ruleset.includes("chain unmark-input") }
  }

  beforeEach(async () => {
    host = await TestHost.start("host")
    keeper = new Keeper()
    kept = new KeptTable(keeper)
  })
  afterEach(() => {
    host.enter(() => keeper.end())
    return host.close()
  })

  test("stays in force after a flush during the first write, and during a repair", () => {
    const inForce = { exists: true, isSuspended: false }
    const state = withVni(1)
    expect({ first: write(state, flush), repair: write(state, flush), undisturbed: write(state) }).toEqual({
      first: inForce,
      repair: inForce,
      undisturbed: { exists: true, isSuspended: true },
    })
  })

  test("stays in force after a flush just before its own transaction", () => {
    write(withVni(1))
    flush()
    const socket = keeper.socket()
    const commit = socket.commit.bind(socket)
    spyOn(socket, "commit").mockImplementationOnce((...transaction) => {
      flush()
      return commit(...transaction)
    })
    expect(write(withVni(1))).toEqual({ exists: true, isSuspended: false })
  })

  test("is removed when rules return that the kernel has refused before", () => {
    write(withVni(1))
    spyOn(keeper.socket(), "commit").mockImplementationOnce(() => {
      throw new LinuxError("commit", EINVAL)
    })
    const exists = [2, 1, 2].map((vni) => write(withVni(vni)).exists)
    expect(exists).toEqual([false, true, false])
  })
})
