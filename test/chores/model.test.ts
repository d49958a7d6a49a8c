import { describe, expect, test } from "bun:test"
import { isPossible, simulate, statusOf } from "./chore-table.ts"
import { endpointsOf, type Model, named, OLD_RELEASE } from "./model.ts"
import { healthOf, warningsOf } from "./paths.ts"
import { answersTo, isSecret, receiverOf } from "./reachability.ts"
import { parseSteps, Step } from "./step.ts"
import { successorsOf } from "./walk.ts"

const RED = "h1: ovl network create red --subnet=10.65.1.0/24"
const GREEN = "h1: ovl network create green --subnet=10.65.1.0/24"
const BLUE = "h1: ovl network create blue --subnet=10.65.2.0/24"

/** The model of a server and a client after these steps, which must all be possible. */
function after(...lines: string[]): Model {
  const steps = parseSteps(["h1: ovl serve", "h2: ovl join", ...lines].join("\n"))
  const { possible, model } = simulate(steps)
  expect(possible).toEqual(steps)
  return model
}

const run = (host: string, name: string, options: string) => `${host}: ovl run -d --name=${name} ${options}`
const workload = (model: Model, name: string) => named(model.workloads, name)!
const states = (model: Model) => model.workloads.map(({ name, state }) => `${name} ${state}`)
const healths = (model: Model) => model.hosts.filter(({ state }) => state === "running").map(() => healthOf(model))

describe("workloads", () => {
  const policies = ["no", "on-failure", "unless-stopped", "always"]
  const all = [RED, ...policies.map((policy) => run("h2", policy, `--network=red --restart=${policy}`))]

  test("a reboot brings back those with a policy, and of the stopped ones only `always`", () => {
    expect(states(after(...all, "h2: reboot"))).toEqual([
      "on-failure running",
      "unless-stopped running",
      "always running",
    ])
    const stopped = after(...all, ...policies.map((name) => `h2: ovl stop ${name}`), "h2: reboot")
    expect(states(stopped)).toEqual(["on-failure exited", "unless-stopped exited", "always running"])
  })

  test("a restart of the daemon starts only a stopped one with `always`", () => {
    const starts = (...lines: string[]) => Object.values(named(after(...all, ...lines).hosts, "h2")!.starts)
    expect(starts("h2: stop-daemon --kill", "h2: start-daemon")).toEqual([1, 1, 1, 1])
    expect(starts(...policies.map((name) => `h2: ovl stop ${name}`), "h2: restart-daemon")).toEqual([1, 1, 1, 2])
  })

  test("a command returns to a removed network, also after a connect, unless that has given the network up", () => {
    const lost = [RED, BLUE, run("h2", "w1", "--network=red"), "h1: ovl network rm red --force"]
    const networksAfter = (...lines: string[]) => {
      const model = after(...lost, "h2: ovl network connect blue w1", ...lines, RED)
      return endpointsOf(workload(model, "w1")).map(({ network }) => network.name)
    }
    expect([networksAfter(), networksAfter("h2: ovl network disconnect red w1")]).toEqual([["red", "blue"], ["blue"]])
  })

  test("one waits for its network, and a plain one does not replace a secure one", () => {
    const lost = [`${RED} --secure`, run("h2", "w1", "--network=red --restart=always"), "h2: power-off"]
    lost.push("h1: ovl network rm red --force", "h2: power-on")
    expect(states(after(...lost))).toEqual(["w1 waiting"])
    expect(states(after(...lost, RED))).toEqual(["w1 waiting"])
    expect(states(after(...lost, `${RED} --secure`))).toEqual(["w1 running"])
  })

  test("one stays off a network with egress that has replaced an internal one", () => {
    const lost = [`${RED} --internal`, run("h2", "w1", "--network=red"), "h1: ovl network rm red --force"]
    const endpointsAfter = (line: string) => endpointsOf(workload(after(...lost, line), "w1")).length
    expect({ withEgress: endpointsAfter(RED), internal: endpointsAfter(`${RED} --internal`) }).toEqual({
      withEgress: 0,
      internal: 1,
    })
  })
})

