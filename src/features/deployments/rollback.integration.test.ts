/** Tests `skein stack rollback`. */
import test from 'ava'
import { AFTER_MIGRATION, QUICK, setUp, shop, withVersionOne } from './testing/world.ts'
import { requiredImages } from '../../node/images/required-images.ts'

test('a rollback restores services and files, and runs no completed job', async (t) => {
  const old = { image: 'old:1', deploy: QUICK }
  const { deploy, swarm, skein, image, finish, runs, files, service } = await withVersionOne(t, {
    old,
  })
  finish(2)
  await deploy(shop(2, { added: old }), 'deploy --prune').end()
  // A deployment that changes nothing is not the one to undo.
  await deploy(shop(2, { added: old })).end()
  await skein('service update -d --label-add skein.rebalance=on s_app')
  t.true(requiredImages(swarm.store, []).has('app:1'), 'only the rollback point refers to it')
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

test('a stack that has never worked before is not rolled back', async (t) => {
  const { deploy, swarm, skein, finish, image, problems, states } = await setUp(t)
  swarm.behaviours.set('migrate:1', 'fail')
  await deploy(shop(1)).end(1)
  t.is(problems()[0]?.Advice, 'deploy the stack again')
  finish(2)
  await deploy(shop(2)).end()
  t.regex(await skein('stack rollback s', 1), /has no earlier version/)
  t.deepEqual([image('app'), states().length], ['app:2', 2])
})

test('a version that timed out, but then came to work, is one to return to', async (t) => {
  const { deploy, skein, waitFor, problems, image } = await setUp(t)
  const project = (version: number, constraints: string[] = []) => ({
    services: {
      app: { image: `app:${version}`, deploy: { ...QUICK, placement: { constraints } } },
    },
  })
  await deploy(project(1)).end()
  await deploy(project(2, ['node.labels.a==b']), 'deploy --timeout 300ms').end(1)
  t.is(problems().length, 1)
  await skein('node update --label-add a=b n0')
  await waitFor(() => problems().length === 0)
  await deploy(project(3)).end()
  await skein('stack rollback s')
  t.is(image('app'), 'app:2')
})

test('a service that runs once is not run again, even if its new version failed', async (t) => {
  const { deploy, swarm, skein, finish, runs } = await setUp(t)
  const once = { ...QUICK, restart_policy: { condition: 'none' } }
  const project = (version: number) => ({
    services: {
      migrate: { image: `migrate:${version}`, deploy: once },
      app: { image: `app:${version}`, depends_on: AFTER_MIGRATION, deploy: QUICK },
    },
  })
  finish(1)
  await deploy(project(1), 'stack deploy').end()
  swarm.behaviours.set('migrate:2', 'fail')
  await deploy(project(2), 'stack deploy').end(1)
  t.regex(await skein('stack rollback s'), /s_migrate is not restored, because it would run again/)
  t.is(runs(), 2)
})

test('a label that an operator has changed keeps its value', async (t) => {
  const { deploy, skein, service, finish } = await withVersionOne(t)
  await skein('service update -d --label-add skein.rebalance=on s_app')
  finish(2)
  await deploy(shop(2)).end()
  await skein('service update -d --label-add skein.rebalance=off s_app')
  await skein('stack rollback s')
  t.is(service('app')?.spec.Labels?.['skein.rebalance'], 'off')
})

test('a rollback that cannot restore a service is a problem', async (t) => {
  const { deploy, skein, problems } = await setUp(t)
  await skein('network create -d overlay ext')
  const app = { image: 'app:1', networks: ['ext'], deploy: QUICK }
  await deploy({ services: { app }, networks: { ext: { external: true } } }).end()
  await deploy({ services: { app: { image: 'app:2', deploy: QUICK } } }).end()
  await skein('service update -d --label-add a=b s_app')
  await skein('network rm ext')
  await skein('stack rollback s', 1)
  t.like(problems(), [{ State: 'failed', Advice: 'deploy the stack again' }])
})
