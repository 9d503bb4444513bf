/**
 * Timeout for a benchmark in a virtual machine, which is ten times slower without hardware
 * acceleration.
 */
export const GUEST_TIMEOUT_MS = 1_800_000
