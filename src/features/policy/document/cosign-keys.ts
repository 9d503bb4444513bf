/** Reads the public keys of the `signatures` rule. No error message quotes a key. */
import { createHash, createPublicKey, type KeyObject } from 'node:crypto'
import { PathError, type Path } from '../../../formats/value-path.ts'
import { isRecord } from '../../../store/plain-value.ts'
import type { CosignKey } from '../../../store/tables/policy.ts'
import { invalidValue, readMapping, readText } from './values.ts'

/** Returns the text of the key file that the value at `path` names. */
export type KeyFileReader = (file: string, path: Path) => string

/** Any white space may separate the lines, because YAML folds them by default. */
const PUBLIC_KEY = /^-----BEGIN PUBLIC KEY-----([\sA-Za-z0-9+/=]+)-----END PUBLIC KEY-----$/
const KEY_NAME = /^[^\p{C}]{1,64}$/u
const KEY_TYPES: readonly unknown[] = ['ec', 'rsa', 'ed25519']
const RSA_BITS_MIN = 2048

/** An entry is PEM text, a file name, or a mapping with `name` and either `key` or `file`. */
export function readCosignKey(value: unknown, path: Path, readFile?: KeyFileReader): CosignKey {
  const fromFile = (name: unknown, at: Path): CosignKey => {
    if (readFile === undefined) {
      throw new PathError(at, 'must be a public key in PEM format; only the CLI reads key files')
    }
    const file = readText(name, at)
    const { key } = fromText(readFile(file, at), at)
    return { name: readKeyName(file.slice(file.lastIndexOf('/') + 1).slice(-64), at), key }
  }
  if (!isRecord(value)) {
    return /-----|\n/.test(readText(value, path)) ? fromText(value, path) : fromFile(value, path)
  }
  const entry = readMapping(value, path, ['name', 'key', 'file'])
  const [inline, stored] = [entry.optional('key', fromText), entry.optional('file', fromFile)]
  const found = inline ?? stored
  if (found === undefined || (inline !== undefined && stored !== undefined)) {
    throw new PathError(path, 'needs either "key" or "file"')
  }
  return { name: entry.optional('name', readKeyName) ?? found.name, key: found.key }
}

function readKeyName(value: unknown, path: Path): string {
  const name = readText(value, path)
  if (KEY_NAME.test(name)) return name
  if (name.includes('-----')) throw new PathError(path, 'must be a name, not a key')
  throw invalidValue(name, path, 'must be at most 64 printable characters')
}

/** The key is named after its fingerprint. */
function fromText(value: unknown, path: Path): CosignKey {
  const text = readText(value, path)
  if (text.includes('PRIVATE KEY')) {
    throw new PathError(path, 'is a private key; keep it secret, and list cosign.pub instead')
  }
  const key = decodeKey(text, path)
  const { modulusLength = RSA_BITS_MIN } = key.asymmetricKeyDetails ?? {}
  if (!KEY_TYPES.includes(key.asymmetricKeyType) || modulusLength < RSA_BITS_MIN) {
    const expected = `an ECDSA or Ed25519 key, or an RSA key of at least ${RSA_BITS_MIN} bits`
    throw new PathError(path, `must be ${expected}`)
  }
  const hash = createHash('sha256').update(key.export({ type: 'spki', format: 'der' }))
  const pem = key.export({ type: 'spki', format: 'pem' })
  return { name: `key-${hash.digest('hex').slice(0, 12)}`, key: pem }
}

function decodeKey(text: string, path: Path): KeyObject {
  const [, base64] = PUBLIC_KEY.exec(text) ?? []
  if (base64 === undefined) {
    throw new PathError(path, 'must be one public key, starting with -----BEGIN PUBLIC KEY-----')
  }
  try {
    return createPublicKey({ key: Buffer.from(base64, 'base64'), format: 'der', type: 'spki' })
  } catch {
    throw new PathError(path, 'is a damaged public key; copy it again')
  }
}
