/**
 * A small router. Patterns consist of literal segments, `{name}` for one segment, and `{name*}` for
 * everything up to the next literal (image names contain slashes). The first match wins, so tables
 * list specific routes before general ones.
 */
import { assert } from '../base/assert.ts'
import type { Access } from './callers.ts'
import type { JsonReply, Reply, EmptyReply } from './reply.ts'
import type { ApiRequest } from './request.ts'
import type { RouteName, SkeinRoutes } from './skein-routes.ts'

/** Handles one request. @throws SwarmError, which becomes Docker's error body */
type Handler<R = Reply, Request = ApiRequest> = (request: Request) => R | Promise<R>

/** The reply that a route's declaration requires. */
export type ReplyTo<Name extends RouteName> = SkeinRoutes[Name] extends { response: infer Body }
  ? JsonReply<Body> | (undefined extends Body ? EmptyReply : never)
  : SkeinRoutes[Name] extends { lines: unknown } | { produces: string }
    ? Reply
    : EmptyReply

/** One entry of a route table. */
export interface Route<H = Handler> {
  readonly method: string
  /** For example `/services/{id}/update`. */
  readonly pattern: string
  readonly handler: H
  readonly access: Access
  /**
   * Rejects query parameters that read-only users may not pass. It runs before the request is
   * relayed, because the other node may run an older release.
   */
  readonly assertReaderQuery?: (query: URLSearchParams) => void
}

/** A route that matched, and the values of its parameters. */
export interface Match<H = Handler> extends Route<H> {
  readonly parameters: Readonly<Record<string, string>>
}

/** Builds a route. There is no default for `access`: every route must state it. */
export function route<H = Handler>(
  method: string,
  pattern: string,
  access: Access,
  handler: H,
): Route<H> {
  assert(!pattern.startsWith('/skein/'), `${pattern} must be declared and built with skeinRoute`)
  return { method, pattern, access, handler }
}

/** Builds a route that is declared in {@link SkeinRoutes}. */
export function skeinRoute<Name extends RouteName, Request = ApiRequest>(
  name: Name,
  access: SkeinRoutes[Name]['access'],
  handler: Handler<ReplyTo<Name>, Request>,
): Route<Handler<Reply, Request>> {
  const [method = '', pattern = ''] = name.split(' ')
  return { method, pattern, access, handler }
}

/** Matches requests against a route table, which it compiles once. */
export class Router<H = Handler> {
  readonly #routes: readonly (readonly [Route<H>, RegExp])[]

  constructor(routes: readonly Route<H>[]) {
    this.#routes = routes.map((entry) => [entry, compile(entry.pattern)])
  }

  /** Finds the route for a request. HEAD requests use the GET route. */
  match(method: string, path: string): Match<H> | undefined {
    const routeMethod = method === 'HEAD' ? 'GET' : method
    for (const [candidate, expression] of this.#routes) {
      if (candidate.method !== routeMethod) continue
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
    // Like Go's router, treat an invalid escape as literal characters.
    return text
  }
}
