/**
 * The join protocol's messages:
 *
 * |  joiner → manager  hello      version, nonce, token ID
 *   manager → joiner  challenge  root public key, certificate, nonce, proof of the token's secret
 *   joiner → manager  proof      proof, the joining node's details
 *   manager → joiner  admitted   the state that a new member needs
 *   The manager may reply `refused` at any point, which ends the exchange.
 *
 * The manager sends its proof before the joining node has revealed anything of value, so an
 * impostor learns nothing that it could reuse elsewhere.
 */
import { decode, encode } from 'msgpackr'
import { errorText, isSwarmError, SwarmError } from '../../base/errors.ts'
import { ONE_TIME_TOKENS_MAX } from '../../identity/one-time-secrets.ts'
import { asFields, bytesField, integerField, stringField } from '../streams/control-message.ts'

/** Non-members can reach only this protocol and those in `inquiry.ts` and `client-protocols.ts`. */
export const JOIN_PROTOCOL = '/skein/join/1'
/** The protocol version, which must match on both sides. */
export const JOIN_VERSION = 1
/** Maximum size of each message before the admission. */
export const JOIN_MESSAGE_BYTES_MAX = 64 * 1024
/** Maximum size of the admission, which lists all members. 1,000 members need about 300 KiB. */
export const ADMISSION_BYTES_MAX = 4 * 1024 * 1024

/** Any message of the join protocol. */
export type JoinMessage =
  | JoinHello
  | JoinChallenge
  | { readonly type: 'proof'; readonly proof: Uint8Array; readonly details: unknown }
  | { readonly type: 'admitted'; readonly admission: unknown }
  | { readonly type: 'refused'; readonly code: string; readonly message: string }
  /** The request and response of the inquiry and login protocols, which use the same framing. */
  | { readonly type: 'inquiry'; readonly body: unknown }
  | { readonly type: 'finding'; readonly body: unknown }

/** The joining node's first message. */
export interface JoinHello {
  readonly type: 'hello'
  readonly version: number
  readonly nonce: Uint8Array
  /** The `tokenId` of the node's secret. Release 0.1.0 omits it. */
  readonly token?: Uint8Array
}

/** The manager's credentials and proofs. */
export interface JoinChallenge {
  readonly type: 'challenge'
  readonly rootPublicKey: Uint8Array
  readonly certificate: Uint8Array
  readonly nonce: Uint8Array
  /** If the hello carried a token ID, both proofs are for that token. */
  readonly workerProof: Uint8Array
  readonly managerProof: Uint8Array
  /**
   * Proofs for the one-time tokens (at most `ONE_TIME_TOKENS_MAX`). They are sent only if the hello
   * carried no token ID.
   */
  readonly onceProofs: readonly Uint8Array[]
}

export function encodeJoin(message: JoinMessage): Uint8Array {
  return encode(message)
}

/**
 * Decodes a message.
 * @throws UNAUTHENTICATED if it is malformed, meaning that the peer does not speak the protocol
 */
export function decodeJoin(bytes: Uint8Array): JoinMessage {
  try {
    return decodeFields(asFields(decode(Uint8Array.from(bytes))))
  } catch (error) {
    const cause = isSwarmError(error) ? error.message : errorText(error)
    throw new SwarmError('UNAUTHENTICATED', `join: malformed message (${cause})`)
  }
}

function decodeFields(fields: Readonly<Record<string, unknown>>): JoinMessage {
  switch (fields['type']) {
    case 'hello':
      return {
        type: 'hello',
        version: integerField(fields, 'version'),
        nonce: bytesField(fields, 'nonce'),
        ...(fields['token'] === undefined ? {} : { token: bytesField(fields, 'token') }),
      }
    case 'challenge':
      return {
        type: 'challenge',
        rootPublicKey: bytesField(fields, 'rootPublicKey'),
        certificate: bytesField(fields, 'certificate'),
        nonce: bytesField(fields, 'nonce'),
        workerProof: bytesField(fields, 'workerProof'),
        managerProof: bytesField(fields, 'managerProof'),
        onceProofs: decodeOneTimeProofs(fields['onceProofs']),
      }
    case 'proof':
      return { type: 'proof', proof: bytesField(fields, 'proof'), details: fields['details'] }
    case 'admitted':
      return { type: 'admitted', admission: fields['admission'] }
    case 'refused':
      return {
        type: 'refused',
        code: stringField(fields, 'code'),
        message: stringField(fields, 'message'),
      }
    case 'inquiry':
    case 'finding':
      return { type: fields['type'], body: fields['body'] }
    default:
      throw new SwarmError('UNAUTHENTICATED', 'unknown type')
  }
}

/** Decodes `onceProofs`, which is missing if the manager does not support one-time tokens. */
function decodeOneTimeProofs(value: unknown): readonly Uint8Array[] {
  if (value === undefined) return []
  if (!Array.isArray(value) || value.length > ONE_TIME_TOKENS_MAX) {
    throw new SwarmError('UNAUTHENTICATED', 'field onceProofs is not a list or is too long')
  }
  return value.map((proof: unknown) => bytesField({ proof }, 'proof'))
}
