/** The V8 options that `./skein` uses for the daemon. */
export const DAEMON_OPTIONS = [
  '--max-semi-space-size=4',
  '--heap-growing-percent=100',
  '--external-memory-accounted-in-global-limit',
  '--invocation-count-for-turbofan=30000',
]
