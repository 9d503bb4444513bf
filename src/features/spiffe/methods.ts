import * as z from 'zod'
import {
  bytes,
  ignored,
  meshMethod,
  type RequestOf,
  type ResponseOf,
} from '../../base/mesh-method.ts'

/** @limit access Audiences of one JWT. */
const AUDIENCES_MAX = 16
const AUDIENCE_LENGTH_MAX = 1_024

const requestFields = () => ({
  /** A task of the sender. The manager derives the identity from it. */
  taskId: z.string().min(1).max(64),
  /** The version of the authority in the sender's replica. The manager needs at least that one. */
  version: z.int().min(0).optional(),
})

/** Asks a manager for a certificate. The private key never leaves the node. */
export const X509_METHOD = meshMethod({
  name: 'identity.x509',
  callers: 'members',
  // The key is an ECDSA P-256 key, as a DER-encoded SubjectPublicKeyInfo.
  request: () => z.object({ ...requestFields(), publicKey: bytes() }),
  response: () =>
    z.object({
      spiffeId: z.string(),
      /** The version of the authority that signed it. */
      version: z.int(),
      /** DER-encoded. */
      certificate: bytes(),
      /** The remaining lifetime, so that renewal does not depend on the node's clock. */
      lifetimeMs: z.number().positive(),
      /** Whether no manager's clock has been set, so the certificate may expire too early. */
      isExpiryGuessed: z.boolean(),
    }),
})

/** Asks a manager for a token. */
export const JWT_METHOD = meshMethod({
  name: 'identity.jwt',
  callers: 'members',
  request: () =>
    z.object({
      ...requestFields(),
      audience: z.array(z.string().min(1).max(AUDIENCE_LENGTH_MAX)).min(1).max(AUDIENCES_MAX),
    }),
  response: () => z.object({ spiffeId: z.string(), version: z.int(), token: z.string() }),
})

/** Asks another manager for its wall time. */
export const CLOCK_METHOD = meshMethod({
  name: 'identity.clock',
  callers: 'managers',
  request: ignored,
  response: () => z.number(),
})

/** Asks a node whether it has followed a rotation up to a version of the authority. */
export const PROGRESS_METHOD = meshMethod({
  name: 'identity.progress',
  callers: 'managers',
  request: () => z.object({ version: z.number() }),
  response: () => z.boolean(),
})

export type X509Request = RequestOf<typeof X509_METHOD>
export type X509Response = Omit<ResponseOf<typeof X509_METHOD>, 'version'>
export type JwtRequest = RequestOf<typeof JWT_METHOD>
export type JwtResponse = Omit<ResponseOf<typeof JWT_METHOD>, 'version'>