describe("the old release", () => {
  const install = `h3: install-${OLD_RELEASE}`
  const old = [install, "h3: ovl join", RED]

  test("joins a cluster with tenants, records, closed egress and a network that was made secure", () => {
    const known = [
      "h1: ovl tenant create acme",
      "h1: ovl name add red nas.lan --to=198.18.9.1",
      "h1: set-egress red --closed-egress",
      "h1: make-secure red",
    ]
    expect(named(after(install, RED, ...known, "h3: ovl join").hosts, "h3")!.role).toBe("client")
  })

  test("returns a running command to a lost network", () => {
    const model = after(...old, run("h3", "w1", "--network=red"), "h1: ovl network rm red --force", RED)
    expect(endpointsOf(workload(model, "w1"))).toHaveLength(1)
  })
})

describe("refusals", () => {
  test("have their exit status and no effect", () => {
    const lines = [RED, run("h2", "w1", "--network=red")]
    const refused = {
      [RED]: 4,
      "h1: ovl network rm red": 4,
      "h1: ovl network rm blue": 3,
      "h2: ovl rm w1": 4,
      "h1: ovl leave": 4,
    }
    for (const [line, status] of Object.entries(refused)) {
      expect(statusOf(after(...lines), new Step(line))).toBe(status)
      const { networks, workloads, hosts } = after(...lines)
      expect(after(...lines, line)).toMatchObject({ networks, workloads, hosts })
    }
  })

  test("a failed write may have had its effect only if it says so", () => {
    const keysAfter = (status: number, stderr: string) =>
      successorsOf(after("h1: stop-daemon"), new Step("h2: ovl kv put a 1"), { status, stdout: "", stderr }).map(
        ({ keys }) => keys,
      )
    expect(keysAfter(6, "no leader")).toEqual([{}])
    expect(keysAfter(6, "the change may have been made")).toEqual([{}, { a: "1" }])
    expect(keysAfter(0, "")).toEqual([])
  })
})

describe("health", () => {
  test("a lost voter degrades all nodes, a lost client none", () => {
    expect(healths(after("h2: power-off"))).toEqual(["ok"])
    expect(healths(after("h3: ovl join --server", "h4: ovl join --server", "h4: power-off"))).toEqual(
      Array(3).fill("degraded"),
    )
  })

  const blocked = [RED, run("h1", "w1", "--network=red"), "h1: block-vxlan h2"]
  const sharing = [...blocked, run("h2", "w2", "--network=red --ip=10.65.1.3")]

  test("packets must pass a blocked path, with a warning", () => {
    const model = after(...sharing)
    expect(receiverOf(model, workload(model, "w1"), "10.65.1.3")?.name).toBe("w2")
    expect(warningsOf(model, model.hosts[0]!)).toEqual(["path_blocked"])
  })
})

describe("packets and names", () => {
  const lines = [
    `${RED} --secure`,
    GREEN,
    run("h1", "w1", "--network=red --ip=10.65.1.2"),
    run("h2", "w2", "--network=red --ip=10.65.1.3 --alias=db"),
    run("h2", "w3", "--network=green --ip=10.65.1.4 --alias=db"),
  ]

  test("stay within a network, also where another has the same subnet", () => {
    const model = after(...lines)
    const from = workload(model, "w1")
    expect(receiverOf(model, from, "10.65.1.3")?.name).toBe("w2")
    expect(receiverOf(model, from, "10.65.1.4")).toBeNull()
    expect(answersTo(model, from, "db").must).toEqual(["10.65.1.3"])
  })

  test("are open only for what changed while a daemon was stopped", () => {
    const model = after(...lines, "h2: stop-daemon", run("h1", "w4", "--network=red --ip=10.65.1.5"))
    expect(receiverOf(model, workload(model, "w1"), "10.65.1.3")?.name).toBe("w2")
    expect(receiverOf(model, workload(model, "w4"), "10.65.1.3")).toBeUndefined()
  })

  test("are secret also after the secure network was removed", () => {
    const model = after(...lines, "h1: ovl network rm red --force")
    expect(isSecret(workload(model, "w1"), "10.65.1.3")).toBe(true)
    expect(isSecret(workload(model, "w3"), "10.65.1.3")).toBe(false)
  })
})

