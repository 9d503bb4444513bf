/**
 * Who may do what over the API's socket. The kernel says who connected; where it cannot be asked,
 * the socket's file alone decides who may connect, and who may that may do everything.
 */
import type { Socket } from 'node:net'
import { SwarmError } from '../../base/errors.ts'

/** The group whose members may do everything, and the one whose members may look. */
export const CHANGE_GROUP = 'skein'
export const LOOK_GROUP = 'skein-readers'

/** What readers see in place of a secret. */
export const HIDDEN = '******'

/**
 * The access that a route requires. `look` is for routes that change nothing and return no secrets
 * other than those that `replyFor` masks. Every other route requires `change`.
 */
export type Access = 'look' | 'change'

/** Who is at the other end of a connection. */
export interface Caller {
  /** `ann`; `ann as root` after a sudo. */
  readonly user: string
  readonly access: Access | 'none'
}

/** Knows who calls. */
export interface Callers {
  identify(connection: Socket): Caller
}

/** Knows who connects by TCP from this machine. */
export interface LocalCallers {
  /** `isSelf`: it is this daemon. */
  identify(connection: Socket): Promise<Caller & { readonly isSelf: boolean }>
}

/** @throws PERMISSION_DENIED naming the group that it takes */
export function assertMay({ user, access }: Caller, required: Access): void {
  if (access === 'change' || access === required) return
  const [rule, group] =
    access === 'look'
      ? [
          `may look but not change anything: that takes root or the group ${CHANGE_GROUP}`,
          CHANGE_GROUP,
        ]
      : [
          `may not use this node: changing takes the group ${CHANGE_GROUP}, looking ${LOOK_GROUP}`,
          required === 'look' ? LOOK_GROUP : CHANGE_GROUP,
        ]
  const remedy = `usermod --append --groups ${group} ${user}`
  throw new SwarmError(
    'PERMISSION_DENIED',
    `user ${user} ${rule} (as root: ${remedy}; it counts from the next login)`,
  )
}
