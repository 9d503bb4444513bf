/** Checks the access level that each route requires, using a real server. */
import { readFileSync } from 'node:fs'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import type { Caller } from '../http/callers.ts'
import type { Route } from '../http/router.ts'
import type { RouteComponents } from './components.ts'
import { RouteTable, allRoutes, apiRoutes } from './routes.ts'
import { send } from './testing/client.ts'
import { startFixture } from './testing/fixture.ts'
import { READER_ROUTES } from './testing/reader-routes.ts'

interface RouteFixture {
  readonly components: RouteComponents
  readonly routes: readonly Route[]
  /** Calls a route with placeholders for its parameters; returns the HTTP status. */
  readonly statusOf: (route: Pick<Route, 'method' | 'pattern'>) => Promise<number>
}

function examplePath(pattern: string): string {
  return pattern.replaceAll(/\{\w+\}/g, 'x').replaceAll(/\{\w+\*\}/g, 'x/y/z')
}

/** Starts a server that grants all callers the given access level. */
async function startRouteFixture(
  t: ExecutionContext,
  access: Caller['access'],
): Promise<RouteFixture> {
  const fixture = await startFixture({
    callers: { identify: () => ({ user: 'ann', access }) },
  })
  t.teardown(() => fixture.close())
  return {
    components: fixture.components,
    routes: await allRoutes(fixture.components),
    async statusOf({ method, pattern }) {
      return (await send(fixture.socketPath, { method, path: examplePath(pattern) })).status
    },
  }
}

test('read-only users can call the listed routes; other read-only routes return 501', async (t) => {
  const { routes, statusOf } = await startRouteFixture(t, 'read')
  const readOnlyRoutes = routes.filter(({ access }) => access === 'read')
  t.deepEqual([...new Set(readOnlyRoutes.map(({ method }) => method))], ['GET'])
  const patterns = new Set(readOnlyRoutes.map(({ pattern }) => pattern))
  t.deepEqual(
    READER_ROUTES.filter((pattern) => !patterns.has(pattern)),
    [],
  )
  for (const route of readOnlyRoutes.filter(({ pattern }) => !READER_ROUTES.includes(pattern))) {
    t.is(await statusOf(route), 501, `${route.pattern} is open to readers but not listed`)
  }
  t.is(await statusOf({ method: 'GET', pattern: '/version' }), 200)
})

test('read-only users are denied every route that requires full access', async (t) => {
  const { routes, statusOf } = await startRouteFixture(t, 'read')
  for (const route of routes.filter(({ access }) => access === 'change')) {
    t.is(await statusOf(route), 403, `${route.method} ${route.pattern}`)
    if (route.method !== 'GET') continue
    t.is(await statusOf({ ...route, method: 'HEAD' }), 403, `HEAD ${route.pattern}`)
  }
})

test('users without any access are denied every route, including unknown paths', async (t) => {
  const { routes, statusOf } = await startRouteFixture(t, 'none')
  for (const route of [...routes, { method: 'GET', pattern: '/nonsense' }]) {
    t.is(await statusOf(route), 403, `${route.method} ${route.pattern}`)
  }
})

test('every route belongs to one of the areas that load its group', async (t) => {
  const { components } = await startRouteFixture(t, 'read')
  for (const group of apiRoutes(components)) {
    const table = new RouteTable(components, [group])
    for (const { method, pattern } of (await group.load())(components)) {
      t.truthy(await table.match(method, examplePath(pattern)), `${method} ${pattern}`)
    }
  }
})

test('the OpenAPI document has exactly the routes under /skein/, with their access', async (t) => {
  const { routes } = await startRouteFixture(t, 'read')
  const served = routes
    .filter(({ pattern }) => pattern.startsWith('/skein/'))
    .map(({ method, pattern, access }) => `${method.toLowerCase()} ${pattern} ${access}`)
  const text = readFileSync(new URL('../../docs/reference/openapi.json', import.meta.url), 'utf8')
  const { paths } = JSON.parse(text) as {
    paths: Record<string, Record<string, { 'x-access': string }>>
  }
  const documented = Object.entries(paths).flatMap(([path, operations]) =>
    Object.entries(operations).map(([method, entry]) => `${method} ${path} ${entry['x-access']}`),
  )
  t.deepEqual(documented.toSorted(), served.toSorted(), 'declare the route and run "npm run docs"')
})
