/** Reads and validates the credential files of the daemon's optional ports. */
import { X509Certificate, createPrivateKey } from 'node:crypto'
import { readFile, stat } from 'node:fs/promises'
import type { TlsOptions } from 'node:tls'
import { CREDENTIAL_BYTES_MAX } from '../base/bounded-read.ts'
import { SwarmError, errorText } from '../base/errors.ts'
import type { TlsFiles } from './port-settings.ts'

/**
 * @param prefix the prefix of the port's flags, for error messages
 * @throws INVALID_ARGUMENT
 */
export async function readTlsOptions(
  prefix: string,
  files: TlsFiles,
): Promise<TlsOptions & { readonly cert: string; readonly key: string }> {
  const cert = await readOption(`${prefix}-tls-cert`, files.certificateFile, validateCertificate)
  const key = await readOption(`${prefix}-tls-key`, files.keyFile, (text) =>
    validateKey(text, cert, prefix),
  )
  if (files.clientCaFile === undefined) return { cert, key }
  const ca = await readOption(`${prefix}-tls-client-ca`, files.clientCaFile, validateCertificate)
  return { cert, key, ca, requestCert: true, rejectUnauthorized: true }
}

function validateCertificate(text: string): string {
  parsePem('a certificate', () => new X509Certificate(text))
  return text
}

function validateKey(text: string, certificate: string, prefix: string): string {
  const key = parsePem('an unencrypted private key', () => createPrivateKey(text))
  if (new X509Certificate(certificate).checkPrivateKey(key)) return text
  throw new Error(`the key does not match the certificate in --${prefix}-tls-cert`)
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
export async function readOption(
  flag: string,
  path: string,
  validate: (text: string) => string,
): Promise<string> {
  try {
    const stats = await stat(path)
    if (!stats.isFile()) throw new Error('not a regular file')
    if (stats.size > CREDENTIAL_BYTES_MAX) throw new Error('the file is larger than 1 MiB')
    return validate((await readFile(path, 'utf8')).trim())
  } catch (error) {
    throw new SwarmError('INVALID_ARGUMENT', `--${flag} ${path}: ${errorText(error)}`, {
      cause: error,
    })
  }
}
