/** Restart policies: after the end of a command, of its supervisor, of the daemon, and after a reboot. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { readdirSync, statSync } from "node:fs"
import { join } from "node:path"
import type { WorkloadView } from "../../src/model/workloads/workload.ts"
import { OUTSIDE, TestCluster, type TestNode } from "../support/cluster.ts"
import { holdFault, until } from "../support/wait.ts"
import { describeAsRoot } from "../support/needs.ts"
import { reboot } from "../support/reboot.ts"
import { startServers } from "../support/servers.ts"

describeAsRoot("workloads come back", () => {
  let cluster: TestCluster
  let one: TestNode
  let two: TestNode
  beforeAll(async () => {
    cluster = await TestCluster.start({ nodes: ["n1", "n2"] })
    one = cluster.node("n1")
    two = cluster.node("n2")
    one.ovl("network create red --subnet 10.65.10.0/24")
    one.ovl("run -d --network red --name home")
  })
  afterAll(() => cluster.close())

  const run = (options: string, script: string) =>
    two.ovl(["run", "-d", "--network", "red", ...options.split(" "), "--", "sh", "-c", script])
  const find = (name: string) => two.get<WorkloadView[]>("workloads").find((each) => each.name === name)
  const becomes = (name: string, wanted: Partial<WorkloadView>) =>
    until(
      () => Bun.deepMatch(wanted, find(name) ?? {}),
      () => `${JSON.stringify(wanted)}: ${JSON.stringify(find(name))}`,
    )
  const isRunning = async (name: string) => {
    await until(
      () => find(name)?.pid != null,
      () => `${name} runs: ${JSON.stringify(find(name))}`,
    )
    return find(name)!.pid!
  }
  const logBecomes = (name: string, wanted: string) =>
    until(
      () => two.ovl(`logs ${name}`) === wanted,
      () => `the log of ${name} is ${wanted}: ${two.ovl(`logs ${name}`)}`,
    )
  const supervisor = (name: string) =>
    (JSON.parse(two.machine.read(`/run/ovl/workloads/${name}/workload.json`)) as { supervisor: { pid: number } })
      .supervisor.pid
  const kill = (pid: number) => two.machine.run(`kill -9 ${pid}`)

  test("on-failure:2 starts a failing command three times, in one log and one namespace", async () => {
    run("--name fails --restart on-failure:2", "echo try; ip -4 -o addr show eth0; exit 3")
    await becomes("fails", { status: "exited", exitCode: 3, restartCount: 2, restart: "on-failure:2" })
    const log = two.ovl("logs fails")
    expect(log.match(/^try$/gm)).toHaveLength(3)
    expect(new Set(log.match(/inet \S+/g)).size).toBe(1)
    two.ovl("rm fails")
  })

  test("status warns of a command that keeps failing, also during its runs, until it has run for 10 s", async () => {
    const warnings = () => two.status().problems.filter(({ code }) => code === "workload_failing")
    run("--name done --restart always", "exit 0")
    run("--name loop --restart always", "test -e /run/mended && exec sleep 1000; exit 3")
    await until(() => warnings().length > 0, "the warning")
    expect(two.try("status").status).toBe(0)
    two.machine.run("touch /run/mended")
    await until(() => two.machine.try(`grep -x sleep /proc/${find("loop")?.pid}/comm`).status === 0, "a lasting run")
    expect(warnings()).toMatchObject([{ level: "warning", message: "workload loop keeps failing: exit status 3" }])
    await until(() => warnings().length === 0, "the warning ends", 20_000)
    two.ovl("rm --force loop done")
  }, 60_000)

  test("an exited workload has the count of its restarts, also if nothing asked for it in between", async () => {
    run("--name unseen --restart on-failure:2", "sleep 0.2; exit 3")
    // Not by `ovl ps`, which updates the count.
    const record = () => two.machine.read("/run/ovl/workloads/unseen/workload.json")
    await until(() => (JSON.parse(record()) as { status: string }).status === "exited", record)
    expect(find("unseen")).toMatchObject({ exitCode: 3, restartCount: 2 })
    two.ovl("rm unseen")
  })

  test("always: restarts while the daemon is away; its descriptors do not grow; stop ends it", async () => {
    run("--name loop --restart always", "echo run; exit 0")
    await until(() => (find("loop")?.restartCount ?? 0) >= 2, "restarted twice")
    const pid = supervisor("loop")
    const descriptors = () => readdirSync(two.machine.file(`/proc/${pid}/fd`)).length
    // A running command has pipes.
    await becomes("loop", { restarting: true })
    const before = descriptors()
    await two.stop("SIGKILL")
    await holdFault(1_200)
    await two.resume()
    await until(() => (find("loop")?.restartCount ?? 0) >= 4, "restarted without a daemon")
    await until(
      () => descriptors() <= before + 1,
      () => `the descriptors are closed between two runs: ${descriptors()}, ${before} before`,
    )
    // A stop during a run would end it with 143, so it must come at the start of a pause.
    const { restartCount = 0 } = find("loop")!
    await until(() => (find("loop")?.restartCount ?? 0) > restartCount, "restarted once more")
    await becomes("loop", { restarting: true })
    two.ovl("stop loop")
    expect(find("loop")).toMatchObject({ status: "exited", pid: null, exitCode: 0 })
    // The supervisor reports the command's end, which `stop` waits for, and only then exits.
    await until(() => two.machine.try(`kill -0 ${pid}`).status !== 0, "the supervisor has ended")
    two.ovl("rm loop")
  })

  test("a killed supervisor is replaced: the command starts again with its address", async () => {
    run("--name web --restart unless-stopped", "echo up; exec sleep 1000")
    const before = await isRunning("web")
    const { ip } = two.endpoint("web")
    await logBecomes("web", "up")
    kill(supervisor("web"))
    await until(() => ![before, null, undefined].includes(find("web")?.pid), "has another process")
    expect(two.endpoint("web").ip).toBe(ip)
    // The former command is an orphan, which stays a zombie until the host's first process collects it.
    expect(two.machine.try(`ps -o stat= -p ${before}`).stdout).not.toMatch(/^[^Z]/)
    await logBecomes("web", "up\nup")
    two.ovl("rm --force web")
  })

  test("a reboot, before a server answers: name, address, MAC, ports, environment, limits and directory are back", async () => {
    run(
      "--name full --restart always --mac 02:42:00:00:00:99 -p 8080:80 -e KEY=secret --alias db --add-host x:1.2.3.4 --workdir /usr --user 1234:5",
      'echo "$KEY $(pwd) $(id -u):$(id -g)"; exec sleep 1000',
    )
    run("--name stopped --restart unless-stopped", "exec sleep 1000")
    run("--name stopped_always --restart always", "exec sleep 1000")
    run("--name plain", "exec sleep 1000")
    two.ovl("run -d --network red --restart always --name space")
    two.ovl("stop stopped stopped_always")
    const before = two.endpoint("full")
    const saved = join(two.dataDir, "workloads", "full.json")
    expect(statSync(saved).mode & 0o777).toBe(0o600)

    await reboot(two)
    cluster.underlay.run("ip link set p51 down")
    await two.resume()
    await isRunning("full")
    const seen = two.exec("full", "cat /etc/hosts")
    expect(seen).toContain("1.2.3.4\tx")
    expect(seen).toContain(" db")
    await logBecomes("full", "secret /usr 1234:5")
    expect(two.machine.run("ip -n ovl-full -4 -o addr show eth0")).toContain(before.ip!)

    cluster.underlay.run("ip link set p51 up")
    await isRunning("stopped_always")
    await until(() => one.try("exec home ping -c1 -W1 full").status === 0, "is reached from the other node")
    const { id, ip, mac, ports } = two.endpoint("full")
    expect({ id, ip, mac, ports }).toEqual({
      id: before.id,
      ip: before.ip,
      mac: "02:42:00:00:00:99",
      ports: before.ports,
    })
    expect(find("stopped")).toMatchObject({ status: "exited" })
    expect(find("plain")).toBeUndefined()
    expect(two.exec("space", "ip -4 -o addr show eth0")).toContain("10.65.10.")
    await until(
      () => one.json<{ name: string }[]>("endpoint ls").every(({ name }) => name !== "plain"),
      "plain is freed",
    )
  })

  test("after `down`, the next start brings them back; `--dry-run` names them; `rm` forgets them", async () => {
    const { ip } = two.endpoint("full")
    expect(JSON.parse(two.ovl("down --dry-run --json"))).toMatchObject({
      restarts: ["full", "space", "stopped_always"],
    })
    two.ovl("down")
    await two.resume()
    await isRunning("full")
    expect(two.endpoint("full").ip).toBe(ip)
    two.ovl("rm --force full space stopped stopped_always")
    expect(readdirSync(join(two.dataDir, "workloads"))).toEqual([])
    await reboot(two)
    await two.resume()
    expect(two.get<WorkloadView[]>("workloads")).toEqual([])
  })

  test("a script that signals its process group is restarted", async () => {
    run("--name group --restart on-failure:1", "kill 0")
    await becomes("group", { status: "exited", exitCode: 143, restartCount: 1 })
  })

  test("comes back after it has left the network of its --ip", async () => {
    two.ovl("network create blue")
    run("--name moved --restart always --ip 10.65.10.77", "exec sleep 1000")
    two.ovl("network connect blue moved")
    two.ovl("network disconnect red moved")
    two.ovl("stop moved")
    await two.stop()
    await two.resume()
    await isRunning("moved")
    expect(find("moved")?.networks).toEqual(["blue"])
  })

  test("comes back on a network that was removed and created again", async () => {
    two.ovl("network rm --force blue")
    two.ovl("stop moved")
    await two.stop()
    await two.resume()
    await until(() => find("moved")?.reason?.includes("blue") === true, "waits for its network")
    expect(two.daemon?.stderr).not.toMatch(/network [0-9a-f]{12}.*not found/)
    two.ovl("network create blue --subnet 10.65.99.0/24")
    await isRunning("moved")
    expect(two.exec("moved", "cat /etc/resolv.conf")).toContain("nameserver 10.65.99.1")
  })

  test("a restored workload equals the new one, whether or not its endpoints were kept", async () => {
    two.ovl("network create back --subnet 10.65.30.0/24 --subnet fd00:30::/64")
    const options = "-d --restart always --name same --network red --ip 10.65.10.60 -p 8081:80 --alias twin -e K=v"
    two.machine.run(["env", "PATH=/caller:/usr/bin:/bin", ...two.program, ...`run ${options} -- sleep 1000`.split(" ")])
    two.ovl("network connect back same --ip 10.65.30.60 --ip6 fd00:30::60 --mac 02:00:00:00:00:60 --ifname back0")
    const observe = async () => {
      const pid = await isRunning("same")
      const inside = `cat /proc/${pid}/environ /etc/hosts /etc/resolv.conf; hostname; ip -br link show lo
        ip -o addr | cut -d' ' -f2-7 | sort; ip route | sort; grep . /sys/class/net/*/mtu /sys/class/net/back0/address
        grep . /proc/sys/net/ipv6/conf/*/disable_ipv6 /proc/sys/net/ipv4/conf/*/rp_filter`
      const endpoints = ["same", "same.back"].map((name) => two.endpoint(name))
      return {
        // The egress bridge assigns any free address.
        inside: two.ovl(["exec", "same", "sh", "-c", inside]).replace(/172\.\d+\.\d+\.\d+|(fe80|fd6f):\S+/g, "ADDRESS"),
        view: { ...find("same"), pid: 0 },
        endpoints: endpoints.map(({ ip, ip6, mac, ifname, ports, aliases }) => ({
          ip,
          ip6,
          mac,
          ifname,
          ports,
          aliases,
        })),
      }
    }
    const fresh = await observe()
    expect(fresh.inside).toContain("PATH=/caller:")
    expect(two.exec("same", "printenv PATH")).not.toContain("/caller")
    await reboot(two)
    await two.resume()
    expect(await observe()).toEqual(fresh)
    two.ovl("stop same")
    await two.stop()
    await two.resume()
    expect(await observe()).toEqual(fresh)
  })

  test("joins a network that was replaced while its host was off", async () => {
    const { id } = two.endpoint("same.back")
    await reboot(two)
    one.ovl("network rm --force back")
    one.ovl("network create back --subnet 10.65.30.0/24 --subnet fd00:30::/64")
    await two.resume()
    await until(() => one.network("back").endpoints.length === 1, "joins the new network")
    await until(() => two.try("exec same ping -c1 -W1 10.65.30.1").status === 0, "reaches the gateway")
    expect(two.endpoint("same.back")).toMatchObject({ ip: "10.65.30.60/24", ifname: "back0" })
    expect(two.endpoint("same.back").id).not.toBe(id)
  })

  test("is connected to a further network although no server has learnt of its new namespace", async () => {
    for (const name of ["early", "late"]) two.ovl(`network create ${name}`)
    two.ovl("run -d --network early --name unheard --restart always -- sleep 1000")
    await one.stop()
    // The kernel would give the new namespace the identity of the former one.
    two.machine.sh("touch /run/former; mount --bind /run/netns/ovl-unheard /run/former")
    await reboot(two)
    await two.resume()
    await isRunning("unheard")
    await two.stop("SIGKILL")
    await one.resume()
    await two.resume()
    two.ovl("network connect late unheard")
    expect(two.endpoint("unheard.late").ifname).toBe("eth2")
    two.ovl("rm --force unheard")
  })

  test("egress and ports move off a removed network, or are reported as lost, and the hints end the reports", async () => {
    for (const name of ["first", "second"]) two.ovl(`network create ${name}`)
    two.ovl("run -d --network first,second --name ports -p 8082:80 -- python3 -m http.server 80")
    two.machine.run("ip netns add own")
    two.ovl("attach --network first --netns own --name own")
    two.ovl("network connect second own")
    const answers = () => cluster.outside.try(`curl -sm2 http://${two.address}:8082/`).status === 0
    const warnings = () =>
      two.status().problems.filter(({ message }) => /^(workload ports|namespace own) /.test(message))
    const reports = () => warnings().filter(({ message }) => !message.includes(" network "))
    one.ovl("network rm --force first")
    await until(() => find("ports")?.networks.length === 1, "is removed")
    // Not read by `exec`, which updates the file itself.
    const servers = two.machine.read(`/proc/${find("ports")!.pid}/root/etc/resolv.conf`).match(/(?<=nameserver ).*/g)
    expect([...servers!]).toEqual([two.network("second").subnets[0]!.gateway!])
    await until(answers, "the port answers through the second network")
    await until(() => two.machine.try(`ip netns exec own ping -c1 -W1 ${OUTSIDE}`).status === 0, "own has egress")
    const { subnet } = two.network("second").subnets[0]!
    one.ovl("network rm --force second")
    await until(() => reports().length > 0, "the ports are reported")
    expect(reports()).toMatchObject([{ message: expect.stringContaining("ports has lost its published ports") }])
    expect(find("ports")?.ports).toEqual([])
    two.ovl("network connect red ports")
    expect([reports(), find("ports")?.ports.length]).toEqual([[], 1])
    await until(answers, "the port answers again")
    expect(warnings()).toHaveLength(4)
    one.ovl(`network create second --subnet ${subnet}`)
    await until(() => find("ports")?.networks.includes("second") === true, "gets its network back")
    const commandOf = (hint: string, verb: string) => new RegExp(`\`ovl (${verb} .*?)\``).exec(hint)![1]!
    await until(() => warnings().length === 3, "has joined")
    for (const { message, hint } of warnings())
      two.ovl(commandOf(hint, message.includes("second") ? "attach" : "network disconnect"))
    expect(warnings()).toEqual([])
  })

  test("under nohup, a hangup does not end a command in the foreground", () => {
    const line = [
      "nohup",
      ...two.program,
      ..."run --network red -- sh -c".split(" "),
      "kill -HUP $PPID $$; sleep 0.2; echo alive",
    ]
    expect(two.machine.run(line)).toContain("alive")
  })

  test("a stopped workload gets its address again, or another one if that is taken", async () => {
    for (const name of ["keeps", "loses"]) run(`--name ${name} --restart always`, "exec sleep 1000")
    const kept = two.endpoint("keeps").ip
    const lost = two.endpoint("loses").ip
    two.ovl("stop keeps loses")
    one.ovl(`run -d --network red --name taker --ip ${lost!.split("/")[0]}`)
    await two.stop()
    await two.resume()
    for (const name of ["keeps", "loses"]) await isRunning(name)
    expect(two.endpoint("keeps").ip).toBe(kept)
    expect(two.endpoint("loses").ip).not.toBe(lost)
  })

  test("a script with CRLF line ends is not reported as missing", () => {
    two.machine.sh("printf '#!/bin/sh\\r\\n' > /run/crlf.sh; chmod +x /run/crlf.sh")
    expect(two.try("run -d --network red -- /run/crlf.sh").stderr).toContain("its interpreter does not exist")
  })

  test("a default policy does not apply in the foreground", () => {
    const command = ["env", "OVL_RESTART=always", ...two.program, ..."run --network red -- echo once".split(" ")]
    expect(two.machine.run(command)).toContain("once")
  })

  test.each([
    ["--restart sometimes", "restart_policy_invalid", 2],
    ["--memory 1m", "limit_invalid", 2],
    ["--alias a/b", "name_invalid", 2],
    ["--cpus none", "limit_invalid", 2],
    ["--user no_such_user", "user_unknown", 3],
    ["--workdir /no/such/dir", "workdir_not_found", 3],
  ])("refuses %s", (option, code, status) => {
    const refused = two.try(`run -d --network red --name bad ${option} --json -- true`)
    expect([refused.status, JSON.parse(refused.stderr).error.code]).toEqual([status, code])
    expect(find("bad")).toBeUndefined()
  })

  test("refuses a restart policy in the foreground", () => {
    expect(two.try("run --network red --restart always -- true").stderr).toContain("--restart needs -d")
  })
})

describeAsRoot("a server without a majority", () => {
  let cluster: TestCluster
  beforeAll(async () => {
    cluster = await startServers(["s1", "s2"])
  })
  afterAll(() => cluster.close())

  test("brings its workloads back after a reboot", async () => {
    const one = cluster.node("s1")
    const two = cluster.node("s2")
    one.ovl("network create red --subnet 10.65.10.0/24")
    two.ovl("run -d --restart always --network red --name web -- sleep 1000")
    const { ip } = two.endpoint("web")
    await one.stop()
    await reboot(two)
    await two.resume()
    const pid = () => two.get<WorkloadView[]>("workloads")[0]?.pid
    await until(
      () => pid() != null,
      () => `web runs: ${two.daemon?.stderr}`,
    )
    expect(two.machine.run("ip -n ovl-web -4 -o addr show eth0")).toContain(ip!)
    await one.resume()
    await until(() => two.try("status").status === 0, "has a leader")
    expect(two.endpoint("web").ip).toBe(ip)
  })
})
