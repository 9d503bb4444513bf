/**
 * The self-signed certificate that a node generates once for its dashboard (RFC 5280, 4.1). Node
 * provides the key and the signature, but cannot assemble a certificate. Its shape is fixed,
 * so a DER encoder is enough; see docs/internals/decisions/0001-dependencies.md.
 */
import { X509Certificate, createPrivateKey, generateKeyPairSync, sign } from 'node:crypto'
import { isIP } from 'node:net'
import { join } from 'node:path'
import { DER } from '@noble/curves/abstract/der.js'
import { setAside } from '../../../base/damaged-file.ts'
import type { Logger } from '../../../base/log.ts'
import { writeFileDurably } from '../../../base/durable-file.ts'
import { asStorageError } from '../../../base/errors.ts'
import { readTextFile } from '../../../base/json-file.ts'
import type { Random } from '../../../base/random.ts'
import ipaddr from 'ipaddr.js'

/** Holds the private key and the certificate, so that they are replaced together. */
const FILE_NAME = 'ui-certificate.pem'

/** No clock is too wrong for these dates. The second means "never expires" (RFC 5280, 4.1.2.5). */
const NOT_BEFORE = '700101000000Z'
const NOT_AFTER = '99991231235959Z'

const COMMON_NAME_CHARACTERS_MAX = 64
const SERIAL_BYTES = 16

const TAG = {
  integer: 0x02,
  bitString: 0x03,
  octetString: 0x04,
  objectId: 0x06,
  utf8String: 0x0c,
  utcTime: 0x17,
  generalizedTime: 0x18,
  sequence: 0x30,
  set: 0x31,
  dnsName: 0x82,
  ipAddress: 0x87,
  version: 0xa0,
  extensions: 0xa3,
} as const

/** Object identifiers in their encoded form. */
const OID = {
  commonName: '550403', // 2.5.4.3
  subjectAltName: '551d11', // 2.5.29.17
  basicConstraints: '551d13', // 2.5.29.19
  extendedKeyUsage: '551d25', // 2.5.29.37
  serverAuth: '2b06010505070301', // 1.3.6.1.5.5.7.3.1
  ecdsaWithSha256: '2a8648ce3d040302', // 1.2.840.10045.4.3.2
} as const

/** The encoder takes and returns hexadecimal text. */
const { _tlv: tlv } = DER

/**
 * Returns the node's key and certificate as one PEM text, and generates them if there are none.
 * @param hosts the names and addresses for a new certificate, starting with the node's name
 * @throws STORAGE_FULL
 */
export async function ownCertificate(
  { random, log }: { readonly random: Random; readonly log: Logger },
  directory: string,
  hosts: readonly string[],
): Promise<string> {
  const path = join(directory, FILE_NAME)
  const stored = await readTextFile(path).catch((error: unknown) => {
    throw asStorageError(FILE_NAME, error)
  })
  if (stored !== undefined && isUsable(stored)) return stored
  if (stored !== undefined) await setAside(log, path, 'the dashboard gets a new certificate')
  const pem = selfSigned(random, hosts)
  await writeFileDurably(path, Buffer.from(pem))
  return pem
}

function isUsable(pem: string): boolean {
  try {
    return new X509Certificate(pem).checkPrivateKey(createPrivateKey(pem))
  } catch {
    return false
  }
}

/** The key is on the P-256 curve, because browsers do not accept Ed25519 certificates. */
function selfSigned(random: Random, hosts: readonly string[]): string {
  const { publicKey, privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' })
  const algorithm = sequence(objectId('ecdsaWithSha256'))
  const commonName = `Skein on ${hosts[0]}`.slice(0, COMMON_NAME_CHARACTERS_MAX)
  const name = sequence(
    tlv.encode(TAG.set, sequence(objectId('commonName'), field(TAG.utf8String, commonName))),
  )
  const extensions = sequence(
    // An empty sequence means that the certificate cannot issue others, so trusting it is safe.
    extension('basicConstraints', sequence()),
    extension('extendedKeyUsage', sequence(objectId('serverAuth'))),
    extension('subjectAltName', sequence(...hosts.map(alternativeName))),
  )
  const content = sequence(
    // Version 3 is encoded as 2.
    tlv.encode(TAG.version, field(TAG.integer, [2])),
    // The first byte keeps the serial number positive.
    field(TAG.integer, [1, ...random.bytes(SERIAL_BYTES)]),
    algorithm,
    name,
    sequence(field(TAG.utcTime, NOT_BEFORE), field(TAG.generalizedTime, NOT_AFTER)),
    name,
    publicKey.export({ type: 'spki', format: 'der' }).toString('hex'),
    tlv.encode(TAG.extensions, extensions),
  )
  const signature = sign('sha256', Buffer.from(content, 'hex'), privateKey)
  const encoded = sequence(content, algorithm, field(TAG.bitString, [0, ...signature]))
  const key = privateKey.export({ type: 'pkcs8', format: 'pem' })
  return `${key}${new X509Certificate(Buffer.from(encoded, 'hex')).toString()}`
}

function alternativeName(host: string): string {
  if (isIP(host) === 0) return field(TAG.dnsName, host)
  return field(TAG.ipAddress, ipaddr.parse(host).toByteArray())
}

function extension(id: keyof typeof OID, value: string): string {
  return sequence(objectId(id), tlv.encode(TAG.octetString, value))
}

function objectId(id: keyof typeof OID): string {
  return tlv.encode(TAG.objectId, OID[id])
}

function sequence(...items: readonly string[]): string {
  return tlv.encode(TAG.sequence, items.join(''))
}

function field(tag: number, value: string | readonly number[]): string {
  return tlv.encode(tag, Buffer.from(value).toString('hex'))
}
