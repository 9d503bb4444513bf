/**
 * A manager certificate is a statement, signed with the root key, that a peer ID belongs to a
 * manager of this cluster. It has no validity period because clocks cannot be trusted; the
 * replicated membership decides whether the certificate is still valid. `serial` (the Raft index or
 * a counter) distinguishes certificates issued to the same peer.
 */
import { decode, encode } from 'msgpackr'
import { errorText, SwarmError } from '../base/errors.ts'
import { type SigningKey, verifySignature } from './ed25519.ts'
import { isRecord } from '../base/json.ts'
import { lengthPrefixed } from './fields.ts'

const PURPOSE = 'skein manager certificate 1'

/** Larger certificates are rejected without being decoded. */
const CERTIFICATE_BYTES_MAX = 512

interface Certificate {
  readonly peerId: string
  readonly role: 'manager'
  readonly serial: number
}

/** Signs `certificate` with the root key; the result is stored in the manager's node record. */
export function issueCertificate(root: SigningKey, certificate: Certificate): Uint8Array {
  const signature = root.sign(signedBytes(certificate))
  return Uint8Array.from(encode({ ...certificate, signature }))
}

/**
 * Checks the signature against `rootPublicKey` and returns the certificate's contents.
 * @throws UNAUTHENTICATED if it is malformed or signed by another key
 */
export function verifyCertificate(rootPublicKey: Uint8Array, bytes: Uint8Array): Certificate {
  const { certificate, signature } = decodeCertificate(bytes)
  if (!verifySignature(rootPublicKey, signedBytes(certificate), signature)) {
    throw unauthenticated('is not signed by the root key of this cluster')
  }
  return certificate
}

function decodeCertificate(bytes: Uint8Array): {
  certificate: Certificate
  signature: Uint8Array
} {
  if (bytes.length > CERTIFICATE_BYTES_MAX) throw unauthenticated('is too large')
  const value = decodeOrThrow(bytes)
  if (
    !isRecord(value) ||
    typeof value['peerId'] !== 'string' ||
    value['role'] !== 'manager' ||
    !Number.isSafeInteger(value['serial']) ||
    !(value['signature'] instanceof Uint8Array)
  ) {
    throw unauthenticated('is malformed')
  }
  const certificate: Certificate = {
    peerId: value['peerId'],
    role: 'manager',
    serial: Number(value['serial']),
  }
  return { certificate, signature: value['signature'] }
}

function decodeOrThrow(bytes: Uint8Array): unknown {
  try {
    return decode(bytes)
  } catch (error) {
    throw unauthenticated(`is malformed (${errorText(error)})`)
  }
}

function signedBytes(certificate: Certificate): Uint8Array {
  const { peerId, role, serial } = certificate
  return lengthPrefixed([PURPOSE, peerId, role, String(serial)])
}

function unauthenticated(reason: string): SwarmError {
  return new SwarmError('UNAUTHENTICATED', `the manager certificate ${reason}`)
}
