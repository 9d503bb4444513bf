const SCRIPT = `const now = () => Math.round(performance.now())
globalThis.Date = new Proxy(Date, {
  construct: (type, args, target) => Reflect.construct(type, args.length ? args : [now()], target),
  get: (type, name) => (name === 'now' ? now : type[name]),
})`

/**
 * The environment that starts a daemon's wall clock at 1970, like that of a board without a
 * battery. The single executable ignores it.
 */
export const CLOCK_AT_1970 = {
  NODE_OPTIONS: `--import="data:text/javascript,${encodeURIComponent(SCRIPT)}"`,
}