describe("routers", () => {
  const sides = (blue: string) => [
    `${RED} --router=10.65.1.253`,
    `${BLUE} ${blue}`,
    run("h1", "r", "--network=red --ip=10.65.1.253 --sysctl=net.ipv4.ip_forward=1"),
    "h1: ovl network connect blue r --ip=10.65.2.253",
    run("h2", "w1", "--network=red --ip=10.65.1.2"),
    run("h2", "w2", "--network=blue --ip=10.65.2.2 --route=10.65.0.0/16=10.65.2.253 --restart=always"),
  ]
  const receiver = (model: Model) => receiverOf(model, workload(model, "w2"), "10.65.1.2")
  const reached = (...lines: string[]) => receiver(after(...lines))?.name ?? receiver(after(...lines))

  test("forward while the sysctl is set, and the answer only where they may spoof", () => {
    expect(reached(...sides("--allow-spoof"))).toBe("w1")
    expect(reached(...sides("--allow-spoof"), "h1: ovl exec r sysctl -w net.ipv4.ip_forward=0")).toBeNull()
    const model = after(...sides(""))
    expect(receiverOf(model, workload(model, "w1"), "10.65.2.2")).toBeNull()
  })

  test("a deleted route stays deleted until a reboot, and only with --allow-spoof", () => {
    const deletion = "h2: change-interface w2 blue --delete-route"
    expect(reached(...sides("--router=10.65.2.253"), deletion)).toBe("w1")
    expect(reached(...sides("--allow-spoof"), deletion)).toBeNull()
    expect(workload(after(...sides("--allow-spoof"), deletion, "h2: reboot"), "w2").links[0]!.lost).toEqual([])
  })
})

describe("containers", () => {
  const container = (name: string, options = "") => `h2: docker run -d --name=${name} --network=red ${options}`
  const lines = [RED, "h2: start-dockerd", container("c1"), container("c2", "--restart=unless-stopped")]

  test("a reboot starts those with a policy, and keeps the others", () => {
    const all = [...lines, container("c3", "--restart=always"), "h2: docker stop c3", "h2: reboot"]
    expect(states(after(...all))).toEqual(["c1 exited", "c2 running", "c3 running"])
  })

  test("a stopped one starts without a server", () => {
    const model = after(...lines, "h2: docker stop c1", "h1: stop-daemon")
    expect(isPossible(model, new Step("h2: docker start c1"))).toBe(true)
  })

  test("a prune removes a network of Docker unless a container of another host has it", () => {
    const create = "h2: docker network create -d ovl --ipam-driver ovl red --subnet=10.65.1.0/24"
    const stopped = ["h1: start-dockerd", "h2: start-dockerd", BLUE, create, container("c1"), "h2: docker stop c1"]
    const left = (...more: string[]) =>
      after(...stopped, ...more, "h1: docker network prune -f").networks.map(({ name }) => name)
    expect([left(), left("h2: docker rm -f c1")]).toEqual([["blue", "red"], ["blue"]])
  })
})

describe("a restored backup", () => {
  test("has its keys and networks, and what clients still use", () => {
    const saved = ["h1: ovl kv put a 1", "h2: ovl backup save", "h1: ovl kv put a 2", RED, BLUE]
    const model = after(
      ...saved,
      run("h1", "w1", "--network=red"),
      run("h2", "w2", "--network=blue"),
      "h1: restore-backup",
    )
    expect(model.keys).toEqual({ a: "1" })
    expect(model.networks.map(({ name }) => name)).toEqual(["blue"])
    expect(model.workloads.map((each) => [each.name, endpointsOf(each).length])).toEqual([["w2", 1]])
  })

  test("is not possible after the members have changed", () => {
    expect(isPossible(after("h1: ovl backup save", "h3: ovl join"), new Step("h1: restore-backup"))).toBe(false)
  })
})
