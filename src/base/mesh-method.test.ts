import test from 'ava'
import * as z from 'zod'
import { absentOr, guarded, ignored, meshMethod, parseBody, unboundedList } from './mesh-method.ts'

const METHOD = meshMethod({
  name: 'lamp.dim',
  callers: 'proven-managers',
  request: () => z.object({ level: z.int(), reason: absentOr(z.string()) }),
  response: ignored,
})

test('the caller is checked before the body, and both before the handler', async (t) => {
  const isManager = (nodeId: string) => Promise.resolve(nodeId === 'manager')
  const call = guarded(METHOD, isManager, () => t.fail('the handler must not run'))
  await t.throwsAsync(call({}, 'worker'), { code: 'PERMISSION_DENIED' })
  await t.throwsAsync(call({ level: 1 }, 'worker'), { code: 'PERMISSION_DENIED' })
  await t.throwsAsync(call({}, 'manager'), { code: 'INVALID_ARGUMENT', message: /at level/ })
})

test('a handler starts synchronously, and accepts missing, null and unknown fields', async (t) => {
  const seen: unknown[] = []
  const call = guarded(
    METHOD,
    () => true,
    (request) => seen.push(request),
  )
  const calls = [call({ level: 1, colour: 'red' }, 'a'), call({ level: 2, reason: null }, 'a')]
  t.deepEqual(seen, [{ level: 1 }, { level: 2, reason: undefined }])
  await Promise.all(calls)
})

test('validation stops at the first invalid item of a list', (t) => {
  let checked = 0
  const schema = () => z.array(z.custom(() => ++checked < 0))
  t.throws(() => parseBody(schema, [1, 2, 3], 'list'), { code: 'INVALID_ARGUMENT' })
  t.is(checked, 1)
})

test('an unbounded list also stops at the first item that is out of range', (t) => {
  let checked = 0
  const schema = () => unboundedList(z.object({ level: z.int().refine(() => ++checked < 0) }))
  const body = [{ level: 1 }, { level: 2 }]
  t.throws(() => parseBody(schema, body, 'list'), { code: 'INVALID_ARGUMENT' })
  t.is(checked, 1)
})
