/** A host gains and loses iptables under traffic. The isolation tests themselves run with and without it. */
import { afterEach, beforeEach, expect, test } from "bun:test"
import type { DoctorView } from "../../src/model/diagnostics/doctor.ts"
import { OUTSIDE, TestCluster, type TestNode } from "../support/cluster.ts"
import { removeIptables, removeIptablesModules, restoreIptables, useLegacyIptables } from "../support/firewalls.ts"
import type { TestHost } from "../support/host.ts"
import { describeUnless, NOT_ROOT, notInstalled } from "../support/needs.ts"
import { ask, runMember } from "../support/service-ports.ts"
import { until } from "../support/wait.ts"

const CHANGEOVER_MS = 60_000

describeUnless(NOT_ROOT, notInstalled("nft", "iptables-legacy", "python3"))("a host without iptables", () => {
  let cluster: TestCluster
  let node: TestNode
  let machine: TestHost
  beforeEach(async () => {
    cluster = await TestCluster.start({ nodes: ["n1"], start: false })
    node = cluster.node("n1")
    machine = node.machine
  })
  afterEach(() => cluster.close())

  async function serve(): Promise<void> {
    await node.serve()
    node.ovl("network create red")
    await runMember(node, "a", "--network red -p 8080:80 -p 10001-10400:1-400")
  }

  const tables = () => (machine.run("nft list tables").match(/(?<=table ip )\S+/g) ?? []).sort().join(" ")
  const OWN = "ovl-filter ovl-nat ovl-raw"
  const SHARED = "filter nat raw"
  const reaches = (address: string) => node.try(`exec a ping -c1 -W0.5 ${address}`).status === 0
  const finding = (name: string) =>
    (JSON.parse(node.try("doctor --json").stdout) as DoctorView).checks.find((check) => check.name === name)

  /** Any change of nf_tables makes the daemon compare its rules, which it otherwise does every minute. */
  function changesOver(to: string, isNative: boolean): Promise<void> {
    const isDone = () => {
      machine.run(["nft", "add table inet other; delete table inet other"])
      return tables() === to && node.status().kernel.firewall === (isNative ? "native" : undefined)
    }
    return until(isDone, () => `the rules are in "${to}", not "${tables()}"`, CHANGEOVER_MS)
  }

  /** Pings every 2 ms. The result is how many of them were answered: all, none, or a count. */
  function flood(from: TestHost, prefix: string, address: string): () => Promise<string> {
    const ping = from.start(`${prefix} ping -q -n -i 0.002 ${address}`)
    return async () => {
      ping.signal("SIGINT")
      const [, sent, received] = /(\d+) packets transmitted, (\d+) received/
        .exec((await ping.ended).stdout)!
        .map(Number)
      expect(sent).toBeGreaterThan(10)
      // The last one may have been on its way.
      return received === 0 ? "none" : sent! - received! <= 1 ? "all" : `${received} of ${sent}`
    }
  }

  test("changes over in every direction, and no packet is lost or leaks", async () => {
    await serve()
    cluster.outside.run(`ip route add 172.18.0.0/16 via ${node.address}`)
    const floods = [
      flood(machine, "ip netns exec ovl-a", OUTSIDE),
      flood(machine, "ip netns exec ovl-a", node.address),
      flood(cluster.outside, "", "172.18.0.2"),
    ]
    const steps: [(host: TestHost) => void, string, boolean][] = [
      [removeIptables, OWN, true],
      [restoreIptables, SHARED, false],
      [useLegacyIptables, "", false],
      [restoreIptables, SHARED, false],
    ]
    for (const [change, to, isNative] of steps) {
      change(machine)
      await changesOver(to, isNative)
      for (const port of [8080, 10_080]) expect(ask({ machine: cluster.outside }, node.address, port)).toStartWith("a ")
    }
    await until(() => !machine.run("iptables-legacy-save").includes("OVL-"), "iptables-legacy is left")
    expect(await Promise.all(floods.map((end) => end()))).toEqual(["all", "none", "none"])
    expect(node.status().health).toBe("ok")
  })

  test("works from the start, passes doctor, keeps its rules over a restart, and leaves nothing", async () => {
    removeIptables(machine)
    await serve()
    expect([tables(), reaches(OUTSIDE), reaches(node.address)]).toEqual([OWN, true, false])
    expect(node.ovl("status")).toMatch(/^firewall +native rules/m)
    const { checks } = JSON.parse(node.ovl("doctor --json")) as DoctorView
    const notOk = checks.filter(({ name, level }) => /^(kernel|iptables|firewall)/.test(name) && level !== "ok")
    expect(notOk.map(({ name, level }) => `${name}: ${level}`)).toEqual(["firewalld: skipped"])
    const ruleset = () => machine.run("nft --handle list table ip ovl-filter")
    const before = ruleset()
    await node.stop()
    await node.serve()
    expect([ruleset(), node.status().kernel.repairs]).toEqual([before, 0])
    machine.run("nft flush ruleset")
    await until(() => reaches(OUTSIDE) && !reaches(node.address), "a flush is repaired")
    node.ovl("down --all")
    expect(machine.run("nft list ruleset")).toBe("")
  })

  test("without the modules of iptables it works too, doctor names their packages, and it returns with them", async () => {
    removeIptablesModules(machine)
    await serve()
    expect([tables(), reaches(OUTSIDE), node.status().health]).toEqual([OWN, true, "ok"])
    const comments = finding("kernel: iptables comments")
    expect(comments?.level).toBe("warning")
    expect(comments?.hint).toMatch(
      /xt_comment: on Debian linux-image-.*Ubuntu linux-modules-.*RHEL kernel-modules-extra-/,
    )
    await node.stop()
    await node.serve()
    expect([tables(), node.status().kernel.firewall]).toEqual([OWN, "native"])
    restoreIptables(machine)
    await changesOver(SHARED, false)
  })

  test("the administrator's rules and policy stay in effect when iptables goes", async () => {
    await serve()
    machine.sh(`iptables -P FORWARD DROP; iptables -A OVL-USER -d ${node.address} -j ACCEPT`)
    removeIptables(machine)
    await changesOver(SHARED, true)
    await until(() => !machine.run("nft list ruleset").includes("xt "), "no rule needs iptables")
    expect([reaches(OUTSIDE), reaches(node.address), reaches("172.18.0.1")]).toEqual([true, true, false])
    restoreIptables(machine)
    await changesOver(SHARED, false)
    await until(() => machine.try("iptables -S").stdout.includes("-j OVL-FORWARD"), "iptables lists the rules again")
  })

  test("the administrator's native rules stay in effect when iptables comes, until they are moved", async () => {
    removeIptables(machine)
    await serve()
    machine.run(`nft add rule ip ovl-filter OVL-USER ip daddr ${OUTSIDE} drop`)
    restoreIptables(machine)
    await node.stop()
    await node.serve()
    expect([tables(), reaches(OUTSIDE)]).toEqual([OWN, false])
    const { level, hint } = finding("iptables")!
    expect(level).toBe("warning")
    machine.run("iptables -N OVL-USER")
    // The daemon compares its rules while the new chain is empty.
    const { repairs } = node.status().kernel
    machine.run("nft flush chain ip ovl-filter OVL-INPUT")
    await until(() => node.status().kernel.repairs > repairs, "the flush is repaired")
    machine.run(`iptables -A OVL-USER -d ${OUTSIDE} -j DROP`)
    machine.sh(hint.split("then: ")[1]!)
    await changesOver("filter nat ovl-filter raw", false)
    machine.sh(finding("iptables")!.hint.split("then: ")[1]!)
    await changesOver(SHARED, false)
    expect(reaches(OUTSIDE)).toBe(false)
  })

  test("an empty OVL-USER that the administrator has made stays until `down`", async () => {
    machine.run("iptables -N OVL-USER")
    await node.serve()
    expect(machine.run("iptables -S")).toContain("-N OVL-USER")
    node.ovl("down")
    expect(machine.run("iptables -S")).not.toContain("OVL-")
  })

  test("a native table that only the administrator's rules have kept goes after them", async () => {
    removeIptables(machine)
    await serve()
    machine.run(`nft add rule ip ovl-filter OVL-USER ip daddr ${OUTSIDE} drop`)
    node.ovl("down --all")
    restoreIptables(machine)
    machine.run("nft flush chain ip ovl-filter OVL-USER")
    await serve()
    expect(tables()).toBe(SHARED)
  })

  const apart = () => node.status().problems.find(({ code }) => code === "firewall_backend_mismatch")

  test("status and doctor name a policy of DROP that comes with iptables, while native rules cannot outweigh it", async () => {
    removeIptables(machine)
    await serve()
    machine.run("nft add rule ip ovl-filter OVL-USER ip daddr 192.0.2.1 drop")
    restoreIptables(machine)
    machine.run("iptables -P FORWARD DROP")
    expect([reaches(OUTSIDE), finding("firewall: FORWARD")?.level]).toEqual([false, "failed"])
    await until(() => apart() !== undefined, "the status names it", CHANGEOVER_MS)
    machine.sh(apart()!.hint.split("then: ")[1]!)
    await until(() => node.status().health === "ok", "the rules have changed over", CHANGEOVER_MS)
    expect(reaches(OUTSIDE)).toBe(true)
  })

  test("doctor names the administrator's native rules of IPv6, which keep that family from changing over", async () => {
    removeIptables(machine)
    await serve()
    node.ovl("network create six --subnet fd00:66::/64")
    node.ovl("run -d --network six --name b")
    machine.run("nft add rule ip6 ovl-filter OVL-USER ip6 daddr 2001:db8::1 drop")
    restoreIptables(machine)
    await changesOver(SHARED, false)
    expect(finding("iptables")?.hint).toEndWith(
      "in ip6tables, then: nft rename chain ip6 ovl-filter OVL-USER FORMER-OVL-USER",
    )
  })

  /** Runs a hint's command while the daemon is slow to react, and returns how many pings of the outside were answered. */
  async function answersDuringMove(command: string, hasMoved: () => boolean): Promise<string> {
    const answers = flood(machine, "ip netns exec ovl-a", OUTSIDE)
    node.daemon!.signal("SIGSTOP")
    machine.sh(`${command} && sleep 0.5`)
    node.daemon!.signal("SIGCONT")
    await until(hasMoved, "ovl's rules have moved", CHANGEOVER_MS)
    return answers()
  }

  test("the administrator's native rules hold while they move to iptables as doctor says", async () => {
    removeIptables(machine)
    await serve()
    machine.run(`nft add rule ip ovl-filter OVL-USER ip daddr ${OUTSIDE} drop`)
    restoreIptables(machine)
    machine.sh(`iptables -N OVL-USER; iptables -A OVL-USER -d ${OUTSIDE} -j DROP`)
    const move = finding("iptables")!.hint.split("then: ")[1]!
    expect(await answersDuringMove(move, () => !tables().includes("ovl-nat"))).toBe("none")
    expect(finding("iptables")?.detail).toContain("FORMER-OVL-USER")
  })

  test("doctor's commands keep a rule that is in both back ends, through three switches", async () => {
    const commands = () =>
      (JSON.parse(node.try("doctor --json").stdout) as DoctorView).checks
        .filter(({ name, level }) => name === "iptables" && level !== "ok")
        .map(({ hint }) => hint.split("then: ")[1]!)
    const addRule = `iptables -N OVL-USER; iptables -A OVL-USER -d ${OUTSIDE} -j DROP`
    await serve()
    machine.sh(addRule)
    for (const change of [useLegacyIptables, restoreIptables, useLegacyIptables]) {
      await node.stop()
      change(machine)
      machine.sh(addRule)
      for (const command of commands()) machine.sh(command)
      await node.resume()
      await until(
        () => node.status().kernel.inSync && machine.run("iptables -S").includes("-j OVL-USER"),
        "ovl has moved",
      )
      expect(reaches(OUTSIDE)).toBe(false)
    }
  })

  test.each([
    { from: "nft", to: "legacy", before: () => {}, change: useLegacyIptables },
    { from: "legacy", to: "nft", before: useLegacyIptables, change: restoreIptables },
  ])("the administrator's rules hold through a switch from $from to $to", async ({ from, to, before, change }) => {
    const hasOwnRules = (variant: string) => machine.run(`iptables-${variant}-save`).includes("-j OVL-FORWARD")
    /** Empties a chain of ovl in this back end, and waits until the daemon has compared and written its rules. */
    const isRepaired = (variant: string) => {
      machine.run(`iptables-${variant} -F OVL-FORWARD`)
      const isBack = () => machine.run(`iptables-${variant} -S OVL-FORWARD`).includes("-j OVL-USER")
      return until(isBack, `the chain is repaired in iptables-${variant}`)
    }
    before(machine)
    await serve()
    const ownChain = "iptables -N MINE; iptables -A MINE -j DROP"
    machine.sh(`${ownChain}; iptables -A OVL-USER -d ${OUTSIDE} -m comment --comment "it's not allowed" -j MINE`)
    expect(finding("iptables")?.level).toBe("ok")
    change(machine)
    machine.run(["nft", "add table inet other; delete table inet other"])
    await until(() => apart() !== undefined, "the status names the switch", CHANGEOVER_MS)
    await isRepaired(from)
    expect({ outside: reaches(OUTSIDE), doctor: finding("iptables")?.level, health: node.status().health }).toEqual({
      outside: false,
      doctor: "failed",
      health: "degraded",
    })
    expect(ask({ machine: cluster.outside }, node.address, 8080)).toStartWith("a ")
    expect(apart()!.message).toBe(finding("iptables")!.detail)
    const { message, hint } = apart()!
    const move = hint.split("then: ")[1]!
    // The rule cannot be copied before its target, and must not be lost by the attempt.
    expect(machine.try(["sh", "-c", move]).status).not.toBe(0)
    await isRepaired(from)
    expect(apart()?.message).toBe(message)
    machine.sh(ownChain)
    // A table that cannot be read must not count as copied.
    expect(machine.try(["bash", "-c", `iptables-${from}-save() { false; }; ${move}`]).status).not.toBe(0)
    expect(await answersDuringMove(move, () => apart() === undefined)).toBe("none")
    await isRepaired(to)
    expect(node.status().problems.map(({ code }) => code)).not.toContain("user_rules_lost")
    expect({ from: hasOwnRules(from), to: hasOwnRules(to), outside: reaches(OUTSIDE) }).toEqual({
      from: false,
      to: true,
      outside: false,
    })
    machine.sh(finding("iptables")!.hint.split("then: ")[1]!)
    machine.sh(`iptables-${from} -F MINE; iptables-${from} -X MINE`)
    expect(finding("iptables")?.level).toBe("ok")
  })

  test("status and doctor name the administrator's rules that a switch after `down` has left without effect", async () => {
    await serve()
    machine.run(`iptables -A OVL-USER -d ${OUTSIDE} -j DROP`)
    node.ovl("down --all")
    useLegacyIptables(machine)
    await serve()
    await changesOver("filter", false)
    expect([reaches(OUTSIDE), finding("iptables")?.level]).toEqual([true, "failed"])
    expect([node.status().health, apart()?.message]).toEqual(["degraded", finding("iptables")!.detail])
    machine.sh(`iptables -A OVL-USER -d ${OUTSIDE} -j DROP; ${finding("iptables")!.hint.split("then: ")[1]}`)
    expect([reaches(OUTSIDE), finding("iptables")?.level]).toEqual([false, "ok"])
    await until(() => apart() === undefined, "the status follows", CHANGEOVER_MS)
  })

  test("with iptables-legacy, status reports the administrator's rules that a restore has removed", async () => {
    useLegacyIptables(machine)
    await serve()
    machine.sh(`iptables-save > /run/saved; iptables -A OVL-USER -d ${OUTSIDE} -j DROP`)
    const isKnown = () => machine.try(`test -e ${node.dataDir}/user-rules.json`).status === 0
    await until(isKnown, "the daemon has seen the rule", CHANGEOVER_MS)
    machine.run("iptables-restore /run/saved")
    const isReported = () => node.status().problems.some(({ code }) => code === "user_rules_lost")
    await until(isReported, "the status reports the loss", CHANGEOVER_MS)
  })

  test("rules of a removed iptables-legacy cannot be changed, which is reported", async () => {
    useLegacyIptables(machine)
    await serve()
    removeIptables(machine)
    const problems = () => node.status().problems.map(({ message }) => message)
    await until(() => problems().some((each) => each.includes("no longer installed")), "it is reported", CHANGEOVER_MS)
    expect([node.status().health, reaches(OUTSIDE), reaches(node.address)]).toEqual(["degraded", true, false])
    expect(node.status().problems.find(({ code }) => code === "kernel_not_in_sync")?.hint).toContain("or reboot")
  })
})
