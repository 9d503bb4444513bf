import { join } from 'node:path'
import { ROOT, type Program } from '../../scripts/daemon-process.ts'

const SCRIPT = `const now = () => Math.round(performance.now())
globalThis.Date = new Proxy(Date, {
  construct: (type, args, target) => Reflect.construct(type, args.length ? args : [now()], target),
  get: (type, name) => (name === 'now' ? now : type[name]),
})`

/**
 * The environment that starts a daemon's wall clock at 1970, like that of a board without a
 * battery. It needs {@link FROM_SOURCES}.
 */
export const CLOCK_AT_1970 = {
  NODE_OPTIONS: `--import="data:text/javascript,${encodeURIComponent(SCRIPT)}"`,
}

/** The single executable ignores `NODE_OPTIONS`, so a wrong clock needs the checkout's program. */
export const FROM_SOURCES: Program = {
  command: [join(ROOT, 'skein')],
  flags: ['--isolation', 'copy'],
}
