/** `ovl lab run`, and the commands that a test suite uses in it. test/long/labs has the other callers and the bad days. */
import { expect, setDefaultTimeout, test } from "bun:test"
import { CALLERS, RunMachine, WORK_DIR } from "../netns/lab-runs.ts"
import { describeAsRoot } from "../support/needs.ts"
import { until } from "../support/wait.ts"

setDefaultTimeout(180_000)

const LAB = `name: small
networks: { lan: { subnet: 10.9.0.0/24 } }
workloads:
  app: { network: lan, after: job, command: "cat /run/job; touch /run/app; exec sleep infinity", ready: rm /run/app }
  job: { network: lan, command: "sleep 0.3; echo prepared > /run/job", ready: exited }
  client: { network: lan }
`

const SUITE = `
echo $(id -u) $PWD $COLOUR $(umask) $(cat) $(getent hosts app)
ovl lab partition client app
ping -c1 -W0.1 app > /dev/null || echo cut
ovl lab heal
ping -c1 -w30 app > /dev/null
{ ovl lab pause app; ovl lab unpause app; ovl lab kill app; ovl lab start app; } >&2
ovl lab logs app | head -1
ovl lab power off n1 || echo refused $?
ovl lab power off outside
ovl lab ls --json > ls.json
ovl lab power on outside
exit 42
`

describeAsRoot("lab run", () => {
  const machine = new RunMachine({ "lab.yaml": LAB, "suite.sh": SUITE, "empty.yaml": "name: empty\n" })

  test("under sudo, the caller's command uses and controls a lab that ends with it", async () => {
    const run = `COLOUR=blue OVL_NAME=other ${CALLERS.sudo.prefix} ovl lab run lab.yaml --in client -- sh -e suite.sh`
    const { status, stdout, stderr } = await machine.sh(`umask 027; echo input | ${run}`)
    expect({ status, stdout }, stderr).toEqual({
      status: 42,
      stdout: `65534 ${WORK_DIR} blue 0027 input 10.9.0.2 app\ncut\nprepared\nrefused 4\n`,
    })
    expect(JSON.parse(await machine.output("cat ls.json"))).toMatchObject([
      {
        hosts: [
          { name: "n1", power: "on" },
          { name: "outside", power: "off", address: "192.168.1.254" },
        ],
        workloads: [
          { name: "app", node: "n1", status: "running", address: "10.9.0.2", addresses: { lan: ["10.9.0.2"] } },
          { name: "client", status: "running" },
          { name: "job", status: "exited", exitCode: 0 },
        ],
      },
    ])
    await until(
      () => machine.leftovers().length === 0,
      () => `nothing is left of ${machine.leftovers()}`,
    )
  })

  test("the lab and the command end when ovl is killed", async () => {
    const run = machine.start("exec ovl lab run empty.yaml -- sh -c 'echo runs; sleep infinity'")
    await run.waitForOutput("runs", 120_000)
    expect(machine.leftovers()).toContain("/var/lib/ovl-lab")
    run.signal("SIGKILL")
    await until(
      () => machine.leftovers().length === 0,
      () => `nothing is left of ${machine.leftovers()}`,
      60_000,
    )
  })
})
