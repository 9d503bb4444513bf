/** Tests deployments with the real API, leader loops and control plane, and simulated nodes. */
import { randomBytes } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import test, { type ExecutionContext } from 'ava'
import { send } from '../../api/testing/client.ts'
import { until } from '../../base/testing/until.ts'
import { run } from '../../cli/run.ts'
import { manager } from '../../cli/testing/skein.ts'
import { DecryptedStore } from '../../cluster/keys/decrypted-store.ts'
import { contentOf } from '../../control/commands/secret-commands.ts'
import { FakeSwarm } from '../../control/testing/fake-swarm.ts'
import { fileReferences } from '../../store/specs/file-references.ts'
import { CONTENT } from '../../store/tables/secrets.ts'
import { historyOf } from './history.ts'
import { deploymentProblems } from './problems.ts'

/** Stores sealed content in clear text, because the simulated swarm has no keys. */
function withoutEncryption(swarm: FakeSwarm) {
  const store = new DecryptedStore(swarm.store, {
    decryptSecret: (object) => ({ ...object, [CONTENT]: object.box }),
    decryptService: (service) => service,
    decryptTask: (task) => task,
  } as never)
  const seal = (action) =>
    action.object?.[CONTENT] === undefined
      ? action
      : { ...action, object: { ...action.object, keyId: 'k', box: action.object[CONTENT] } }
  const propose = (actions, options) => swarm.propose(actions.map(seal), options)
  return { store, proposer: { propose } }
}

async function setUp(t: ExecutionContext) {
  const swarm = new FakeSwarm()
  await swarm.start(2)
  swarm.write([
    { type: 'create', table: 'managerKeys', object: { id: 'n0', box: new Uint8Array() } },
  ])
  const { store, proposer } = withoutEncryption(swarm)
  const leaderFailures = { fetch: () => Promise.resolve([]) }
  const fixture = await manager({
    context: () => ({ nodeId: 'n0', store, proposer, leaderFailures }),
    callers: { identify: () => ({ user: 'ann', access: 'change' }) },
  })
  t.teardown(() => Promise.all([fixture.close(), swarm.depose()]))
  const waitFor = (condition: () => unknown) =>
    until(async () => {
      const isMet = Boolean(condition())
      await swarm.settle(200, 20)
      return isMet
    })
  const start = (line: string) => {
    const client = { ctrlC: new AbortController(), output: '', code: -1 }
    const write = (text: string) => void (client.output += text)
    const exit = run(line.split(' '), {
      console: { isTerminal: false, columns: 80, write, writeError: write },
      environment: { SKEIN_HOST: `unix://${fixture.socketPath}` },
      now: Date.now,
      interruption: () => client.ctrlC.signal,
    }).then((code) => (client.code = code))
    const end = async (expected = 0) => {
      await Promise.all([exit, waitFor(() => client.code !== -1)])
      t.is(client.code, expected, `${line}: ${client.output}`)
      return client.output
    }
    return Object.assign(client, { end })
  }
  let files = 0
  const deploy = (project: object, command = 'deploy') => {
    const file = join(fixture.components.dataDirectory, `${files++}.yml`)
    writeFileSync(file, JSON.stringify(project))
    return start(`${command} --resolve-image=never -c ${file} s`)
  }
  const service = (name: string) => store.find('services', 'name', `s_${name}`)[0]
  const container = (name: string) => service(name)?.spec.TaskTemplate.ContainerSpec
  return {
    ...{ swarm, store, fixture, waitFor, start, deploy, service },
    skein: (line: string, expected = 0) => start(line).end(expected),
    image: (name: string) => container(name)?.Image,
    states: () => historyOf(store, 's').map(({ state }) => state),
    problems: () => deploymentProblems(store).filter(({ Intended }) => !Intended),
    finish: (version: number) => swarm.behaviours.set(`migrate:${version}`, 'complete'),
    runs: () => store.list('tasks').filter(({ serviceName }) => serviceName === 's_migrate').length,
    isMigrating: () =>
      swarm.tasks(service('migrate')?.id ?? '').some(({ status }) => status.state === 'running'),
    files: () =>
      fileReferences(container('app') as never).map(({ kind, id }) =>
        Buffer.from(contentOf(store.get(`${kind}s`, id) as never) as never).toString(),
      ),
  }
}

