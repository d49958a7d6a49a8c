/** The ways in which `ovl node add` gets to root on a host. */
import { expect, setDefaultTimeout, test } from "bun:test"
import { STEP_TIMEOUT_MS, shell } from "../../support/debian-13.ts"
import { describeAsRoot } from "../../support/needs.ts"
import type { SystemNode } from "../../support/system-host.ts"
import { resultsOf, traces, withServer } from "./hosts.ts"

setDefaultTimeout(STEP_TIMEOUT_MS)

/** Creates a user with a copy of root's ~/.ssh. `rule` is the user's line of sudoers. */
function addUser(node: SystemNode, name: string, loginShell: string, rule: string): void {
  shell(
    node,
    `useradd -m -s /usr/bin/${loginShell} ${name}; cp -r ~/.ssh /home/${name}; chown -R ${name} /home/${name}
    echo '${name} ALL=(ALL) ${rule}' >/etc/sudoers.d/${name}`,
  )
}

describeAsRoot("the login", () => {
  test("an unknown or changed host key is refused, and not recorded", () =>
    withServer(2, ({ first, second, add }) => {
      for (const known of ["", `host-2 ${shell(first, "cat ~/.ssh/id_ed25519.pub")}`]) {
        shell(first, `echo '${known}' >~/.ssh/known_hosts`)
        expect(add("host-2").stderr).toMatch(/ovl: host-2: cannot log in: .*Host key verification failed/)
        expect(shell(first, "cat ~/.ssh/known_hosts")).toBe(known)
      }
      expect(traces(second)).toBe("")
    }))

  test("an alias with a port, a jump host and a shared connection works, and so does an IPv6 address", () =>
    withServer(3, ({ first, second, third, add }) => {
      shell(third, "echo 'ListenAddress [fd00::3]:2222' >/etc/ssh/sshd_config.d/test.conf")
      shell(third, "ip addr add fd00::3/64 dev eth0 nodad; systemctl restart ssh")
      shell(second, "ip addr add fd00::2/64 dev eth0 nodad; ip addr add fd01::2/64 dev eth0 nodad")
      const configuration = `Host far\nHostName fd00::3\nPort 2222\nProxyJump host-2\nHostKeyAlias host-3
        RequestTTY force\nRemoteCommand tmux\nControlMaster auto\nControlPath ~/master\nControlPersist 600
        Host fd01::2\nHostKeyAlias host-2`
      shell(first, `ip addr add fd01::1/64 dev eth0 nodad; echo '${configuration}' >~/.ssh/config`)
      expect(resultsOf(add("far root@[fd01::2]:22"))).toEqual(["joined", "joined"])
    }))

  test("users of fish and tcsh with noisy profiles become root by sudo, whose log has no token", () =>
    withServer(3, ({ second, third, add }) => {
      addUser(second, "ann", "fish", "NOPASSWD: ALL")
      addUser(third, "bob", "tcsh", "NOPASSWD: ALL")
      shell(second, "echo 'printf welcome; echo oops >&2; umask 077' >>/etc/fish/config.fish")
      shell(third, "echo 'printf welcome' >/home/bob/.cshrc")
      expect(resultsOf(add("ann@host-2 bob@host-3"))).toEqual(["joined", "joined"])
      const records = shell(second, "journalctl -o verbose; cat /etc/ovl/* /etc/systemd/system/ovl.service")
      expect(records).toContain("COMMAND=/usr/bin/sh")
      expect(records).not.toMatch(/ovl\d\.[\w-]{43}/)
    }))

  test("sudo's password is asked for on a terminal only, again if it is wrong, and is not shown", () =>
    withServer(2, async ({ first, second, add }) => {
      addUser(second, "ann", "bash", "ALL")
      shell(second, "echo 'ann:open $esame' | chpasswd")
      expect(add("ann@host-2")).toMatchObject({ status: 5, stderr: expect.stringContaining("there is no terminal") })
      const terminal = first.machine.start(["script", "-qec", "ovl node add ann@host-2", "/dev/null"])
      await terminal.waitForOutput("password for sudo: ")
      terminal.write("wrong\r")
      await terminal.waitForOutput("try again")
      terminal.write("open $esame\r")
      const { stdout } = await terminal.ended
      expect(stdout).toContain("joined")
      expect(stdout).not.toContain("esame")
    }))

  test("`sudo ovl node add` uses the configuration and the agent of the invoking user", () =>
    withServer(2, ({ first }) => {
      addUser(first, "ann", "bash", "NOPASSWD: ALL")
      shell(first, "rm -r ~/.ssh; printf 'Host web\\nHostName host-2\\nUser root\\n' >/home/ann/.ssh/config")
      const session = "ssh-add -q; rm .ssh/id_*; sudo ovl node add web"
      expect(shell(first, `runuser -l ann -c "ssh-agent sh -c '${session}'"`)).toEndWith("joined")
    }))

  test("a machine that is no node adds a host through --api-url", () =>
    withServer(3, ({ first, second }) => {
      shell(first, "ovl install serve --https 0.0.0.0:8501; scp -q ~/.ssh/{id_ed25519,known_hosts} host-2:.ssh")
      const remote = `OVL_API_URL=https://${first.address}:8501 OVL_API_TOKEN=${first.ovl("token create --access write")}`
      expect(JSON.parse(shell(second, `${remote} ${second.program[0]} node add --json 192.168.1.53`))).toMatchObject({
        hosts: [{ host: "192.168.1.53", node: "host-3", role: "client", action: "join", done: true, error: null }],
      })
    }))
})
