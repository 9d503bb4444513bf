/**
 * The certificates for TLS connections: the authorities that Node and the system trust, and the
 * files in `certs.d/HOST[:PORT]/`. As in Docker, `*.crt` are CA certificates, and each `NAME.cert`
 * is a client certificate with its key in `NAME.key`. The files are read for every request, so a
 * change takes effect without a restart.
 */
import { X509Certificate, createPrivateKey } from 'node:crypto'
import { readFile, readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { checkServerIdentity, createSecureContext, getCACertificates } from 'node:tls'
import type { DetailedPeerCertificate, SecureContext, TLSSocket } from 'node:tls'
import { BoundedMap } from '../../../base/bounded-map.ts'
import { SwarmError, errorText, systemErrorCode, hasErrno } from '../../../base/errors.ts'
import { optionalAddon } from '../../../host/addon.ts'
import { sha256 } from '../../oci/digest.ts'

/** Each context holds a copy of the system's authorities. The oldest one is dropped first. */
const CONTEXTS_MAX = 8
const PEM_CERTIFICATE = /-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----/g

export interface TlsSettings {
  /** Changes whenever the content of the files does. */
  readonly id: string
  readonly context: SecureContext
  /** Returns the trusted authorities in PEM format. */
  readonly authorities: () => readonly string[]
}

export class Certificates {
  readonly #directory: string
  readonly #contexts = new BoundedMap<string, SecureContext>(CONTEXTS_MAX)

  constructor(directory: string) {
    this.#directory = directory
  }

  /**
   * Combines the authorities of all `hosts` with the first client certificate that one of them has.
   * @throws UNAVAILABLE if a file is unreadable, malformed or unpaired
   */
  async settingsFor(hosts: readonly string[], authorities?: string): Promise<TlsSettings> {
    const files = await readFiles(this.#directory, hosts)
    if (authorities !== undefined) files.set('ca.crt', authorities)
    const id = sha256(Buffer.from(JSON.stringify([...files])))
    const context = this.#contexts.get(id) ?? createSecureContext(parseFiles(files))
    this.#contexts.set(id, context)
    return { id, context, authorities: () => parseFiles(files).ca }
  }
}

/** Makes all of Node's checks of a server's certificate, but at the given time. */
export function isTrustedAt(
  socket: TLSSocket,
  { host, settings, timeMs }: { host: string; settings: TlsSettings; timeMs: number },
): boolean {
  const leaf = socket.getPeerCertificate(true)
  const chain = new Set<DetailedPeerCertificate>().add(leaf)
  // The loop visits the issuers that it adds. The issuer of a root is the root itself.
  for (const link of chain)
    if (Object.hasOwn(link, 'issuerCertificate')) chain.add(link.issuerCertificate)
  if (checkServerIdentity(host, leaf) !== undefined) return false
  const presented = [...chain].map(({ raw }) => new X509Certificate(raw).toString())
  const isValid = optionalAddon<ChainVerifier>()?.isChainValid(
    Buffer.from(presented.join('\n')),
    Buffer.from(settings.authorities().join('\n')),
    Math.floor(timeMs / 1000),
  )
  return isValid === true
}

interface ChainVerifier {
  isChainValid(chain: Buffer, authorities: Buffer, seconds: number): boolean
}

/** All trusted authorities, and the client certificate if there is one, in PEM format. */
interface PemSettings {
  readonly ca: string[]
  readonly cert?: string
  readonly key?: string
}

/** Returns a host's settings for another program. @throws UNAVAILABLE */
export async function readCertificates(directory: string, host: string): Promise<PemSettings> {
  return parseFiles(await readFiles(directory, [host]))
}

async function readFiles(
  directory: string,
  hosts: readonly string[],
): Promise<Map<string, string>> {
  const files = new Map<string, string>()
  for (const host of new Set(hosts)) {
    for (const path of await listFiles(join(directory, host))) {
      files.set(path, decodePem(await readFile(path).catch(unreadable(path))))
    }
  }
  return files
}

async function listFiles(directory: string): Promise<readonly string[]> {
  const names = await readdir(directory).catch((error: unknown) => {
    // As in Docker, an unprivileged daemon may be unable to look into /etc/docker at all.
    const isAbsent = hasErrno(error, 'ENOENT', 'ENOTDIR', 'EACCES')
    return isAbsent ? [] : unreadable(directory)(error)
  })
  return names
    .filter((name) => /\.(crt|cert|key)$/.test(name))
    .toSorted()
    .map((name) => join(directory, name))
}

/** PEM is ASCII, so dropping zero bytes and the byte-order mark also decodes UTF-16. */
function decodePem(bytes: Buffer): string {
  return Buffer.from(bytes.filter((byte) => byte > 0 && byte < 0x80)).toString()
}

function parseFiles(files: ReadonlyMap<string, string>): PemSettings {
  const withSuffix = (suffix: string): [string, string][] =>
    [...files].filter(([path]) => path.endsWith(suffix))
  for (const [path] of withSuffix('.key')) {
    const certificate = path.replace(/key$/, 'cert')
    if (files.has(certificate)) continue
    throw fileError(path, `has no client certificate; put it in ${certificate}`)
  }
  const [client] = withSuffix('.cert').map(([path, text]) => readKeyPair(path, text, files))
  const own = withSuffix('.crt').flatMap(([path, text]) => parseCertificates(path, text))
  // The defaults are Node's bundled authorities and NODE_EXTRA_CA_CERTS.
  const ca = new Set([...getCACertificates('default'), ...getCACertificates('system'), ...own])
  return { ca: [...ca], ...client }
}

function readKeyPair(
  path: string,
  text: string,
  files: ReadonlyMap<string, string>,
): { readonly cert: string; readonly key: string } {
  const keyPath = path.replace(/cert$/, 'key')
  const key = files.get(keyPath)
  if (key === undefined) {
    const advice = `put it in ${keyPath}, or use the extension .crt for a CA certificate`
    throw fileError(path, `is a client certificate without a key; ${advice}`)
  }
  const pair = { cert: parseCertificates(path, text).join('\n'), key }
  try {
    if (new X509Certificate(pair.cert).checkPrivateKey(createPrivateKey(key))) return pair
  } catch (error) {
    throw fileError(keyPath, `is not an unencrypted private key in PEM format: ${errorText(error)}`)
  }
  throw fileError(keyPath, `is not the key of ${path}`)
}

export function parseCertificates(path: string, text: string): readonly string[] {
  const blocks = text.match(PEM_CERTIFICATE)
  if (blocks === null) {
    const advice = 'convert a DER file with: openssl x509 -inform der -in FILE'
    throw fileError(path, `contains no certificate in PEM format; ${advice}`)
  }
  try {
    return blocks.map((block) => new X509Certificate(block).toString())
  } catch (error) {
    throw fileError(path, `contains a damaged certificate: ${errorText(error)}`)
  }
}

function unreadable(path: string): (error: unknown) => never {
  return (error) => {
    throw fileError(path, `cannot be read: ${systemErrorCode(error) ?? errorText(error)}`)
  }
}

function fileError(path: string, problem: string): SwarmError {
  return new SwarmError('UNAVAILABLE', `${path} ${problem}`)
}
