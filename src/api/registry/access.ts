/**
 * Access control for the registry endpoint. A password grants full access. Without one, a local
 * user who may save images over the API socket may also pull them here; the kernel identifies that
 * user.
 *
 * Docker clients send credentials only after a 401 challenge, and containerd cannot handle a
 * challenge during a manifest upload. After a challenge, a client without credentials continues
 * only if it gets a token. Every request therefore needs a token. The token that `GET /token`
 * returns grants no extra rights: it is either the password itself, or a marker that means
 * "identify the local user".
 */
import type { IncomingMessage } from 'node:http'
import { SwarmError } from '../../base/errors.ts'
import { FULL_ACCESS_GROUP, type LocalCallers } from '../../http/callers.ts'
import type { RegistryPasswords } from './passwords.ts'

/** The token for clients without a password. */
const LOCAL_TOKEN = 'local'

/** An authenticated client. */
interface Principal {
  readonly user: string
  /** The token that the client sends with later requests. */
  readonly token: string
}

interface AccessComponents {
  readonly passwords: RegistryPasswords
  readonly callers: LocalCallers | undefined
  /** The endpoint's address, for use in error messages. */
  readonly address: string
}

/** Authenticates and authorises registry requests. */
export class RegistryAccess {
  readonly #components: AccessComponents

  constructor(components: AccessComponents) {
    this.#components = components
  }

  /**
   * Identifies the client and checks that it may perform the action.
   * @throws UNAUTHENTICATED, or PERMISSION_DENIED if another token would not help
   */
  async authorize(message: IncomingMessage, action: 'pull' | 'push'): Promise<Principal> {
    const { authorization = '' } = message.headers
    const password = parsePassword(authorization)
    if (password !== undefined) {
      const user = this.#components.passwords.findUser(password)
      if (user !== undefined) return { user, token: password }
      throw this.#authError('invalid or rotated password')
    }
    if (action === 'push') {
      const code = authorization === '' ? 'UNAUTHENTICATED' : 'PERMISSION_DENIED'
      throw this.#authError('pushing requires a password', code)
    }
    const caller = isFromWebPage(message)
      ? undefined
      : await this.#components.callers?.identify(message.socket)
    if (caller?.access === 'change') return { user: caller.user, token: LOCAL_TOKEN }
    const subject = caller === undefined ? 'pulling' : `user ${caller.user}: pulling`
    throw this.#authError(
      `${subject} requires root, membership of the ${FULL_ACCESS_GROUP} group, or a password`,
    )
  }

  /** Reports whether this daemon sent the request. */
  async isSelf({ socket }: IncomingMessage): Promise<boolean> {
    return (await this.#components.callers?.identify(socket))?.isSelf === true
  }

  #authError(
    reason: string,
    code: 'UNAUTHENTICATED' | 'PERMISSION_DENIED' = 'UNAUTHENTICATED',
  ): SwarmError {
    const login = `docker login ${this.#components.address} --username skein --password-stdin`
    const advice = `skein registry password | ${login}`
    return new SwarmError(code, `${reason}; log in: ${advice}`)
  }
}

/** Extracts the password, if any, from `Basic` (with any user name) or `Bearer` authorisation. */
function parsePassword(authorization: string): string | undefined {
  const [, scheme = '', text = ''] = /^(basic|bearer) +(\S+)$/i.exec(authorization) ?? []
  if (scheme === '' || text === LOCAL_TOKEN) return undefined
  if (scheme.toLowerCase() === 'bearer') return text
  const credentials = Buffer.from(text, 'base64').toString()
  return credentials.slice(credentials.indexOf(':') + 1)
}

/**
 * Reports whether a web page may have sent the request through an authorised user's browser. The
 * page could use this machine's address, or a host name of its own that resolves to this machine.
 */
function isFromWebPage({ headers }: IncomingMessage): boolean {
  const isAddress = /^(?:localhost|127(?:\.\d{1,3}){3}|\[::1\])(?::\d+)?$/.test(headers.host ?? '')
  return !isAddress || headers['sec-fetch-site'] !== undefined
}
