/**
 * Makes the real clock, random number generator and timers throw if they are used during a
 * simulation. No other code is affected, because only simulation events run while these globals are
 * blocked.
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
