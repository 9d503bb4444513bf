/** Reads and validates the token and the TLS files of the metrics port. */
import { X509Certificate, createPrivateKey } from 'node:crypto'
import { readFile, stat } from 'node:fs/promises'
import type { TlsOptions } from 'node:tls'
import { SwarmError, errorText } from '../../base/errors.ts'
import type { TlsFiles } from './port-options.ts'

/** Larger files are rejected. A bundle of all public authorities is about 250 KB. */
const FILE_BYTES_MAX = 1024 * 1024

/** Attempts are not rate-limited, so a token must be too long to guess. */
const TOKEN = /^[!-~]{16,1024}$/

/** @throws INVALID_ARGUMENT */
export function readToken(path: string): Promise<string> {
  return readOption('metrics-token-file', path, (text) => {
    if (TOKEN.test(text)) return text
    throw new Error(
      'the token must be 16 to 1024 ASCII characters without spaces; create one with "openssl rand -hex 32"',
    )
  })
}

/** @throws INVALID_ARGUMENT */
export async function readTlsOptions(files: TlsFiles): Promise<TlsOptions> {
  const cert = await readOption('metrics-tls-cert', files.certificateFile, validateCertificate)
  const key = await readOption('metrics-tls-key', files.keyFile, (text) => validateKey(text, cert))
  if (files.clientCaFile === undefined) return { cert, key }
  const ca = await readOption('metrics-tls-client-ca', files.clientCaFile, validateCertificate)
  return { cert, key, ca, requestCert: true, rejectUnauthorized: true }
}

function validateCertificate(text: string): string {
  parsePem('a certificate', () => new X509Certificate(text))
  return text
}

function validateKey(text: string, certificate: string): string {
  const key = parsePem('an unencrypted private key', () => createPrivateKey(text))
  if (new X509Certificate(certificate).checkPrivateKey(key)) return text
  throw new Error('the key does not match the certificate in --metrics-tls-cert')
}

/** Replaces OpenSSL's errors, which do not say what was expected. */
function parsePem<T>(expected: string, parse: () => T): T {
  try {
    return parse()
  } catch (error) {
    throw new Error(`the file must contain ${expected} in PEM format`, { cause: error })
  }
}

/** Passes the file's text to `validate`, without a byte order mark or surrounding white space. */
async function readOption(
  flag: string,
  path: string,
  validate: (text: string) => string,
): Promise<string> {
  try {
    const stats = await stat(path)
    if (!stats.isFile()) throw new Error('not a regular file')
    if (stats.size > FILE_BYTES_MAX) throw new Error('the file is larger than 1 MiB')
    return validate((await readFile(path, 'utf8')).trim())
  } catch (error) {
    throw new SwarmError('INVALID_ARGUMENT', `--${flag} ${path}: ${errorText(error)}`)
  }
}
