/**
 * Tests the conditions of `depends_on` with the real API and control plane, and simulated nodes.
 * The swarm has format 4, so the steps run in the client, whose clock the tests control.
 */
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import test from 'ava'
import type { ExecutionContext } from 'ava'
import { at } from '../../base/assert.ts'
import { until } from '../../base/testing/until.ts'
import { FakeSwarm } from '../../control/testing/fake-swarm.ts'
import { run } from '../run.ts'
import { manager } from '../testing/skein.ts'

/** An image's name says what its tasks do. Those of other images keep running. */
async function setUp(t: ExecutionContext, command = 'stack deploy') {
  const swarm = new FakeSwarm(1, 24, 4)
  await swarm.start(1)
  swarm.write([
    { type: 'create', table: 'managerKeys', object: { id: 'n0', box: new Uint8Array() } },
  ])
  swarm.behaviours.set('complete:1', 'complete').set('complete:2', 'complete').set('fail:1', 'fail')
  const { store } = swarm
  const leaderFailures = { fetch: () => Promise.resolve([]) }
  const fixture = await manager({
    context: () => ({ nodeId: 'n0', store, proposer: swarm, leaderFailures }),
  })
  t.teardown(() => Promise.all([fixture.close(), swarm.depose()]))
  const file = join(fixture.components.dataDirectory, 'stack.yml')
  const service = (name: string) => store.find('services', 'name', `s_${name}`)[0]
  /** `onPoll` runs at each reading of the clock, which then advances by a minute. */
  const deploy = async (
    services: object,
    flags = '--timeout=1h',
    onPoll?: (ctrlC: AbortController, minutes: number) => void,
  ) => {
    await writeFile(file, JSON.stringify({ services, volumes: { data: {} } }))
    const ctrlC = new AbortController()
    const state = { output: '', minutes: 0, isDone: false }
    const write = (text: string): void => void (state.output += text)
    const args = `${command} -q --resolve-image=never ${flags} s -c`.split(' ')
    const exit = run([...args, file], {
      console: { isTerminal: false, columns: 80, write, writeError: write },
      environment: { SKEIN_HOST: `unix://${fixture.socketPath}` },
      now() {
        state.minutes += 1
        onPoll?.(ctrlC, state.minutes)
        return state.minutes * 60_000
      },
      interruption: () => ctrlC.signal,
    }).finally(() => (state.isDone = true))
    await until(async () => {
      const { isDone } = state
      await swarm.settle(200, 20)
      return isDone
    })
    return { code: await exit, output: state.output }
  }
  const images = (...names: string[]) =>
    names.map((name) => service(name)?.spec.TaskTemplate.ContainerSpec.Image)
  return { swarm, service, deploy, images }
}

const JOB = { mode: 'replicated-job' }
const ONE_SHOT = { restart_policy: { condition: 'none' } }
const HEALTHY = 'service_healthy'

/** A stack in which `edge` depends on `app`, which has a condition on `dep`. */
function stack(dep: object, image: string, condition = 'service_completed_successfully') {
  return {
    dep,
    app: { image, depends_on: { dep: { condition } } },
    edge: { image, depends_on: ['app'] },
  }
}

test('a migration that keeps failing holds back all dependents until it is fixed', async (t) => {
  const { deploy, images } = await setUp(t)
  t.like(await deploy(stack({ image: 'complete:1', deploy: JOB }, 'app:1')), { code: 0 })
  for (let attempt = 0; attempt < 2; attempt++) {
    const { code, output } = await deploy(
      stack({ image: 'fail:1', deploy: JOB }, 'app:2'),
      '--timeout=3m',
    )
    t.regex(output, /s_dep is not ready after 180 s[^]*\nNot deployed: s_app.* s_edge\./)
    t.deepEqual([code, ...images('app', 'edge')], [1, 'app:1', 'app:1'])
  }
  const { code } = await deploy(stack({ image: 'complete:2', deploy: JOB }, 'app:2'))
  t.deepEqual([code, ...images('app', 'edge')], [0, 'app:2', 'app:2'])
})

test('a slow migration outlasts a timeout and Ctrl-C, and is not started again', async (t) => {
  const { swarm, deploy, images } = await setUp(t)
  const slow = stack({ image: 'slow:1', deploy: JOB }, 'app:1')
  t.like(await deploy(slow, '--timeout=2m'), { code: 1 })
  const interrupted = await deploy(slow, '--timeout=0', (ctrlC, minutes) => {
    if (minutes === 2) ctrlC.abort()
  })
  t.regex(interrupted.output, /Interrupted; s_dep continues/)
  t.deepEqual([interrupted.code, ...images('app')], [1, undefined])
  const { code } = await deploy(slow, '--timeout=1h', (_ctrlC, minutes) => {
    if (minutes !== 7) return
    t.deepEqual(images('app'), [undefined])
    swarm.behaviours.set('slow:1', 'complete')
  })
  t.deepEqual([code, swarm.store.list('tasks').length], [0, 3])
})

for (const [kind, settings] of Object.entries({ job: JOB, 'one-shot service': ONE_SHOT })) {
  test(`an earlier success of a ${kind} with the same spec does not count`, async (t) => {
    const { swarm, deploy, images } = await setUp(t)
    for (const image of ['complete:1', 'complete:2']) {
      await deploy(stack({ image, deploy: settings }, 'app:1'), '-d')
      await swarm.settle(10_000, 500)
    }
    swarm.behaviours.set('complete:1', 'run')
    const { code } = await deploy(
      stack({ image: 'complete:1', deploy: settings }, 'app:2'),
      '--timeout=2m',
    )
    t.deepEqual([code, ...images('app')], [1, 'app:1'])
  })
}

