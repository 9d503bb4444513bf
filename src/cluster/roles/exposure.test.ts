/** Tests the record of exposures and the report of `node revoke` together, on a real store. */
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { requiredFormat } from '../../store/features.ts'
import { LATEST_FORMAT, releaseOf } from '../../store/format.ts'
import { Store } from '../../store/store.ts'
import type { Secret } from '../../store/tables/secrets.ts'
import * as fixtures from '../../store/testing/fixtures.ts'
import { EXPOSURES_MAX } from '../../store/transactions/record-exposure.ts'
import type { Action } from '../../store/transactions/transaction.ts'
import { assessExposure } from './exposure.ts'

const FORMAT = requiredFormat('exposures')
const BOX = new Uint8Array(1)

/** The workers `a` and `b`, the service `web` with a variable, and the secrets `db` and `other`. */
function startSwarm(t: ExecutionContext, initialFormat: number = LATEST_FORMAT) {
  const store = new Store()
  let format = initialFormat
  const write = (...actions: readonly Action[]): void => {
    const index = store.index + 1
    const transaction = fixtures.transactionOf(`r${index}`, actions)
    const result = store.applyTransaction(transaction, index, format)
    if (!result.ok) t.fail(result.message)
  }
  const swarm = {
    store,
    write,
    report: (id = 'a') => assessExposure(store, { id, isVoter: false }),
    addSecret(id: string, Name = id, more: Pick<Secret, 'rotation'> = {}): void {
      const object = { id, spec: { Name }, keyId: 'k', box: BOX, ...more }
      write({ type: 'create', table: 'secrets', object })
    },
    addService(name: string): void {
      const TaskTemplate = { ContainerSpec: { Image: 'app:1', Env: ['PASSWORD=x'] } }
      const object = fixtures.serviceDraft(name, fixtures.serviceSpec(name, 1, { TaskTemplate }))
      write({ type: 'create', table: 'services', object })
    },
    /** Gives node `a` a task of `web` with the secret. */
    startTask(SecretID = 'db', SecretName = SecretID): void {
      const Secrets = [{ SecretID, SecretName, File: { Name: 'secret' } }]
      const spec = { ContainerSpec: { Image: 'app:1', Secrets } }
      const keys = { secretKeys: { [SecretID]: 'key' }, environmentKey: 'key' }
      const object = fixtures.taskDraft('t', { serviceId: 'web', nodeId: 'a', spec, ...keys })
      write({ type: 'create', table: 'tasks', object })
    },
    runTask(id?: string, name?: string): void {
      swarm.startTask(id, name)
      write({ type: 'remove', table: 'tasks', id: 't' })
    },
    rotateDb(): void {
      const { meta, ...secret } = store.get('secrets', 'db') ?? t.fail()
      const object = { ...secret, spec: { Name: 'db.v1' }, rotation: { name: 'db', version: 1 } }
      write({ type: 'update', table: 'secrets', object, version: meta.version })
      swarm.addSecret('db2', 'db', { rotation: { name: 'db', version: 2 } })
    },
    upgrade(): void {
      format = LATEST_FORMAT
      const cluster = store.cluster()?.id ?? ''
      write({ type: 'raiseFormat', cluster, format, release: releaseOf(format) })
    },
  }
  write({ type: 'create', table: 'cluster', object: fixtures.clusterDraft({ format }) })
  const spec = { Role: 'worker', Availability: 'active' } as const
  for (const id of ['a', 'b'])
    write({ type: 'create', table: 'nodes', object: fixtures.nodeDraft(id, { spec }) })
  swarm.addService('web')
  for (const name of ['db', 'other']) swarm.addSecret(name)
  return swarm
}

