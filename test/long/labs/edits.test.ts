/** Edits of a running lab: routers, files of their own, restart policies, kept logs, and edits that are refused. */
import { afterAll, beforeAll, expect, test } from "bun:test"
import { writeFileSync } from "node:fs"
import { done, LabCommands } from "../../netns/lab-commands.ts"
import { TestHost } from "../../support/host.ts"
import { describeAsRoot } from "../../support/needs.ts"
import { eventually } from "../../support/wait.ts"

const DIR = "/var/lib/work"

const LAB = `name: edits
nodes: { n1: , n2: }
networks: { west: { subnet: 10.1.0.0/24 }, east: , wire: { subnet: none }, lan: { subnet: 10.9.0.0/24 } }
workloads:
  pc1: { node: n1, network: west }
  pc2: { node: n2, network: east }
  r1:
    node: n1
    router: true
    loopback: [10.255.0.1, "fd00::1"]
    networks: { west: , wire: { ip: 10.0.12.1/30 } }
    routes: [default via 10.0.12.2]
    files: [one.conf:/etc/passwd-, one.conf:/etc/none/app.conf, conf:/usr/share/none, one.conf:/app.conf, /var/cache]
    exec: [ip addr add 10.254.0.1/32 dev lo, cat app.conf]
    command: echo "runs with $(cat /etc/none/app.conf)"; exec sleep 1000
    restart: on-failure
  r2:
    node: n2
    router: true
    networks: { east: { ip: 10.2.0.1/24 }, wire: { ip: 10.0.12.2/30 } }
    routes: [default via 10.0.12.1]
    files: two.conf:/etc/none/app.conf
  db: { node: n1, network: lan, command: echo started; exec sleep 1000 }
expect: [pc1 reaches pc2, pc2 reaches 10.255.0.1, pc2 reaches 10.254.0.1]
`

/** Ends the processes in other network namespaces than the test machine's, and forgets what the lab has in /run. */
const LOSE_POWER = `ps -eo pid=,netns= | awk -v own=$(stat -Lc %i /proc/self/ns/net) '$2 != own && $1 > 1 { print $1 }' |
  xargs -r kill -9; umount -l /run/ovl-lab/edits/ns; rm -r /run/ovl-lab/edits`

let machine: LabCommands

function up(text = LAB) {
  writeFileSync(machine.host.file(`${DIR}/lab.yaml`), text)
  return machine.ovl("lab", "up", "-q", `${DIR}/lab.yaml`)
}

const output = async (name: string, script: string) => {
  const { stdout, stderr } = await machine.on(name, script)
  return stdout + stderr
}
const workloads = () => output("n1", "ovl ps --all-nodes --json | grep -E '\"(id|pid)\"'")

