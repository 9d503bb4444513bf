/** Rolls back changes to a stack on an in-memory manager. */
import test, { type ExecutionContext } from 'ava'
import { systemClock } from '../../../base/clock.ts'
import { manager, skein } from '../../../cli/testing/skein.ts'
import type { Action } from '../../../store/transactions/transaction.ts'
import { followedChannel } from './following.ts'
import { channelProblems } from './problems.ts'
import { rollBack, saveRollbackPoint } from './unrecorded.ts'
import { Session } from './session.ts'

const IN_STACK = '--label com.docker.stack.namespace=shop'
const LABELS = { 'com.docker.stack.namespace': 'shop' }
const HOUR_MS = 3_600_000

async function site(t: ExecutionContext) {
  const fixture = await manager({}, 4)
  t.teardown(() => fixture.close())
  const { store, proposer } = fixture.swarm
  const settings = { Source: '/media/shop', Timeout: 1 }
  const object = followedChannel(undefined, 'shop', settings)
  await proposer.propose([{ type: 'create', table: 'channels', object }] as Action[])
  const clock = { ...systemClock, after: (_: number, run: () => void) => systemClock.after(1, run) }
  const member = { context: { store }, proposer }
  const signal = AbortSignal.timeout(20_000)
  const session = new Session({ ...fixture.components, clock, member, signal } as never, 'shop')
  const run = async (line: string) => {
    const { exitCode, err } = await skein(fixture, ...line.split(' '))
    t.is(exitCode, 0, err)
  }
  return {
    store,
    session,
    run,
    create: (name: string, options = '--replicas 0') =>
      run(`service create -d ${IN_STACK} ${options} --name ${name} web:1`),
    createSecret: (Name: string, Labels: Record<string, string> = LABELS) =>
      session.api.createSecretOrConfig('secrets', { Name, Labels, Data: btoa('old') }),
    /** Begins an update that is predicted to make changes such as `create service shop_web`. */
    begin: async (...changes: string[]) => {
      const Objects = changes
        .map((change) => change.split(' '))
        .map(([Action, Kind, Name]) => ({ Action, Kind, Name }))
      await session.write(await saveRollbackPoint(session, Objects as never))
    },
    names: (table: 'services' | 'secrets' | 'networks') =>
      store
        .list(table)
        .map(({ spec }) => spec.Name)
        .toSorted(),
  }
}

/** No bundle is recorded in these tests. */
const undo = (session: Session) =>
  rollBack(session, session.store.get('rollbackPoints', session.id) as never, undefined as never)

test('a rollback undoes only what the update has added and removed', async (t) => {
  const { session, run, create, createSecret, begin, names } = await site(t)
  for (const name of ['shop_pruned', 'shop_removed']) await create(name)
  await begin('remove service shop_pruned', 'create service shop_new', 'create secret shop_new')
  // A new leader continues with a newer bundle.
  await begin('create network shop_new')
  await run('service rm shop_pruned shop_removed')
  for (const name of ['shop_new', 'shop_manual']) {
    await create(name)
    await createSecret(name)
    await run(`network create ${IN_STACK} ${name}`)
  }
  t.deepEqual(await undo(session), [])
  t.deepEqual(names('services'), ['shop_manual', 'shop_pruned'])
  t.deepEqual([names('secrets'), names('networks')], [['shop_manual'], ['shop_manual']])
})

test('a rollback restores a secret that the update has adopted', async (t) => {
  const { store, session, createSecret, begin } = await site(t)
  const { ID } = await createSecret('shop_token', {})
  await begin('update secret shop_token')
  const [current] = await session.api.secretsOrConfigs('secrets', {})
  const spec = { Name: 'shop_token', Labels: LABELS, Data: btoa('new') }
  await session.api.deploySecretOrConfig('secrets', current as never, spec, '1')
  await undo(session)
  t.deepEqual(
    store.list('secrets').map(({ id, spec: { Name, Labels } }) => [id, Name, Labels]),
    [[ID, 'shop_token', {}]],
  )
})

const WITH_CANARIES = '--replicas 0 --label skein.update.first=node.hostname==goose'

test('the rollback of a promoted service does not wait for another promotion', async (t) => {
  const { store, session, run, create, begin } = await site(t)
  await create('shop_till', WITH_CANARIES)
  await begin('update service shop_till')
  // The previous spec is no longer the saved one.
  for (const version of [2, 3]) {
    await run(`service update -d --env-add V=${version} shop_till`)
    await run('service promote -d --force shop_till')
  }
  await undo(session)
  const [till] = store.list('services')
  t.deepEqual([till?.canary, till?.spec.TaskTemplate.ContainerSpec.Env ?? []], [undefined, []])
})

test('a rollback neither promotes nor awaits an earlier update of the operator', async (t) => {
  const { store, session, run, create, begin } = await site(t)
  await create('shop_till', WITH_CANARIES)
  await run('service update -d --env-add V=2 shop_till')
  await begin()
  t.deepEqual(await undo(session), [])
  t.truthy(store.list('services')[0]?.canary)
})

test('an update that holds up the checks becomes a problem', async (t) => {
  const { store, session, run, create, begin } = await site(t)
  await create('shop_till', WITH_CANARIES)
  await begin()
  const attempt = { version: 2, digest: '', revision: 1, hasRelease: false }
  await session.setStatus(() => ({ update: { ...attempt, phase: 'deploying' } }))
  await run('service update -d --env-add V=2 shop_till')
  t.deepEqual(channelProblems(store, Date.now() + 23 * HOUR_MS), [])
  const [problem] = channelProblems(store, Date.now() + 25 * HOUR_MS)
  t.like(problem, { Kind: 'channel-behind', State: 'updating' })
  t.regex(problem?.Advice ?? '', /skein service promote shop_till/)
})
