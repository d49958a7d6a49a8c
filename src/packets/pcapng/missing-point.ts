/**
 * `(missing)@<node>` is an interface without frames, whose description says why a node's frames are missing. Unlike a
 * comment of the section, it can be written while the capture runs. No workload has this name, for its parentheses.
 */
export const MISSING_POINT_PREFIX = "(missing)@"
