/** Tests the API of a promoted node that has not yet received the data key. */
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { systemClock } from '../../base/clock.ts'
import { until } from '../../base/testing/until.ts'
import { manager } from '../../cli/testing/skein.ts'
import { DATA_KEY_TIMEOUT_MS } from './data-key.ts'
import { send } from '../testing/client.ts'

const WEB = { Name: 'web', TaskTemplate: { ContainerSpec: { Image: 'web:1', Env: ['A=1'] } } }

/**
 * Starts a manager that lacks the data key. Each request that waits for the key adds its timeout
 * callback to `timeouts`.
 */
async function startPromotedManager(t: ExecutionContext) {
  const timeouts: (() => void)[] = []
  const after: typeof systemClock.after = (delayMs, callback) => {
    if (delayMs !== DATA_KEY_TIMEOUT_MS) return systemClock.after(delayMs, callback)
    timeouts.push(callback)
    return { cancel: () => {} }
  }
  const fixture = await manager({ clock: { ...systemClock, after } })
  t.teardown(() => fixture.close())
  const call = (method: string, path: string, body?: unknown) =>
    send(fixture.socketPath, { method, path, body })
  await call('POST', '/services/create', WEB)
  const { proposer } = fixture.swarm
  const id = fixture.swarm.status().nodeId
  await proposer.propose([{ type: 'remove', table: 'managerKeys', id }])
  const object = { id, box: new Uint8Array() }
  const giveKey = () => proposer.propose([{ type: 'create', table: 'managerKeys', object }])
  timeouts.length = 0
  const untilWaiting = () => until(() => timeouts.length > 0)
  return { call, giveKey, timeouts, untilWaiting }
}

test('requests for specs, secrets and backups fail if the data key does not arrive', async (t) => {
  const { call, timeouts, untilWaiting } = await startPromotedManager(t)
  for (const [method, path, body] of [
    ['GET', '/services'],
    ['GET', '/services/web'],
    ['POST', '/services/web/update?version=1', WEB],
    ['GET', '/tasks'],
    ['POST', '/secrets/create', { Name: 'password', Data: 'eA==' }],
    ['GET', '/skein/backup'],
  ] as const) {
    const response = call(method, path, body)
    await untilWaiting()
    timeouts.pop()?.()
    const { status, text } = await response
    t.is(status, 503, path)
    t.regex(text, /has not received the swarm's data key/)
  }
  t.is((await call('GET', '/nodes')).status, 200)
})

test('a waiting request completes when the data key arrives', async (t) => {
  const { call, giveKey, untilWaiting } = await startPromotedManager(t)
  const response = call('GET', '/services/web')
  await untilWaiting()
  await giveKey()
  t.regex((await response).text, /"Env":\["A=1"\]/)
})
