/** A container of `attach --container`, with or without its program. Without zod, as the command line checks it too. */
export const CONTAINER_PATTERN = /^((docker|podman|machinectl|lxc):)?[a-zA-Z0-9][a-zA-Z0-9_.-]{0,254}$/