const QUICK = { update_config: { monitor: '1ms' }, rollback_config: { monitor: '1ms' } }
const AFTER_MIGRATION = { migrate: { condition: 'service_completed_successfully' } }

/** The migration runs until the test finishes it. */
function shop(version: number, services = {}, labels = {}) {
  const app = { image: `app:${version}`, depends_on: AFTER_MIGRATION, deploy: { ...QUICK, labels } }
  return {
    services: {
      migrate: {
        image: `migrate:${version}`,
        deploy: { mode: 'replicated-job', restart_policy: { condition: 'none' } },
      },
      app: { ...app, secrets: ['key'], configs: ['settings'] },
      ...services,
    },
    secrets: { key: { content: `key ${version}` } },
    configs: { settings: { content: `settings ${version}` } },
  }
}

async function withVersionOne(t: ExecutionContext, services = {}) {
  const world = await setUp(t)
  world.finish(1)
  t.regex(await world.deploy(shop(1, services)).end(), /Stack s converged/)
  return world
}

test('the leader and its successor finish a detached deployment', async (t) => {
  const { deploy, fixture, image, finish, skein, problems, runs, files } = await withVersionOne(t)
  t.regex(await deploy(shop(2), 'deploy -d').end(), /skein stack attach s/)
  t.is(image('app'), 'app:1')
  t.regex(problems()[0]?.Reason ?? '', /deployment 2 by ann is waiting for s_migrate; .*: s_app/)
  fixture.leadership.become('follower')
  fixture.leadership.become('leader')
  finish(2)
  t.regex(await skein('stack attach s'), /Updating service s_migrate[^]*Updating service s_app/)
  t.deepEqual(
    [image('app'), runs(), files(), problems()],
    ['app:2', 2, ['key 2', 'settings 2'], []],
  )
  t.regex(await skein('stack history s'), /^2 .* ann +deploy +succeeded.*\n1 .* succeeded/m)
})

test('a step that a lost leader has not recorded is not repeated', async (t) => {
  const { deploy, fixture, swarm, service, runs } = await withVersionOne(t)
  const propose = swarm.propose.bind(swarm)
  swarm.behaviours.set('migrate:2', 'fail')
  swarm.propose = async (actions, options) => {
    const result = await propose(actions, options)
    if (service('migrate')?.jobStatus?.iteration !== 1) return result
    swarm.propose = propose
    fixture.leadership.become('follower')
    return result
  }
  const client = deploy(shop(2))
  await until(async () => {
    await swarm.settle(200, 20)
    return swarm.store.list('tasks').some(({ status }) => status.state === 'failed')
  })
  fixture.leadership.become('leader')
  t.regex(await client.end(1), /job s_migrate failed[^]*Not deployed: s_app/)
  t.is(runs(), 2)
})

test('a second deployment names the first, and waits for it', async (t) => {
  const { deploy, waitFor, image, finish, states, isMigrating } = await withVersionOne(t)
  const second = deploy(shop(2))
  await waitFor(isMigrating)
  const third = deploy(shop(3))
  await waitFor(() => third.output.includes('Waiting for deployment 2 of s, submitted by ann'))
  t.is(image('migrate'), 'migrate:2')
  for (const version of [2, 3]) finish(version)
  await Promise.all([second.end(), third.end()])
  t.deepEqual([image('app'), ...states()], ['app:3', 'succeeded', 'succeeded', 'succeeded'])
})

