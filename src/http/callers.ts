/**
 * Access control for the API socket. The kernel identifies the connected user. Where that is not
 * possible, the socket's file permissions are the only check, and anyone who can connect has full
 * access.
 */
import type { Socket } from 'node:net'
import { SwarmError } from '../base/errors.ts'

/** Members of this group have full access. Members of `READER_GROUP` have read-only access. */
export const FULL_ACCESS_GROUP = 'skein'
export const READER_GROUP = 'skein-readers'

/** The mask that read-only users see in place of a secret. */
export const HIDDEN = '******'

/**
 * The access that a route requires. `read` is for routes that change nothing and return no secrets
 * other than those that `redactReply` masks. Every other route requires `change`.
 */
export type Access = 'read' | 'change'

/** A client that sets this header to `read` is treated as a read-only user for that request. */
export const ACCESS_HEADER = 'skein-access'

/** The user at the other end of a connection. */
export interface Caller {
  /** For example `ann`, or `ann as root` under sudo. */
  readonly user: string
  readonly access: Access | 'none'
  /**
   * Set if a deploy key limits what the caller may do (`api/deploy-keys/`). `access` is then
   * `none`, or `change` while the leader carries out the key's deployment.
   */
  readonly keyId?: string
}

/** Identifies callers on the API socket. */
export interface Callers {
  identify(connection: Socket): Caller
}

/** Identifies callers that connect over TCP from this machine. */
export interface LocalCallers {
  /** `isSelf` is true if the caller is this daemon. */
  identify(connection: Socket): Promise<Caller & { readonly isSelf: boolean }>
}

/** Reduces a caller's access to reading. An unidentified caller would have full access. */
export function readOnly(caller: Caller | undefined): Caller {
  return caller?.access === 'none' ? caller : { user: '', ...caller, access: 'read' }
}

/** @throws PERMISSION_DENIED, with the name of the required group */
export function assertAccess({ user, access }: Caller, required: Access): void {
  if (access === 'change' || access === required) return
  const [rule, group] =
    access === 'read'
      ? [
          `has read-only access: changes require root or the group ${FULL_ACCESS_GROUP}`,
          FULL_ACCESS_GROUP,
        ]
      : [
          `may not use this node: changes require the group ${FULL_ACCESS_GROUP}, reading requires ${READER_GROUP}`,
          required === 'read' ? READER_GROUP : FULL_ACCESS_GROUP,
        ]
  const remedy = `usermod --append --groups ${group} ${user}`
  throw new SwarmError(
    'PERMISSION_DENIED',
    `user ${user} ${rule} (as root, run: ${remedy}; then log in again)`,
  )
}
