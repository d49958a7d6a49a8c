/** `NAME` or `PROGRAM:NAME` of `attach --container`. Not a zod schema, so that the CLI need not load zod. */
export const CONTAINER_PATTERN = /^((docker|podman|machinectl|lxc):)?[a-zA-Z0-9][a-zA-Z0-9_.-]{0,254}$/
