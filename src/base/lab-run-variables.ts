/** The environment variables that `ovl lab run` gives its command. */

/** The name of the run's lab, which lab commands without `--name` mean. */
export const RUN_LAB_VARIABLE = "OVL_LAB_RUN"
/** The abstract Unix socket at which `ovl lab run` takes the command's lab commands. */
export const RUN_SOCKET_VARIABLE = "OVL_LAB_RUN_SOCKET"
