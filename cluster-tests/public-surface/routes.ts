/** Lists the HTTP routes that the API socket serves. */
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { request, type IncomingMessage } from 'node:http'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { pathToFileURL } from 'node:url'

type Routes = readonly { readonly method: string; readonly pattern: string }[]

interface RouteTable {
  /** Synchronous in releases before 0.3.0. */
  allRoutes(components: unknown): Routes | Promise<Routes>
}

interface Feature {
  readonly routes?: readonly { load(): Promise<(components: unknown) => Routes> }[]
}

/** Reads the route table from a release's source, because a daemon cannot list its routes. */
export async function readRouteTable(root: string): Promise<string[]> {
  const table = (await import(pathToFileURL(join(root, 'src/api/routes.ts')).href)) as RouteTable
  // `allRoutes` only passes the components around and never uses a value that they return, so a
  // stub that accepts any property access or call is enough.
  const stub: unknown = new Proxy(() => {}, {
    get: (_, name) => (name === 'features' ? [] : stub),
    apply: () => stub,
  })
  const all = [...(await table.allRoutes(stub)), ...(await readFeatureRoutes(root, stub))]
  const routes = all.map(({ method, pattern }) => `${method} ${pattern}`)
  // Catch-all routes exist only to answer "not implemented".
  return routes.filter((route) => !route.includes('{rest*}'))
}

/** `allRoutes` would give each feature a copy of the stub, which has no properties. */
async function readFeatureRoutes(root: string, stub: unknown): Promise<Routes> {
  const list = pathToFileURL(join(root, 'src/daemon/features.ts'))
  // Earlier releases have all their routes in one table.
  if (!existsSync(list)) return []
  const features = (await import(list.href)) as Readonly<Record<string, Feature>>
  const groups = Object.values(features).flatMap(({ routes = [] }) => routes)
  return (await Promise.all(groups.map((group) => group.load()))).flatMap((create) => create(stub))
}

/** Returns the routes among `candidates` that the daemon implements. */
export async function listRoutes(socket: string, candidates: Iterable<string>): Promise<string[]> {
  const served: string[] = []
  for (const route of candidates) {
    if (await isServed(socket, route)) served.push(route)
  }
  return served
}

/**
 * Whether the daemon implements the route. The request has an invalid name and a malformed body, so
 * that the daemon neither creates nor pulls anything.
 */
async function isServed(socketPath: string, route: string): Promise<boolean> {
  const [method, pattern = ''] = route.split(' ')
  // Include a tag, because a push without one means "all tags", which is not implemented.
  const path = `${pattern.replaceAll(/\{.*?\}/g, '!missing')}?tag=1`
  const call = request({ socketPath, method, path, agent: false })
  call.end(method === 'POST' || method === 'PUT' ? '{' : undefined)
  const [response] = (await once(call, 'response')) as [IncomingMessage]
  if (response.statusCode === 404) return !(await text(response)).includes('page not found')
  // Some responses, such as the event stream, never end.
  response.destroy()
  return response.statusCode !== 501
}
