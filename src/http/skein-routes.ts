/**
 * The declarations of the `/skein/` routes, against which handlers and clients are compiled. They
 * are only types, so they have no run-time cost. `npm run docs` builds the reference from them.
 */

/**
 * Each `api-types.ts` adds its routes to this interface with `declare module`. A key has the form
 * `METHOD /skein/path/{parameter}`, and its comment is the route's summary. A value has these
 * members, of which only the first is required:
 *
 * - `access`: `'read'` or `'change'`
 * - `query`: the query parameters
 * - `request`: the JSON body, or `consumes`: the content type of any other body
 * - `response`: the JSON body, `lines`: each line of a JSON stream, or `produces`: a content type
 */
export interface SkeinRoutes {}

export type RouteName = keyof SkeinRoutes

/** One member of a route's declaration, or `Otherwise` if the route does not have it. */
export type Declared<Name extends RouteName, Member extends string, Otherwise = undefined> =
  SkeinRoutes[Name] extends Record<Member, infer Type> ? Type : Otherwise

type ParameterName<Name> = Name extends `${string}{${infer First}}${infer Rest}`
  ? First | ParameterName<Rest>
  : never

/** The parts of a request that a route's declaration determines. */
export type RouteInput<Name extends RouteName> = {
  readonly query?: AllowUndefined<Declared<Name, 'query', never>>
} & (Name extends `${string}{${string}`
  ? { readonly parameters: Readonly<Record<ParameterName<Name>, string>> }
  : unknown) &
  (SkeinRoutes[Name] extends { request: infer Body } ? { readonly body: Body } : unknown)

type AllowUndefined<T> = { readonly [Key in keyof T]: T[Key] | undefined }

/** The input and further options as an argument, which is optional if all of its fields are. */
export type RouteArguments<Name extends RouteName, Options = unknown> =
  object extends RouteInput<Name>
    ? [options?: RouteInput<Name> & Options]
    : [options: RouteInput<Name> & Options]

/** Returns the method and the path of a request to a route. */
export function routeTarget(name: string, input: object = {}): [method: string, path: string] {
  const { parameters = {} }: { readonly parameters?: Readonly<Record<string, string>> } = input
  const [method = '', pattern = ''] = name.split(' ')
  const fill = (_: string, key: string): string => encodeURIComponent(parameters[key] ?? '')
  return [method, pattern.replaceAll(/\{(\w+)\}/g, fill)]
}

/** Returns `?a=1&b=2`, or an empty string if there are no parameters. */
export function queryText(query: Record<string, string | readonly string[] | undefined>): string {
  const parameters = new URLSearchParams()
  for (const [name, value] of Object.entries(query)) {
    for (const item of [value ?? []].flat()) parameters.append(name, item)
  }
  const text = parameters.toString()
  return text === '' ? '' : `?${text}`
}