test('Ctrl-C cancels, and the next deployment spares the running migration', async (t) => {
  const { deploy, waitFor, image, finish, problems, isMigrating } = await withVersionOne(t)
  const second = deploy(shop(2))
  await waitFor(isMigrating)
  second.ctrlC.abort()
  t.regex(await second.end(1), /Interrupted; s_migrate continues/)
  t.regex(problems()[0]?.Reason ?? '', /stopped halfway; not deployed: s_app/)
  t.regex(await deploy(shop(3), 'deploy --timeout 200ms').end(1), /skein service rm s_migrate/)
  const fourth = deploy(shop(3))
  await waitFor(() => fourth.output.includes('Waiting for s_migrate to finish'))
  t.is(image('migrate'), 'migrate:2')
  for (const version of [2, 3]) finish(version)
  await fourth.end()
  t.deepEqual([image('app'), problems()], ['app:3', []])
})

test('any client can cancel a waiting or a running deployment, as does stack rm', async (t) => {
  const { deploy, waitFor, skein, states, store, problems, isMigrating } = await withVersionOne(t)
  const second = deploy(shop(2))
  await waitFor(isMigrating)
  for (const version of [3, 2]) await deploy(shop(version), 'deploy -d').end()
  t.regex(await skein('stack cancel s 3'), /had not started/)
  await skein('stack cancel s')
  t.regex(await second.end(1), /Deployment 2 of s was cancelled by ann/)
  await skein('stack rm -d s')
  t.deepEqual(states(), ['succeeded', 'cancelled', 'cancelled', 'cancelled'])
  await waitFor(() => store.list('deploymentData').length === 0)
  t.deepEqual([store.list('services'), problems()], [[], []])
  t.regex(await skein('stack cancel s', 1), /has no unfinished deployment/)
})

test('a gate does not open for another version of its job', async (t) => {
  const { deploy, waitFor, skein, image, finish, isMigrating } = await withVersionOne(t)
  const client = deploy(shop(2))
  await waitFor(isMigrating)
  finish(3)
  await skein('service update -d --no-resolve-image --image migrate:3 s_migrate')
  t.regex(await client.end(1), /s_migrate was changed to another version/)
  t.is(image('app'), 'app:1')
})

test('a deployment continues after a promotion, unless a newer one supersedes it', async (t) => {
  const { deploy, skein, image, states } = await setUp(t)
  const labels = { 'skein.update.first': 'node.id==n0' }
  const project = (version: number) => ({
    services: {
      db: { image: `db:${version}`, deploy: { ...QUICK, mode: 'global', labels } },
      app: {
        image: `app:${version}`,
        depends_on: { db: { condition: 'service_healthy' } },
        deploy: QUICK,
      },
    },
  })
  await deploy(project(1)).end()
  for (const version of [2, 3])
    t.regex(await deploy(project(version)).end(11), /skein service promote s_db/)
  t.is(image('app'), 'app:1')
  await skein('service promote s_db')
  await skein('stack attach s')
  t.deepEqual([image('app'), ...states()], ['app:3', 'succeeded', 'superseded', 'succeeded'])
})

test('a rollback restores services and files, and runs no completed job', async (t) => {
  const old = { image: 'old:1', deploy: QUICK }
  const { deploy, skein, image, finish, runs, files, service } = await withVersionOne(t, { old })
  finish(2)
  await deploy(shop(2, { added: old }), 'deploy --prune').end()
  // A deployment that changes nothing is not the one to undo.
  await deploy(shop(2, { added: old })).end()
  await skein('service update -d --label-add skein.rebalance=on s_app')
  t.regex(await skein('stack rollback s'), /Rolling back deployment 2[^]*does not undo migrations/)
  t.deepEqual(['migrate', 'app', 'old', 'added'].map(image), [
    'migrate:1',
    'app:1',
    'old:1',
    undefined,
  ])
  t.deepEqual([runs(), files()], [2, ['key 1', 'settings 1']])
  t.is(service('app')?.spec.Labels?.['skein.rebalance'], 'on')
  t.regex(await skein('stack rollback s', 1), /has no earlier version/)
  await deploy(shop(2)).end()
  t.deepEqual([runs(), files()], [3, ['key 2', 'settings 2']])
})