for (const [action, message] of [
  ['pause', /update paused/],
  ['rollback', /rolled back/],
] as const) {
  test(`a new task that runs and then causes a ${action} is not healthy`, async (t) => {
    const { swarm, service, deploy, images } = await setUp(t)
    const settings = {
      update_config: { failure_action: action, monitor: '1h' },
      rollback_config: { monitor: '10ms' },
    }
    const version = (tag: number) =>
      stack({ image: `db:${tag}`, deploy: settings }, `app:${tag}`, HEALTHY)
    await deploy(version(1), '-d')
    const { code, output } = await deploy(version(2), '--timeout=1h', (_ctrlC, minutes) => {
      const [task] = swarm.running(service('dep')?.id ?? '')
      if (minutes > 2 && task?.spec.ContainerSpec.Image === 'db:2') swarm.crashTask(task)
    })
    t.regex(output, message)
    t.deepEqual([code, ...images('app')], [1, 'app:1'])
  })
}

test('a service that has crashed is healthy only once it has stayed up', async (t) => {
  const { swarm, deploy, images } = await setUp(t)
  const dep = { image: 'db:1', deploy: { update_config: { monitor: '5m' } } }
  await deploy({ dep }, '-d')
  swarm.crashTask(at(swarm.store.list('tasks'), 0))
  await swarm.settle()
  await deploy(stack(dep, 'app:1', HEALTHY), '--timeout=1m')
  t.deepEqual(images('app'), [undefined])
  t.like(await deploy(stack(dep, 'app:1', HEALTHY)), { code: 0 })
})

test('old services keep their ports and are not pruned until the conditions are met', async (t) => {
  const { service, deploy, images } = await setUp(t)
  const [web, db] = [
    { image: 'app:1', ports: ['80:80'] },
    { image: 'db:1', volumes: ['data:/data'] },
  ]
  await deploy({ app: web, cache: { image: 'cache:1' }, db }, '-d')
  const next = (image: string) => ({
    ...stack({ image, deploy: JOB }, 'app:2'),
    proxy: web,
    renamed: db,
  })
  const { output } = await deploy(next('fail:1'), '--prune --timeout=1m')
  t.regex(output, /Removing service s_db\nCreating service s_renamed/)
  t.deepEqual(images('app', 'cache', 'proxy'), ['app:1', 'cache:1', undefined])
  t.is(service('app')?.endpoint?.ports.length, 1)
  await deploy(next('complete:1'), '--prune --timeout=1h')
  t.deepEqual(images('app', 'cache'), ['app:2', undefined])
})

test('--detach warns if it skips a condition, but a dry run does not', async (t) => {
  const { deploy, images } = await setUp(t)
  const dep = { image: 'fail:1', deploy: JOB }
  t.notRegex((await deploy(stack(dep, 'app:1'), '--dry-run')).output, /--detach/)
  t.notRegex((await deploy(stack(dep, 'app:1', 'service_started'), '-d')).output, /--detach/)
  const { code, output } = await deploy(stack(dep, 'app:2'), '-d')
  t.regex(output, /--detach skips the depends_on conditions of s_app,/)
  t.deepEqual([code, ...images('app')], [0, 'app:2'])
})

test('a scheduled job records its dependencies, and nothing waits for its run', async (t) => {
  const { deploy, service } = await setUp(t)
  const dep = {
    image: 'backup:1',
    depends_on: {
      db: { condition: HEALTHY },
      init: { condition: 'service_completed_successfully' },
    },
    deploy: { labels: { 'skein.schedule': 'off' } },
  }
  const others = { db: { image: 'db:1' }, init: { image: 'complete:1', deploy: JOB } }
  const { output } = await deploy({ ...stack(dep, 'app:1'), ...others })
  t.regex(output, /so s_app is deployed without waiting for it/)
  t.is(service('dep')?.spec.Labels?.['skein.schedule.after'], 's_db,s_init:completed')
})

test('skein deploy retries a service that has failed, and names one that has exited', async (t) => {
  const { swarm, deploy } = await setUp(t, 'deploy')
  const services = { a: { image: 'fail:1', restart: 'no' }, b: { image: 'complete:1' } }
  t.is((await deploy(services)).code, 1)
  swarm.behaviours.delete('fail:1')
  const { code, output } = await deploy(services)
  t.is(code, 0, output)
  t.regex(output, /Restarting service s_a[^]*s_b has exited with status 0/)
})

test('Ctrl-C stops skein deploy before its next change', async (t) => {
  const { service, deploy } = await setUp(t, 'deploy')
  const services = { a: { image: 'a:1' }, b: { image: 'b:1', depends_on: ['a'] } }
  const { code, output } = await deploy(services, undefined, (ctrlC) => ctrlC.abort())
  t.is(code, 1, output)
  t.is(service('b'), undefined)
})

test('skein deploy does not let a renamed service write to a volume twice', async (t) => {
  const { deploy } = await setUp(t, 'deploy')
  const db = { image: 'db:1', volumes: ['data:/data'] }
  await deploy({ db }, '-d')
  t.regex((await deploy({ renamed: db }, '-d')).output, /s_db is no longer.*--prune/)
  t.is((await deploy({ renamed: db }, '-d --prune')).code, 0)
})
