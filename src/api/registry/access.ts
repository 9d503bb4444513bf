/**
 * Who may use the registry endpoint. A password may do everything. Without one, who may save images
 * over the API's socket may pull them here: the kernel says who that is.
 *
 * Engines send an account only after a 401 with a challenge, which containerd cannot take any more
 * when it sends a manifest; and without an account they go on only with a token. So every request
 * needs one, and `GET /token` gives one that says nothing new: the password, or that the kernel is
 * to be asked.
 */
import type { IncomingMessage } from 'node:http'
import { SwarmError } from '../../base/errors.ts'
import { CHANGE_GROUP } from '../access/callers.ts'
import type { LocalCallers } from '../access/callers.ts'
import type { RegistryPasswords } from './passwords.ts'

/** The token of those who have no password. */
const LOCAL_TOKEN = 'local'

/** Somebody who was let in. */
interface Visitor {
  readonly user: string
  /** What to send from now on. */
  readonly token: string
}

/** What decides. */
interface AccessParts {
  readonly passwords: RegistryPasswords
  readonly callers: LocalCallers | undefined
  /** Where the endpoint listens, for advice. */
  readonly address: string
}

/** Lets requests in. */
export class RegistryAccess {
  readonly #parts: AccessParts

  constructor(parts: AccessParts) {
    this.#parts = parts
  }

  /** @throws UNAUTHENTICATED; PERMISSION_DENIED when another token would not help */
  async admit(message: IncomingMessage, wants: 'pull' | 'push'): Promise<Visitor> {
    const { authorization = '' } = message.headers
    const password = passwordOf(authorization)
    if (password !== undefined) {
      const user = this.#parts.passwords.userOf(password)
      if (user !== undefined) return { user, token: password }
      throw this.#refusal('the password does not count, or not any more')
    }
    if (wants === 'push') {
      const code = authorization === '' ? 'UNAUTHENTICATED' : 'PERMISSION_DENIED'
      throw this.#refusal('pushing takes a password', code)
    }
    const caller = isFromPage(message)
      ? undefined
      : await this.#parts.callers?.identify(message.socket)
    if (caller?.access === 'change') return { user: caller.user, token: LOCAL_TOKEN }
    const who = caller === undefined ? 'pulling' : `user ${caller.user}: pulling`
    throw this.#refusal(`${who} takes root, the group ${CHANGE_GROUP}, or a password`)
  }

  /** Whether this daemon sent it. */
  async isSelf({ socket }: IncomingMessage): Promise<boolean> {
    return (await this.#parts.callers?.identify(socket))?.isSelf === true
  }

  #refusal(
    what: string,
    code: 'UNAUTHENTICATED' | 'PERMISSION_DENIED' = 'UNAUTHENTICATED',
  ): SwarmError {
    const login = `docker login ${this.#parts.address} --username skein --password-stdin`
    const advice = `skein registry password | ${login}`
    return new SwarmError(code, `${what}; log in: ${advice}`)
  }
}

/** The password in `Basic` (any user's name will do) or `Bearer`; undefined: there is none. */
function passwordOf(authorization: string): string | undefined {
  const [, scheme = '', text = ''] = /^(basic|bearer) +(\S+)$/i.exec(authorization) ?? []
  if (scheme === '' || text === LOCAL_TOKEN) return undefined
  if (scheme.toLowerCase() === 'bearer') return text
  const account = Buffer.from(text, 'base64').toString()
  return account.slice(account.indexOf(':') + 1)
}

/**
 * Whether a page in a browser may have sent it, on behalf of a user who may pull: by this machine's
 * address, or by a name of its own that leads here.
 */
function isFromPage({ headers }: IncomingMessage): boolean {
  const isAddress = /^(?:localhost|127(?:\.\d{1,3}){3}|\[::1\])(?::\d+)?$/.test(headers.host ?? '')
  return !isAddress || headers['sec-fetch-site'] !== undefined
}
