import { INSTALL_OPTIONS } from "../../install/options.ts"
import { defineCommand } from "../../command.ts"
import { DAEMON_HEADINGS } from "../../daemon/options.ts"

export const install = defineCommand({
  path: ["install"],
  task: "Nodes",
  summary: "Install this program as a systemd service and start it",
  details:
    "Copies the program, writes a unit that runs `serve` or `join` with the options given here, configures systemd-networkd, udev and NetworkManager to ignore ovl's interfaces, orders managers of containers and guests after the service, and writes a configuration file if there is none. Files written or changed by others are kept and listed. Run again, it repairs or upgrades the installation; without arguments it keeps those of the last time. Where the deb or the rpm is installed, the service runs its /usr/bin/ovl, and no program is copied unless --prefix is given. `ovl uninstall` reverts it. The token of a first join is stored in a file that only root can read, until the node has joined. On a host without systemd, everything else is installed.",
  examples: [
    { what: "The first host", line: "sudo ovl install serve --advertise 192.168.1.51" },
    {
      what: "Every other host, with a token that `ovl token create` printed",
      line: "sudo ovl install join 192.168.1.51 --token-file token",
    },
    { what: "Show what it would do", line: "ovl install --dry-run" },
    { what: "Let CNI runtimes, such as containerd and Nomad, use the networks", line: "sudo ovl install cni" },
    { what: "Choose the network that they take by default", line: "sudo ovl install cni --default-network red" },
    { what: "Let Podman use the networks", line: "sudo ovl install podman" },
    { what: "Into the file tree of an image", line: "ovl install join 192.168.1.51 --root /tmp/image" },
  ],
  arguments: {
    words: {
      name: "serve|join SERVER",
      description:
        "How the service starts: as the first server of a new cluster, or joining one. `cni` or `podman` instead installs no service, but lets container runtimes use the networks",
      optional: true,
      takes: "many",
      suggests: ["serve", "join", "cni", "podman"],
    },
  },
  options: INSTALL_OPTIONS,
  headings: {
    Installation: ["prefix", "root", "no-start", "force", "default-network"],
    ...DAEMON_HEADINGS,
    "A new cluster": ["founder", "kv-prefix"],
  },
  async run(context) {
    const [runtime, ...more] = context.arguments.words
    if (runtime !== "cni") context.warnIgnored(["default-network"], "it is an option of `ovl install cni`")
    if ((runtime === "cni" || runtime === "podman") && more.length === 0) {
      const unused = Object.keys(INSTALL_OPTIONS).filter(
        (name) => !["dry-run", "root", "default-network"].includes(name),
      )
      context.warnIgnored(unused, `install ${runtime} installs no service and replaces no file of others`)
      const { installRuntime } = await import("../../install/runtime-commands.ts")
      return installRuntime(context, runtime, runtime === "cni" ? context.options["default-network"] : [])
    }
    return (await import("../../install/service-command.ts")).installService(context)
  },
})
