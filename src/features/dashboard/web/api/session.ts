/**
 * Signs in and out. The token is kept in local storage, so that new tabs can use it. Unlike a
 * cookie, it is not shared with the host's other ports, on which containers may be published.
 */
import { RequestError, UNAUTHORISED, send } from './api.ts'

const STORAGE_KEY = 'skein-token'

export interface Session {
  readonly Token: string
  readonly Role: 'read-only' | 'full'
  readonly User: string
  /** The context that leads to the swarm, in `skein ui`. */
  readonly Context?: string
  /** Set if the server has several swarms. */
  readonly Contexts?: readonly string[]
}

/** Exchanges a one-time key or a token for a session. @throws RequestError */
export async function signIn(key: string): Promise<Session> {
  const response = await send('POST', '/session', { body: { Key: key } })
  const session = (await response.json()) as Session
  storage()?.setItem(STORAGE_KEY, session.Token)
  return session
}

/**
 * Signs in with the key in the page's URL, or else resumes the stored session if there is one.
 * @throws RequestError
 */
export async function resumeSession(): Promise<Session | undefined> {
  const key = keyIn(location.hash)
  if (key === undefined) return await storedSession()
  // Keep the key out of the browser's history and of copied links.
  history.replaceState(null, '', location.pathname + location.search)
  try {
    return await signIn(key)
  } catch (error) {
    // The same link may have been opened in this browser before.
    const stored = await storedSession()
    if (stored === undefined) throw error
    return stored
  }
}

/** Extracts the key from a link or from its fragment. */
export function keyIn(link: string): string | undefined {
  return /#key=([^&\s]+)/.exec(link)?.[1]
}

/** Forgets the token, unless another tab has signed in with a new one. */
export function forgetSession({ Token }: Pick<Session, 'Token'>): void {
  if (storage()?.getItem(STORAGE_KEY) === Token) storage()?.removeItem(STORAGE_KEY)
}

async function storedSession(): Promise<Session | undefined> {
  const token = storage()?.getItem(STORAGE_KEY) ?? undefined
  if (token === undefined) return undefined
  try {
    const response = await send('GET', '/session', { token })
    return { ...((await response.json()) as Session), Token: token }
  } catch (error) {
    if (!(error instanceof RequestError) || error.status !== UNAUTHORISED) throw error
    forgetSession({ Token: token })
    return undefined
  }
}

/** If the browser blocks storage, a session lasts until the page is reloaded. */
function storage(): Storage | undefined {
  try {
    return localStorage
  } catch {
    return undefined
  }
}
