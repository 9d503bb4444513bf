/**
 * Ed25519 signing keys and their files. A key without a passphrase is stored as PKCS #8 in PEM
 * format. One with a passphrase is wrapped in a JWE (RFC 7518 §4.8), because Node encrypts PKCS #8
 * with only 2,048 rounds of PBKDF2.
 */
import { createHash, createPrivateKey, createPublicKey, generateKeyPairSync } from 'node:crypto'
import type { KeyObject } from 'node:crypto'
import { CompactEncrypt, compactDecrypt, decodeProtectedHeader, errors } from 'jose'

const KEY_WRAPPING = 'PBES2-HS512+A256KW'

/** OWASP's recommendation for PBKDF2 with SHA-512. */
const PBKDF2_ROUNDS = 220_000

/** A public key as a root lists it. */
export interface PublicKey {
  readonly id: string
  readonly json: { keytype: string; keyval: { public: string }; scheme: string }
}

export interface SigningKey extends PublicKey {
  readonly privateKey: KeyObject
}

export function generateKey(): SigningKey {
  return signingKey(generateKeyPairSync('ed25519').privateKey)
}

export function shortKeyId(id: string): string {
  return id.slice(0, 12)
}

export function encodePublicKey({ privateKey }: SigningKey): string {
  return createPublicKey(privateKey).export({ type: 'spki', format: 'pem' })
}

/** @throws Error if the text is not an Ed25519 key in PEM format */
export function decodePublicKey(text: string): PublicKey {
  return publicKey(createPublicKey(text))
}

export async function encodePrivateKey(key: SigningKey, passphrase?: string): Promise<string> {
  const pem = key.privateKey.export({ type: 'pkcs8', format: 'pem' })
  if (passphrase === undefined) return pem
  const encrypted = await new CompactEncrypt(Buffer.from(pem))
    .setProtectedHeader({ alg: KEY_WRAPPING, enc: 'A256GCM', kid: key.id })
    .setKeyManagementParameters({ p2c: PBKDF2_ROUNDS })
    .encrypt(passphraseBytes(passphrase))
  return `${encrypted}\n`
}

export function isEncrypted(text: string): boolean {
  return !text.includes('-----BEGIN ')
}

/** Reads the ID of a private key without its passphrase. @throws Error if it is not a key */
export function privateKeyId(text: string): string {
  const id = isEncrypted(text)
    ? decodeProtectedHeader(text.trim()).kid
    : signingKey(createPrivateKey(text)).id
  if (typeof id !== 'string') throw new Error('the key has no ID')
  return id
}

/** Returns undefined if the passphrase is wrong. @throws Error if the text is not a key */
export async function decodePrivateKey(
  text: string,
  passphrase: string,
): Promise<SigningKey | undefined> {
  if (!isEncrypted(text)) return signingKey(createPrivateKey(text))
  try {
    const { plaintext } = await compactDecrypt(text.trim(), passphraseBytes(passphrase), {
      keyManagementAlgorithms: [KEY_WRAPPING],
      maxPBES2Count: 10 * PBKDF2_ROUNDS,
    })
    return signingKey(createPrivateKey(Buffer.from(plaintext)))
  } catch (error) {
    if (error instanceof errors.JWEDecryptionFailed) return undefined
    throw error
  }
}

/** Keyboards on different systems produce different encodings of the same accented letter. */
function passphraseBytes(passphrase: string): Uint8Array {
  return Buffer.from(passphrase.normalize('NFC'))
}

function signingKey(privateKey: KeyObject): SigningKey {
  return { ...publicKey(createPublicKey(privateKey)), privateKey }
}

function publicKey(key: KeyObject): PublicKey {
  if (key.asymmetricKeyType !== 'ed25519') throw new Error('it is not an Ed25519 key')
  const hex = Buffer.from(key.export({ format: 'jwk' }).x ?? '', 'base64url').toString('hex')
  // TUF hashes the canonical JSON of a key to get its ID, so the fields are in sorted order.
  const json = { keytype: 'ed25519', keyval: { public: hex }, scheme: 'ed25519' }
  return { id: createHash('sha256').update(JSON.stringify(json)).digest('hex'), json }
}
