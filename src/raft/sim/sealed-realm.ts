/**
 * Makes real time, real randomness and real timers throw while a simulation runs. Simulation events
 * run without interruption while these globals are blocked, so no other code is affected.
 */

type Holder = Record<string, unknown>

const FORBIDDEN: readonly (readonly [Holder, string])[] = [
  [Date as unknown as Holder, 'now'],
  [Math as unknown as Holder, 'random'],
  [performance as unknown as Holder, 'now'],
  [globalThis, 'setTimeout'],
  [globalThis, 'setInterval'],
  [globalThis, 'setImmediate'],
]

/** Blocks the forbidden globals. Returns a function that restores them. */
export function sealRealm(): () => void {
  const own = FORBIDDEN.map(([holder, name]) => Object.getOwnPropertyDescriptor(holder, name))
  for (const [holder, name] of FORBIDDEN) {
    Object.defineProperty(holder, name, {
      configurable: true,
      value: () => {
        throw new Error(`simulation: ${name} is not deterministic and must not be called`)
      },
    })
  }
  return () => {
    FORBIDDEN.forEach(([holder, name], position) => {
      const descriptor = own[position]
      if (descriptor === undefined) delete holder[name]
      else Object.defineProperty(holder, name, descriptor)
    })
  }
}
