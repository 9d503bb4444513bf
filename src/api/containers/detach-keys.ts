/**
 * The keys by which somebody leaves a program that goes on: `ctrl-p,ctrl-q` unless the client says
 * otherwise. They are looked for here, since the client sends what is typed as it is.
 */
import { Transform } from 'node:stream'
import { SwarmError } from '../../base/errors.ts'

const KEYS_DEFAULT = 'ctrl-p,ctrl-q'

/** Control characters that have no letter. */
const SIGNS = '@[\\]^_'

/** The bytes of `ctrl-p,ctrl-q` or `a,b`; empty: the default. @throws INVALID_ARGUMENT */
export function detachSequence(text: string): Uint8Array {
  return Uint8Array.from((text || KEYS_DEFAULT).split(','), (key) => {
    const [, control = ''] = /^ctrl-(.)$/.exec(key) ?? []
    if (/^[a-z]$/.test(control)) return control.charCodeAt(0) - 96
    const sign = control === '' ? -1 : SIGNS.indexOf(control)
    if (sign >= 0) return sign === 0 ? 0 : 26 + sign
    if (key.length === 1 && key.charCodeAt(0) < 128) return key.charCodeAt(0)
    throw new SwarmError('INVALID_ARGUMENT', `Unknown character: '${key}'`)
  })
}

/** Passes on what is typed, up to the sequence, at which it calls `onDetach` once. */
export function withoutDetachKeys(sequence: Uint8Array, onDetach: () => void): Transform {
  // How many keys of the sequence were typed, and held back, last.
  let matched = 0
  let isDetached = false
  return new Transform({
    transform(chunk: Uint8Array, _encoding, done) {
      const passed: number[] = []
      for (const byte of chunk) {
        if (isDetached) break
        if (byte !== sequence[matched]) {
          passed.push(...sequence.subarray(0, matched))
          matched = 0
        }
        if (byte === sequence[matched]) matched += 1
        else passed.push(byte)
        if (matched === sequence.length) {
          isDetached = true
          onDetach()
        }
      }
      done(null, passed.length === 0 ? undefined : Buffer.from(passed))
    },
    flush(done) {
      done(null, isDetached ? undefined : Buffer.from(sequence.subarray(0, matched)))
    },
  })
}
