import { V8_FLAGS } from '../../src/host/v8-flags.ts'

/** The V8 options that the daemon runs with. `./skein` sets the first one. */
export const DAEMON_OPTIONS = ['--max-semi-space-size=4', ...V8_FLAGS]
