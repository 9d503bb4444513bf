/** Tests how the leader queues, continues and ends deployments. */
import { randomBytes } from 'node:crypto'
import test from 'ava'
import { send } from '../../api/testing/client.ts'
import { SwarmError } from '../../base/errors.ts'
import { until } from '../../base/testing/until.ts'
import { ApiClient } from '../../client/connection.ts'
import { historyOf } from './history.ts'
import { AFTER_MIGRATION, QUICK, setUp, shop, withVersionOne } from './testing/world.ts'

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

test('--prune waits for a running migration, and stack deploy --detach warns', async (t) => {
  const { deploy, waitFor, skein, image, isMigrating } = await withVersionOne(t)
  await deploy(shop(2), 'deploy -d').end()
  await waitFor(isMigrating)
  await skein('stack cancel s')
  const pruned = { services: { app: { image: 'app:3' } } }
  t.regex(await deploy(pruned, 'deploy --prune --timeout 200ms').end(1), /earlier run of s_migrate/)
  t.is(image('migrate'), 'migrate:2')
  await skein('service update -d --label-rm com.docker.compose.project s_app')
  t.regex(await deploy(pruned, 'stack deploy --prune -d').end(), /--detach may stop s_migrate/)
})

test('a migration that a drain stops is reported', async (t) => {
  const { deploy, waitFor, swarm, service, finish, isMigrating } = await withVersionOne(t)
  const client = deploy(shop(2))
  await waitFor(() => isMigrating() && client.output.includes('Waiting for service'))
  const task = swarm
    .tasks(service('migrate')?.id ?? '')
    .find(({ status }) => status.state === 'running')
  swarm.setAvailability(task?.nodeId ?? '', 'drain')
  await waitFor(() => client.output.includes('s_migrate starts again'))
  finish(2)
  await client.end()
})

test('a deployment that is refused when its turn comes is a problem', async (t) => {
  const { deploy, skein, finish, waitFor, states, problems } = await withVersionOne(t)
  await skein('network create -d overlay ext')
  await deploy(shop(2), 'deploy -d').end()
  const services = { x: { image: 'x:1', networks: ['ext'] } }
  await deploy({ ...shop(3, services), networks: { ext: { external: true } } }, 'deploy -d').end()
  await skein('network rm ext')
  finish(2)
  await waitFor(() => states().at(-1) === 'failed')
  t.regex(problems()[0]?.Reason ?? '', /deployment 3 by ann could not start: .*"ext" not found/)
})

test('a result that could not be stored at first does not change', async (t) => {
  const { deploy, swarm, states } = await withVersionOne(t)
  const propose = swarm.propose.bind(swarm)
  swarm.propose = async (actions, options) => {
    if (!actions.some(({ object }) => object?.state === 'failed'))
      return await propose(actions, options)
    swarm.propose = propose
    swarm.behaviours.set('migrate:2', 'complete')
    throw new SwarmError('UNAVAILABLE', 'no quorum')
  }
  t.regex(await deploy(shop(2), 'deploy --timeout 200ms').end(1), /Not deployed: s_app/)
  t.deepEqual(states(), ['succeeded', 'failed'])
})

// The app must start within the timeout, which the other tests could prevent by running alongside.
test.serial('a job that runs on does not lock its stack beyond the timeout', async (t) => {
  const { deploy, waitFor, states } = await setUp(t)
  const project = (image: string) => ({
    services: {
      batch: { image: 'batch:1', deploy: { mode: 'replicated-job' } },
      app: { image, deploy: QUICK },
    },
  })
  const first = deploy(project('app:1'), 'deploy --timeout 2s')
  await waitFor(() => first.output.includes('overall progress: 1'))
  await deploy(project('app:2'), 'deploy -d').end()
  t.regex(await first.end(1), /Deployment 1 of s was superseded by a newer one/)
  t.is(states()[0], 'superseded')
})

test('a tag that moves after the submission does not change the deployment', async (t) => {
  const { deploy, fixture, finish, waitFor, image } = await withVersionOne(t)
  const digest = `sha256:${'1'.repeat(64)}`
  fixture.images.add('app:2', digest)
  await deploy(shop(2), 'deploy -d --resolve-image=always').end()
  fixture.images.add('app:2', `sha256:${'2'.repeat(64)}`)
  finish(2)
  await waitFor(() => image('app') !== 'app:1')
  t.is(image('app'), `app:2@${digest}`)
})

test('a daemon that is stopping refuses to watch a deployment', async (t) => {
  const { deploy, fixture, store } = await setUp(t)
  await deploy(shop(1), 'deploy -d').end()
  const caller = { user: '', access: 'read' } as const
  const client = new ApiClient('this daemon', 'test', () => fixture.connect(caller))
  const path = `/skein/deployments/${historyOf(store, 's')[0]?.id}`
  await fixture.close()
  await t.throwsAsync(client.get(path, { after: '1000000' }), { message: /stopping/ })
})

test('a project may have any name that Compose accepts', async (t) => {
  const { deploy, skein, store, service } = await setUp(t)
  const long = 'long-'.repeat(14)
  const files = { secrets: { [long]: { content: 'key' } }, configs: { _: { content: 'text' } } }
  const settings = { image: 'app:1', deploy: QUICK, networks: ['n'], secrets: [long] }
  const project = {
    services: { 'eu.db': settings, [long]: { ...settings, depends_on: ['eu.db'], configs: ['_'] } },
    networks: { n: { name: '_back end' } },
    ...files,
  }
  t.regex(await deploy(project, 'stack deploy').end(1), /must be valid as a DNS name/)
  await deploy(project).end()
  t.deepEqual(service('eu-db-71c2533d')?.spec.TaskTemplate.Networks?.[0]?.Aliases, ['eu.db'])
  t.notRegex(await deploy(project, 'deploy --prune').end(), /Creating|Updating|Removing/)
  t.regex(await skein('service ps s_eu.db'), /s_eu-db-71c2533d\.1/)
  await skein(`service rm s_${long}`)
  t.is(store.list('services').length, 1)
})

test('a corrected project replaces what a failed deployment has created', async (t) => {
  const { deploy, swarm, store, service, finish, states, waitFor } = await setUp(t)
  swarm.behaviours.set('bad:1', 'fail')
  finish(1)
  const migrate = { image: 'migrate:1' }
  const app = { image: 'app:1', deploy: QUICK, depends_on: AFTER_MIGRATION, networks: ['back'] }
  const bad = { image: 'bad:1', networks: ['back'] }
  const first = deploy(
    { services: { migrate, app: bad }, networks: { back: {} } },
    'deploy --timeout 0',
  )
  await waitFor(() => store.list('tasks').some(({ status }) => status.state === 'failed'))
  await deploy({ services: { migrate, app }, networks: { back: { internal: true } } }).end()
  await first.end(1)
  t.deepEqual(states(), ['superseded', 'succeeded'])
  t.truthy(service('migrate')?.spec.Mode?.ReplicatedJob)
  t.true(store.find('networks', 'name', 's_back')[0]?.spec.Internal)
  const later = deploy({ services: { migrate, app }, networks: { back: {} } })
  t.regex(await later.end(1), /these settings cannot be changed/)
})
