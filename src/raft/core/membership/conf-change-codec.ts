/**
 * Encodes configuration changes as entry data. The core has no dependencies, so it uses a compact
 * format of its own:
 *
 *   version(1) transition(1) count(varint) { type(1) peer(varint) } * count context(rest)
 *
 * Leaving a joint configuration is encoded as zero bytes. Such an entry never exceeds a byte limit,
 * so a leader can always leave automatically. Varints are little-endian base 128.
 */
import { at } from '../../base/assert.ts'
import { RaftError } from '../../base/errors.ts'
import type { ConfChange, ConfChangeSingle } from '../log/entry.ts'

const VERSION = 1
const TRANSITIONS = ['auto', 'implicit', 'explicit'] as const
const TYPES = ['addVoter', 'addLearner', 'remove', 'update'] as const
const CONTINUATION_BIT = 0x80
/** Maximum length of the varint of a safe integer. */
const MAX_VARINT_BYTES = 8

export function encodeConfChange(change: ConfChange): Uint8Array {
  const { transition, changes, context } = change
  if (transition === 'auto' && changes.length === 0 && context === undefined)
    return new Uint8Array()
  const bytes = [VERSION, TRANSITIONS.indexOf(transition)]
  pushVarint(bytes, changes.length)
  for (const { type, peer } of changes) {
    bytes.push(TYPES.indexOf(type))
    pushVarint(bytes, peer)
  }
  const encoded = new Uint8Array(bytes.length + (context?.length ?? 0))
  encoded.set(bytes)
  if (context !== undefined) encoded.set(context, bytes.length)
  return encoded
}

/**
 * Decodes the data of a configuration change entry.
 * @throws INVALID_ARGUMENT if `data` is malformed
 */
export function decodeConfChange(data: Uint8Array): ConfChange {
  if (data.length === 0) return { transition: 'auto', changes: [] }
  const reader = new Reader(data)
  if (reader.byte() !== VERSION) throw malformed('unknown version')
  const transition = reader.choice(TRANSITIONS)
  const count = reader.varint()
  if (count > data.length) throw malformed('more changes than bytes')
  const changes: ConfChangeSingle[] = []
  for (let i = 0; i < count; i += 1) {
    changes.push({ type: reader.choice(TYPES), peer: reader.varint() })
  }
  const context = reader.rest()
  return context.length === 0 ? { transition, changes } : { transition, changes, context }
}

function malformed(reason: string): RaftError {
  return new RaftError('INVALID_ARGUMENT', `configuration change: ${reason}`)
}

function pushVarint(bytes: number[], value: number): void {
  let remaining = value
  while (remaining >= CONTINUATION_BIT) {
    bytes.push((remaining % CONTINUATION_BIT) + CONTINUATION_BIT)
    remaining = Math.floor(remaining / CONTINUATION_BIT)
  }
  bytes.push(remaining)
}

class Reader {
  readonly #data: Uint8Array
  #position = 0

  constructor(data: Uint8Array) {
    this.#data = data
  }

  byte(): number {
    const value = this.#data[this.#position]
    if (value === undefined) throw malformed('truncated')
    this.#position += 1
    return value
  }

  choice<T>(choices: readonly T[]): T {
    const index = this.byte()
    if (index >= choices.length) throw malformed(`unknown kind ${index}`)
    return at(choices as readonly (T & {})[], index)
  }

  varint(): number {
    let value = 0
    let scale = 1
    for (let i = 0; i < MAX_VARINT_BYTES; i += 1) {
      const byte = this.byte()
      value += (byte % CONTINUATION_BIT) * scale
      if (byte < CONTINUATION_BIT) {
        if (!Number.isSafeInteger(value)) break
        return value
      }
      scale *= CONTINUATION_BIT
    }
    throw malformed('number out of range')
  }

  rest(): Uint8Array {
    return this.#data.slice(this.#position)
  }
}
