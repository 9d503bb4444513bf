/**
 * Detach keys let a user leave a process running. The sequence is `ctrl-p,ctrl-q` unless the client
 * specifies another. The daemon detects it, because the client sends input unfiltered.
 */
import { Transform } from 'node:stream'
import { SwarmError } from '../../base/errors.ts'

const DEFAULT_DETACH_KEYS = 'ctrl-p,ctrl-q'

/** Symbols other than letters that may follow `ctrl-`. */
const CONTROL_SYMBOLS = '@[\\]^_'

/**
 * Parses a sequence such as `ctrl-p,ctrl-q` or `a,b` into bytes. An empty string selects the
 * default.
 * @throws INVALID_ARGUMENT
 */
export function parseDetachKeys(text: string): Uint8Array {
  return Uint8Array.from((text || DEFAULT_DETACH_KEYS).split(','), (key) => {
    const [, control = ''] = /^ctrl-(.)$/.exec(key) ?? []
    if (/^[a-z]$/.test(control)) return control.charCodeAt(0) - 96
    const symbol = control === '' ? -1 : CONTROL_SYMBOLS.indexOf(control)
    if (symbol >= 0) return symbol === 0 ? 0 : 26 + symbol
    if (key.length === 1 && key.charCodeAt(0) < 128) return key.charCodeAt(0)
    throw new SwarmError('INVALID_ARGUMENT', `Unknown character: '${key}'`)
  })
}

/**
 * Returns a stream that passes input through until it sees the detach sequence, and then calls
 * `onDetach` once.
 */
export function withoutDetachKeys(sequence: Uint8Array, onDetach: () => void): Transform {
  // Number of keys of the sequence that have been matched and held back so far.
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