test('a rollback after several failures returns to the last version that worked', async (t) => {
  const { deploy, swarm, skein, image, files, problems, states } = await withVersionOne(t)
  for (const version of [2, 3, 4]) {
    swarm.behaviours.set(`migrate:${version}`, 'fail')
    await deploy(shop(version)).end(1)
  }
  t.like(problems(), [{ Kind: 'deployment-incomplete', Subject: 's', State: 'failed' }])
  t.regex(await skein('stack rollback s'), /Rolling back deployments 2, 3 and 4/)
  t.deepEqual([image('migrate'), files(), problems()], ['migrate:1', ['key 1', 'settings 1'], []])
  t.is(states().at(-1), 'succeeded')
  t.notRegex(await deploy(shop(1)).end(), /Updating/)
})

test('the labels of an operator stay, and those of the file follow the file', async (t) => {
  const { deploy, skein, service } = await setUp(t)
  const project = (labels = {}) => ({
    services: { db: { image: 'db:1', volumes: ['data:/data'], deploy: { ...QUICK, labels } } },
    volumes: { data: {} },
  })
  const labels = () =>
    Object.entries(service('db')?.spec.Labels ?? {}).filter(([key]) => key.startsWith('skein.'))
  await deploy(project({ 'skein.download-first': 'off' }), 'deploy -d').end()
  await skein('service update -d --label-add skein.volumes.copy=@hourly s_db')
  t.notRegex(await deploy(project(), 'deploy -d').end(), /Warning/)
  t.deepEqual(Object.fromEntries(labels()), {
    'skein.volumes': 'move',
    'skein.volumes.copy': '@hourly',
  })
  await skein('service update -d --label-rm com.docker.compose.project s_db')
  t.regex(await deploy(project(), 'stack deploy -d').end(), /s_db loses .*: skein.volumes.copy/)
  t.deepEqual(labels(), [])
})

test('without a record, the labels that protect data stay, with a warning', async (t) => {
  const { deploy, skein, service } = await setUp(t)
  await skein(
    'service create -d --no-resolve-image --name s_db --label com.docker.stack.namespace=s ' +
      '--label skein.volumes.copy=@hourly --label skein.download-first=off ' +
      '--mount src=s_data,dst=/data db:1',
  )
  const project = {
    services: { db: { image: 'db:1', volumes: ['data:/data'] } },
    volumes: { data: {} },
  }
  t.regex(
    await deploy(project, 'deploy -d').end(),
    /s_db keeps .*--label-rm skein.volumes.copy s_db/,
  )
  t.like(service('db')?.spec.Labels, {
    'skein.volumes.copy': '@hourly',
    'skein.download-first': undefined,
  })
})

test('the history is bounded, and keeps what a rollback needs', async (t) => {
  const { deploy, skein, store, waitFor, finish, files } = await withVersionOne(t)
  finish(2)
  for (let count = 0; count < 13; count++) await deploy(shop(2), 'deploy -q').end()
  await waitFor(() => store.list('deploymentData').length === 1)
  t.is(store.list('deployments').length, 11)
  await skein('stack rollback s')
  t.deepEqual(files(), ['key 1', 'settings 1'])
})

test('a large request is split, and unchanged content is not stored again', async (t) => {
  const { deploy, swarm } = await setUp(t)
  const names = ['a', 'b', 'c', 'd']
  const configs = Object.fromEntries(
    names.map((name) => [name, { content: randomBytes(400_000).toString('hex') }]),
  )
  const project = { services: { app: { image: 'app:1', configs: names } }, configs }
  for (let count = 0; count < 2; count++) await deploy(project, 'deploy -d').end()
  t.deepEqual(
    historyOf(swarm.store, 's').map(({ partCount }) => partCount),
    [3, 1],
  )
})

test('a malformed request is refused', async (t) => {
  const { fixture, states } = await setUp(t)
  for (const body of [{}, { Waits: 'all', TimeoutMs: 0, stack: {} }]) {
    const path = '/skein/stacks/s/deployments'
    t.is((await send(fixture.socketPath, { method: 'POST', path, body })).status, 400)
  }
  t.deepEqual(states(), [])
})
