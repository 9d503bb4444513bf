/**
 * A small router: literal segments, `{name}` for one segment, `{name*}` for the rest up to the next
 * literal (image names contain slashes). The first route that matches wins, so a table reads from
 * special to general.
 */
import type { Access } from '../access/callers.ts'
import type { Reply } from './reply.ts'
import type { ApiRequest } from './request.ts'

/** Answers one request. @throws SwarmError, which becomes Docker's error body */
type Handler = (request: ApiRequest) => Reply | Promise<Reply>

/** One line of an endpoint table. */
export interface Route<H = Handler> {
  readonly method: string
  /** `/services/{id}/update` */
  readonly pattern: string
  readonly handler: H
  readonly access: Access
  /**
   * Refuses query parameters that read-only users may not pass. It runs before the request is
   * relayed, because the other node may run an older release.
   */
  readonly assertReaderQuery?: (query: URLSearchParams) => void
}

/** A route that matched, and the values of its parameters. */
export interface Match<H = Handler> extends Route<H> {
  readonly parameters: Readonly<Record<string, string>>
}

/** Builds a line of the table. There is no default for `access`: every route must state it. */
export function route<H = Handler>(
  method: string,
  pattern: string,
  access: Access,
  handler: H,
): Route<H> {
  return { method, pattern, access, handler }
}

/** Finds handlers; built once from the whole table. */
export class Router<H = Handler> {
  readonly #routes: readonly (readonly [Route<H>, RegExp])[]

  constructor(routes: readonly Route<H>[]) {
    this.#routes = routes.map((entry) => [entry, compile(entry.pattern)])
  }

  /** The handler for this request. HEAD is answered by GET's. */
  match(method: string, path: string): Match<H> | undefined {
    const wanted = method === 'HEAD' ? 'GET' : method
    for (const [candidate, expression] of this.#routes) {
      if (candidate.method !== wanted) continue
      const found = expression.exec(path)
      if (found !== null) return { ...candidate, parameters: decodeAll(found.groups ?? {}) }
    }
    return undefined
  }
}

function compile(pattern: string): RegExp {
  const source = pattern
    .replaceAll(/[.+?^$()|[\]\\]/g, String.raw`\$&`)
    .replaceAll(/\{(\w+)\*\}/g, '(?<$1>.+)')
    .replaceAll(/\{(\w+)\}/g, '(?<$1>[^/]+)')
  return new RegExp(`^${source}/?$`)
}

function decodeAll(groups: Readonly<Record<string, string>>): Record<string, string> {
  return Object.fromEntries(Object.entries(groups).map(([name, text]) => [name, decode(text)]))
}

function decode(text: string): string {
  try {
    return decodeURIComponent(text)
  } catch {
    // Not a valid escape: the client meant the characters themselves, as Go's router takes it.
    return text
  }
}
