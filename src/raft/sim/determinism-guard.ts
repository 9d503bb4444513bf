/**
 * Makes real time, real randomness and real timers throw while a simulation runs. Simulation events
 * run without interruption while these globals are blocked, so no other code is affected.
 */

type Owner = Record<string, unknown>

const FORBIDDEN: readonly (readonly [Owner, string])[] = [
  [Date as unknown as Owner, 'now'],
  [Math as unknown as Owner, 'random'],
  [performance as unknown as Owner, 'now'],
  [globalThis, 'setTimeout'],
  [globalThis, 'setInterval'],
  [globalThis, 'setImmediate'],
]

/** Blocks the forbidden globals. Returns a function that restores them. */
export function blockNondeterminism(): () => void {
  const originals = FORBIDDEN.map(([owner, name]) => Object.getOwnPropertyDescriptor(owner, name))
  for (const [owner, name] of FORBIDDEN) {
    Object.defineProperty(owner, name, {
      configurable: true,
      value: () => {
        throw new Error(`simulation: ${name} is not deterministic and must not be called`)
      },
    })
  }
  return () => {
    FORBIDDEN.forEach(([owner, name], position) => {
      const descriptor = originals[position]
      if (descriptor === undefined) delete owner[name]
      else Object.defineProperty(owner, name, descriptor)
    })
  }
}
