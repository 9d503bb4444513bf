import test from 'ava'
import { empty, json } from './reply.ts'
import { route, skeinRoute } from './router.ts'
import { routeTarget, type RouteInput } from './skein-routes.ts'

const REACH = 'POST /skein/nodes/{id}/reach'

test('a route under /skein/ cannot bypass its declaration', (t) => {
  t.throws(() => route('GET', '/skein/new', 'read', () => empty()), { message: /skeinRoute/ })
})

test('a handler must match its declaration', (t) => {
  t.like(
    skeinRoute(REACH, 'change', () => json({ Answers: true })),
    { method: 'POST', pattern: '/skein/nodes/{id}/reach', access: 'change' },
  )
  // @ts-expect-error The route is not declared.
  skeinRoute('GET /skein/new', 'read', () => empty())
  // @ts-expect-error The access differs.
  skeinRoute(REACH, 'read', () => json({ Answers: true }))
  // @ts-expect-error A field is not declared.
  skeinRoute(REACH, 'change', async () => json({ Answers: true, Other: 1 }))
  // @ts-expect-error The response is missing.
  skeinRoute(REACH, 'change', () => empty())
  // @ts-expect-error The route declares no response.
  skeinRoute('POST /skein/services/{id}/rebalance', 'change', () => json({}))
})

test('a request must match its declaration, and its path parameters are escaped', (t) => {
  const target = (input: RouteInput<typeof REACH>): string[] => routeTarget(REACH, input)
  const [parameters, body] = [{ id: 'a/{b}' }, { Address: '' }]
  t.deepEqual(target({ parameters, body }), ['POST', '/skein/nodes/a%2F%7Bb%7D/reach'])
  // @ts-expect-error The path parameter is missing.
  target({ body })
  // @ts-expect-error The body has the wrong field.
  target({ parameters, body: { Addr: '' } })
  // @ts-expect-error The query parameter is not declared.
  target({ parameters, body, query: { force: '1' } })
})
