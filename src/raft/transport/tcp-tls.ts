/**
 * Mutual TLS. Each member presents a certificate from the group's own CA, with the member's ID as
 * its common name. This authenticates both ends of a connection and prevents eavesdropping.
 */
import type { Socket } from 'node:net'
import { connect, TLSSocket, type PeerCertificate } from 'node:tls'
import { RaftError } from '../base/errors.ts'
import type { ServerId } from '../runtime/interfaces.ts'

/** A member's TLS identity. All values are PEM-encoded. */
export interface TlsSettings {
  readonly key: string | Buffer
  /** The member's certificate. Its common name must be the member's ID. */
  readonly cert: string | Buffer
  /** The CA certificate. This CA must sign only the members' certificates. */
  readonly ca: string | Buffer
}

/**
 * The minimum TLS version. One operator runs all members, so older versions need not be supported.
 */
const MIN_VERSION = 'TLSv1.3'

/** Builds the TLS options that client and server share. */
export function tlsOptions(
  settings: TlsSettings,
): TlsSettings & { readonly minVersion: typeof MIN_VERSION } {
  return { ...settings, minVersion: MIN_VERSION }
}

/**
 * Connects to member `id`. The socket emits `secureConnect` once the peer's identity is verified.
 */
export function connectSecurely(
  settings: TlsSettings,
  id: ServerId,
  endpoint: { readonly host: string; readonly port: number },
): Socket {
  const checkServerIdentity = (_host: string, certificate: PeerCertificate): Error | undefined =>
    commonName(certificate) === id ? undefined : identityMismatch(id, certificate)
  return connect({ ...tlsOptions(settings), ...endpoint, checkServerIdentity })
}

/** @throws INVALID_ARGUMENT if `socket` uses TLS and the peer's certificate is not for `id` */
export function assertIdentity(socket: Socket, id: ServerId): void {
  if (!(socket instanceof TLSSocket)) return
  const certificate = socket.getPeerCertificate()
  if (commonName(certificate) !== id) throw identityMismatch(id, certificate)
}

function commonName(certificate: PeerCertificate): unknown {
  return certificate.subject.CN
}

function identityMismatch(id: ServerId, certificate: PeerCertificate): RaftError {
  const message = `server ${id} presented the certificate of ${String(commonName(certificate))}`
  return new RaftError('INVALID_ARGUMENT', message)
}
