import { DAEMON_OPTIONS, JOIN_OPTIONS, KV_PREFIX_OPTION } from "../daemon/options.ts"
import { type OptionTable, NO_CONFIG_KEY } from "../option.ts"

export const INSTALL_OPTIONS = {
  "dry-run": { kind: "flag", config: NO_CONFIG_KEY, description: "Show what would be done, and change nothing" },
  prefix: {
    kind: "text",
    value: "DIR",
    default: "/usr/local",
    description: "Install the program into bin below this directory",
  },
  root: {
    kind: "text",
    value: "DIR",
    config: NO_CONFIG_KEY,
    description: "Install below this directory and start nothing, for building images",
  },
  "no-start": { kind: "flag", description: "Start the service at the next boot, not now" },
  force: {
    kind: "flag",
    short: "f",
    config: NO_CONFIG_KEY,
    description: "Replace existing files that `ovl install` did not write",
  },
  "default-network": {
    kind: "list",
    value: "NAME",
    config: NO_CONFIG_KEY,
    description:
      "With `cni`: the network of containers that name none, or `none`; a second one is for containerd's max_conf_num = 2. Without it the choice stays, at first the oldest network that is not a tenant's",
  },
  ...JOIN_OPTIONS,
  ...DAEMON_OPTIONS,
  "kv-prefix": KV_PREFIX_OPTION,
} as const satisfies OptionTable