describeAsRoot("a lab that is edited", () => {
  let before: string[]
  beforeAll(async () => {
    machine = new LabCommands(await TestHost.start("machine"))
    machine.host.sh(
      `mkdir -p ${DIR}/conf/sub; cd ${DIR}; echo one >one.conf; echo two >two.conf; echo deep >conf/sub/a`,
    )
    writeFileSync(machine.host.file(`${DIR}/lab.yaml`), LAB)
    before = await machine.inventory()
  })
  afterAll(() => machine.host.close())

  test("routers forward without options on their networks", async () => {
    expect(done(await up())).toBe("done")
    expect(await machine.failures()).toEqual([])
    expect(await output("pc1", "ip route show default")).toBe("default via 10.1.0.254 dev eth0 \n")
  })

  test("each workload has its own files, and the machine's stay as they are", async () => {
    const read = "cat /etc/passwd- /etc/none/app.conf /usr/share/none/sub/a /app.conf; ls /var/cache; hostname"
    expect(await output("r1", `${read}; grep -c r1 /etc/hosts`)).toBe("one\none\ndeep\none\nr1\n1\n")
    expect(await output("r1", "echo x | tee /etc/passwd- /app.conf /var/cache/x /run/bird/x /etc/x")).toBe("x\n")
    expect(await output("r2", "cat /etc/none/app.conf; ls /run/bird")).toBe("two\n")
    const traces = "ls -d /etc/none /app.conf /usr/share/none /var/cache/x /etc/x 2>/dev/null; grep -sx x /etc/passwd-"
    expect(machine.host.sh(`${traces}; cat ${DIR}/one.conf`)).toBe("one\n")
  })

  test("lab exec passes input and status, also to a workload that was started by hand", async () => {
    expect(done(await machine.on("n2", "ovl run -d --name extra --network lan --ip 10.9.0.77 -p 8080:80"))).toBe("done")
    const { status, stdout } = await machine.run([
      "sh",
      "-c",
      "echo in | ovl lab exec extra sh -c 'cat; hostname; exit 5'",
    ])
    expect([status, stdout]).toEqual([5, "in\nextra\n"])
  })

  test.each([
    ["sysctls: { net.ipv4.ip_foward: 1 }", "did you mean net.ipv4.ip_forward?"],
    ["sysctls: { net.ipv4.ip_default_ttl: 999 }", "the kernel refuses the value 999"],
    ["sysctls: { net.netfilter.nf_conntrack_max: 9 }", "it cannot be set in a workload"],
    ["sysctls: { net.mpls.platform_lables: 9 }", "no such key in a workload"],
    ["exec: [no-such-tool --now]", "this machine has no program no-such-tool"],
    ["files: on.conf:/etc/a.conf", "did you mean one.conf?"],
    ["files: one.conf:/var/cache", "/var/cache is a directory on this machine"],
    ["ip: 10.9.0.77", "the address 10.9.0.77 is used by extra on n2"],
    ["ports: [8080:80]", "the port of 8080:80 is used by extra on n2"],
  ])("an edit with %s is refused, and replaces nothing", async (keys, reason) => {
    const running = await workloads()
    const { status, stderr } = await up(LAB.replace("db: { node: n1,", `db: { node: n2, ${keys},`))
    expect([status > 0, stderr]).toEqual([true, expect.stringContaining(reason)])
    expect(await workloads()).toBe(running)
  })

  test("a subnet that the egress bridge has by now is refused, and replaces nothing", async () => {
    const running = await workloads()
    const { stderr } = await up(LAB.replace("lan: {", "new: { subnet: 172.18.5.0/24 }, lan: {").replace("started", "x"))
    expect(stderr).toContain("network new: subnet 172.18.5.0/24: overlaps the egress bridge 172.18.0.0/16 of node n")
    expect(await workloads()).toBe(running)
  })

  test("a restart policy starts the command again with its files, and without exec", async () => {
    await machine.on("r1", "pkill -9 --ns $$ --nslist net -x sleep")
    const runs = async () => (await output("n1", "ovl logs r1")).match(/^runs with one$/gm)?.length
    await eventually("the second run", async () => (await runs()) === 2, 60_000)
    expect((await output("n1", "ovl logs r1")).match(/^one$/gm)).toHaveLength(1)
    expect(await output("r1", "cat /app.conf")).toBe("x\n")
  })

  test("a router that a command starts again has its addresses, routes and exec", async () => {
    expect(done(await machine.on("n1", "ovl stop r1; ovl start r1"))).toBe("done")
    await eventually(
      "the third run",
      async () => (await output("n1", "ovl logs r1")).match(/^runs with/gm)?.length === 3,
      60_000,
    )
    expect(await machine.failures()).toEqual([])
  })

  test("verify names a lost address, and up adds it again", async () => {
    await machine.on("r1", "ip addr del fd00::1/128 dev lo")
    expect(await machine.failures()).toEqual([expect.stringContaining("lo does not have fd00::1/128")])
    expect(done(await up())).toBe("done")
    expect(await output("r1", "ip -o addr show lo")).toContain("fd00::1/128")
  })

  test("a changed source replaces only its workload, which keeps its log", async () => {
    const others = () => output("n2", "ovl ps --json | grep '\"id\"'")
    const ids = await others()
    machine.host.sh(`echo new >${DIR}/one.conf`)
    expect(done(await up())).toBe("done")
    expect(await output("n1", "ovl logs r1")).toMatch(/runs with one\novl lab: replaced at .*runs with new\n$/s)
    expect(await others()).toBe(ids)
  })

  test("a workload that has crashed keeps its log, also on another node", async () => {
    await machine.on("n1", "ovl kill db")
    expect(done(await up(LAB.replace("db: { node: n1", "db: { node: n2")))).toBe("done")
    expect(await output("n2", "ovl logs db")).toMatch(/^started\novl lab: replaced at \S+\nstarted\n$/)
  })

  test("a command that its restart policy cannot keep running fails up", async () => {
    const { status, stderr } = await up(
      LAB.replace("echo started; exec sleep 1000", "echo no; exit 3, restart: always"),
    )
    expect([status, stderr]).toEqual([1, expect.stringContaining("exited with status 3")])
  })

  test("commands that fail at once are named, not the routes that went with them", async () => {
    const keys = "node: n1, network: west, files: /a, routes: [10.7.0.0/24 via 10.1.0.254], command: exit 3"
    const failing = [1, 2, 3, 4, 5].map((at) => `  f${at}: { ${keys} }\n`)
    const { stderr } = await up(LAB.replace("expect:", `${failing.join("")}expect:`))
    expect([stderr, stderr.match(/exited with status 3/g)?.length]).toEqual([expect.any(String), 5])
    expect(await output("f1", "true")).toMatch(/exited with status 3\nhint: `ovl lab start .* f1` starts it/)
  })

  test("a router whose command goes to the background fails up and verify", async () => {
    const { status, stderr } = await up(LAB.replace("files: two.conf", "command: sleep 1000 &\n    files: two.conf"))
    const reason = expect.stringMatching(/r2: .*exited with status 0.*in the foreground/)
    expect([status, stderr]).toEqual([1, reason])
    expect(await machine.failures()).toContainEqual(reason)
  })

  test("a path that is a broken link on the machine creates nothing there", async () => {
    machine.host.sh(`ln -s ${DIR}/sub/made ${DIR}/conf-link; mkdir ${DIR}/sub`)
    expect(done(await up(LAB.replace("two.conf:/etc/none/app.conf", `two.conf:${DIR}/conf-link`)))).toBe("done")
    expect(await output("r2", `cat ${DIR}/conf-link`)).toBe("two\n")
    expect(machine.host.sh(`ls ${DIR}/sub; rm -r ${DIR}/sub ${DIR}/conf-link`)).toBe("")
  })

  test("a tenant's workload has files, lab exec and a kept log", async () => {
    const withTenant = (word: string) =>
      LAB.replace("networks: { west", "tenants: { t: }\nnetworks: { own.t: , west").replace(
        "expect:",
        `  app.t: { node: n1, network: own.t, files: two.conf:/a, command: echo ${word}; exec sleep 1000 }\nexpect:`,
      )
    for (const word of ["old", "new"]) expect(done(await up(withTenant(word)))).toBe("done")
    expect(await output("app.t", "cat /a")).toBe("two\n")
    expect(await output("n1", "ovl logs --tenant t app")).toMatch(/^old\n.*\nnew\n$/)
  })

  test("after a reboot, a workload that its restart policy brings back follows the file", async () => {
    const always = LAB.replace("on-failure", "always")
    expect(done(await up(always))).toBe("done")
    machine.host.sh(`${LOSE_POWER}; echo again >${DIR}/one.conf`)
    expect(done(await up(always))).toBe("done")
    expect(await output("r1", "cat /app.conf")).toBe("again\n")
    expect(await machine.failures()).toEqual([])
  })

  test("down leaves nothing", async () => {
    expect(done(await machine.ovl("lab", "down"))).toBe("done")
    expect(await machine.inventory()).toEqual(before)
  })
})
