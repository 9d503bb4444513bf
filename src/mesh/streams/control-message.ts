/**
 * The messages of the control stream and their decoding. An unknown or malformed message ends the
 * session, because it means that the member runs an incompatible version.
 */
import { decode, encode } from 'msgpackr'
import { errorText, SwarmError } from '../../base/errors.ts'

/** Version of the whole mesh protocol. Peers with a different version get no link. */
export const MESH_PROTOCOL_VERSION = 1

/** The first message in each direction. The link is up once both have arrived. */
export interface Hello {
  readonly type: 'hello'
  readonly version: number
  readonly nodeId: string
  /** Differs for each start of a node, so that the sessions of a dead process can be dropped. */
  readonly incarnation: string
  /** The newest format that this node can read (`store/format.ts`). Release 0.1.0 omits it. */
  readonly format: number
}

/** Liveness probe and its echo. */
interface Ping {
  readonly type: 'ping' | 'pong'
  readonly id: number
}

/** A request to a handler. */
export interface Request {
  readonly type: 'request'
  readonly id: number
  readonly method: string
  readonly body: unknown
}

/** The handler's return value. */
interface SuccessResponse {
  readonly type: 'answer'
  readonly id: number
  readonly body: unknown
}

/** The error that the handler threw. */
interface ErrorResponse {
  readonly type: 'failure'
  readonly id: number
  readonly code: string
  readonly message: string
}

/** Any message of the control stream. */
export type ControlMessage = Hello | Ping | Request | SuccessResponse | ErrorResponse

export function encodeControl(message: ControlMessage): Uint8Array {
  return encode(message)
}

/**
 * Decodes a message. Its binary fields do not share memory with `bytes`.
 * @throws INVALID_ARGUMENT
 */
export function decodeControl(bytes: Uint8Array): ControlMessage {
  const value = decodeMessagePack(Uint8Array.from(bytes), 'control message')
  const message = asFields(value)
  switch (message['type']) {
    case 'hello':
      return {
        type: 'hello',
        version: integerField(message, 'version'),
        nodeId: stringField(message, 'nodeId'),
        incarnation: stringField(message, 'incarnation'),
        format: message['format'] === undefined ? 1 : integerField(message, 'format'),
      }
    case 'ping':
    case 'pong':
      return { type: message['type'], id: integerField(message, 'id') }
    case 'request': {
      const id = integerField(message, 'id')
      return { type: 'request', id, method: stringField(message, 'method'), body: message['body'] }
    }
    case 'answer':
      return { type: 'answer', id: integerField(message, 'id'), body: message['body'] }
    case 'failure': {
      const id = integerField(message, 'id')
      return {
        type: 'failure',
        id,
        code: stringField(message, 'code'),
        message: stringField(message, 'message'),
      }
    }
    default:
      throw malformed('unknown type')
  }
}

/** Decodes msgpack from a peer. @throws INVALID_ARGUMENT */
export function decodeMessagePack(bytes: Uint8Array, subject: string): unknown {
  try {
    return decode(bytes)
  } catch (error) {
    throw new SwarmError('INVALID_ARGUMENT', `${subject}: not msgpack (${errorText(error)})`, {
      cause: error,
    })
  }
}

/**
 * Returns the fields of a decoded object.
 * @throws INVALID_ARGUMENT if it is not an object
 */
export function asFields(value: unknown): Readonly<Record<string, unknown>> {
  if (typeof value !== 'object' || value === null) throw malformed('not an object')
  return value as Readonly<Record<string, unknown>>
}

/**
 * Reads a string field.
 * @throws INVALID_ARGUMENT
 */
export function stringField(fields: Readonly<Record<string, unknown>>, name: string): string {
  const value = fields[name]
  if (typeof value !== 'string') throw malformed(`field ${name} is not a string`)
  return value
}

/**
 * Reads a non-negative integer field.
 * @throws INVALID_ARGUMENT
 */
export function integerField(fields: Readonly<Record<string, unknown>>, name: string): number {
  const value = fields[name]
  if (typeof value !== 'number' || !Number.isSafeInteger(value) || value < 0) {
    throw malformed(`field ${name} is not a non-negative integer`)
  }
  return value
}

/**
 * Reads a binary field.
 * @throws INVALID_ARGUMENT
 */
export function bytesField(fields: Readonly<Record<string, unknown>>, name: string): Uint8Array {
  const value = fields[name]
  if (!(value instanceof Uint8Array)) throw malformed(`field ${name} is not a byte array`)
  return value
}

function malformed(reason: string): SwarmError {
  return new SwarmError('INVALID_ARGUMENT', `message: ${reason}`)
}
