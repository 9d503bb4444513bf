/**
 * What both ends of a deploy key's connection share. The messages of the login stream are:
 *
 *   client → node  hello      hint
 *   node → client  greeting   certificate, root successions, the managers' addresses
 *   client → node  login      secret, once the certificate has been verified
 *   node → client  heartbeat  the first one admits the client, which answers each of them
 *
 * The node may send `refused` at any point, which ends the connection.
 */
import { createHmac } from 'node:crypto'
import * as z from 'zod'
import { absentOr, bytes } from '../../../base/mesh-method.ts'

export const HEARTBEAT_MS = 15_000
/** Either end closes a connection that has had no heartbeat for this long. */
export const SILENCE_MS = 60_000
/** Maximum number of addresses in a key or a greeting. Further managers are left out. */
export const ADDRESSES_MAX = 9

export const helloSchema = (): z.ZodType<{ hint: string }> => z.object({ hint: z.string() })

interface Greeting {
  /** Only a manager has one. */
  readonly certificate?: Uint8Array | undefined
  readonly roots: unknown
  /** Empty unless the hint matches a key. */
  readonly managers: readonly string[]
}

export const greetingSchema = (): z.ZodType<Greeting> =>
  z.object({
    certificate: absentOr(bytes()),
    roots: z.unknown(),
    managers: z.array(z.string()).max(ADDRESSES_MAX),
  })

export const loginSchema = (): z.ZodType<{ secret: string }> => z.object({ secret: z.string() })

/**
 * Shows that a client knows a key, without revealing anything that a node could reuse. Every member
 * can compute it, so it earns only the managers' addresses.
 */
export function keyHint(
  keyHash: string,
  peerIds: { readonly client: string; readonly node: string },
): string {
  const text = `skein deploy key hint 1 ${peerIds.client} ${peerIds.node}`
  return createHmac('sha256', keyHash).update(text).digest('hex')
}