test('the secrets and variables of a task are listed after the task has been deleted', (t) => {
  const swarm = startSwarm(t)
  swarm.runTask()
  const services = [{ name: 'web', variables: ['PASSWORD'] }]
  t.like(swarm.report(), { secrets: ['db'], services, wasManager: false, warnings: undefined })
  t.deepEqual([swarm.report('b').secrets, swarm.report('b').services], [[], []])
  const record = swarm.store.get('exposures', 'a')
  swarm.runTask()
  t.is(swarm.store.get('exposures', 'a'), record, 'a repeated exposure writes nothing')
  swarm.write({ type: 'remove', table: 'nodes', id: 'a' })
  t.deepEqual(swarm.store.list('exposures'), [])
})

test('a rotated secret is listed only while its old version is in use', (t) => {
  const swarm = startSwarm(t)
  swarm.startTask()
  swarm.rotateDb()
  t.deepEqual(swarm.report().secrets, ['db.v1'])
  swarm.write({ type: 'remove', table: 'tasks', id: 't' })
  t.deepEqual(swarm.report().secrets, [])
  swarm.write({ type: 'remove', table: 'secrets', id: 'db' })
  t.is(swarm.report().warnings, undefined)
  swarm.runTask('db2', 'db')
  t.deepEqual(swarm.report().secrets, ['db'])
  t.deepEqual(swarm.store.get('exposures', 'a')?.secrets, [{ id: 'db2', name: 'db' }])
})

test('a secret that was removed and created again gets a warning', (t) => {
  const swarm = startSwarm(t)
  swarm.runTask()
  swarm.write({ type: 'remove', table: 'secrets', id: 'db' })
  swarm.addSecret('again', 'db')
  t.regex(String(swarm.report().warnings), /removed and created again.*: db$/)
})

test('the secret of a former backup is listed, as is one that a manager has sent', (t) => {
  const swarm = startSwarm(t)
  const place = { id: 'x', serviceId: 'web', nodeId: 'a', slot: 1, volumes: [], schedule: '@daily' }
  const access = { secretId: 'db', secretKey: 'key', assignedIndex: 1 }
  const object = { ...place, ...access, status: { dueMs: 1, overdueMs: 1 } }
  swarm.write({ type: 'create', table: 'backups', object })
  swarm.write({ type: 'remove', table: 'backups', id: 'x' })
  swarm.write({ type: 'exposeSecret', nodeId: 'b', secretId: 'other' })
  t.deepEqual([swarm.report('a').secrets, swarm.report('b').secrets], [['db'], ['other']])
})

test('a former manager could read everything that existed until it lost the data key', (t) => {
  const swarm = startSwarm(t)
  swarm.write({ type: 'create', table: 'managerKeys', object: { id: 'a', box: BOX } })
  swarm.write({ type: 'remove', table: 'managerKeys', id: 'a' })
  swarm.addSecret('later')
  swarm.addService('new')
  swarm.rotateDb()
  const { wasManager, secrets, services } = swarm.report()
  t.deepEqual([wasManager, secrets, services.map(({ name }) => name)], [true, ['other'], ['web']])
})

test('a full record drops removed secrets first, and reports that it is incomplete', (t) => {
  const swarm = startSwarm(t)
  swarm.runTask()
  for (let count = 0; count < EXPOSURES_MAX; count += 1) swarm.runTask(`removed${count}`)
  t.is(swarm.store.get('exposures', 'a')?.secrets.length, EXPOSURES_MAX)
  t.deepEqual(swarm.report().secrets, ['db'])
  t.regex(String(swarm.report().warnings), /before .* is incomplete/)
})

test('an older format records nothing, and the report says so, also after the upgrade', (t) => {
  const swarm = startSwarm(t, FORMAT - 1)
  swarm.runTask('other')
  swarm.startTask()
  t.deepEqual([swarm.store.list('exposures'), swarm.report().secrets], [[], ['db']])
  t.regex(String(swarm.report().warnings), /until every node runs Skein 0\.5\.0/)
  swarm.upgrade()
  swarm.write({ type: 'remove', table: 'tasks', id: 't' })
  t.deepEqual(swarm.report().secrets, ['db'])
  t.regex(String(swarm.report().warnings), /before .* is incomplete/)
})
