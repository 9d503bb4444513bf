/** Tests updates that reload configs in running containers. */
import test from 'ava'
import { CONFIG_UPDATE_LABEL, labelProblem } from '../../store/specs/service-labels.ts'
import type { ServiceSpec, UpdateConfig } from '../../store/specs/spec.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { nodeDraft, serviceSpec } from '../../store/testing/fixtures.ts'
import { updateService } from '../commands/commands.ts'
import { isReloading } from './config-reload.ts'
import { FakeSwarm } from '../testing/fake-swarm.ts'
import { predict } from '../testing/predict.ts'
import { SECOND_NS, withImage, withTemplate } from '../testing/specs.ts'

const NAMES = ['one', 'two', 'three']

/**
 * Returns `spec` with the config `name` and a second config that never changes. Their order varies
 * because `--config-add` appends.
 */
function withConfig(spec: ServiceSpec, name: string, target = 'app.conf'): ServiceSpec {
  const first = { ConfigID: name, ConfigName: name, File: { Name: target } }
  const other = { ConfigID: 'three', ConfigName: 'three', File: { Name: 'other' } }
  const Configs = name === 'one' ? [first, other] : [other, first]
  return withTemplate(spec, { ContainerSpec: { ...spec.TaskTemplate.ContainerSpec, Configs } })
}

/** Creates two nodes and a service with `replicas` replicas and the config `one`. */
async function setUp(
  replicas: number,
  fields: Partial<ServiceSpec> = {},
): Promise<{ readonly swarm: FakeSwarm; readonly id: string; readonly before: readonly string[] }> {
  const swarm = new FakeSwarm()
  for (const Name of NAMES) {
    const object = { id: Name, spec: { Name }, data: new Uint8Array(1) }
    swarm.write([{ type: 'create', table: 'configs', object }])
  }
  const { description } = nodeDraft('n')
  const executor = { ...description.executor, canReload: true }
  await swarm.start(2, { description: { ...description, executor } })
  const Labels = { [CONFIG_UPDATE_LABEL]: 'signal:HUP' }
  const spec = serviceSpec('web', replicas, {
    Labels,
    UpdateConfig: { Parallelism: 1, Monitor: SECOND_NS },
    ...fields,
  })
  const id = swarm.createService(withConfig(spec, 'one'))
  await swarm.settle()
  return { swarm, id, before: idsOf(swarm.running(id)) }
}

function idsOf(tasks: readonly Task[]): readonly string[] {
  return tasks.map(({ id }) => id).toSorted()
}

function configsOf(tasks: readonly Task[]): readonly (string | undefined)[] {
  return tasks.map(({ spec: { ContainerSpec: container } }) => {
    return container.Configs?.find(({ File }) => File?.Name !== 'other')?.ConfigName
  })
}

function countConfig(tasks: readonly Task[], name: string): number {
  return configsOf(tasks).filter((value) => value === name).length
}

test('tasks keep running and reload the new config one at a time', async (t) => {
  const { swarm, id, before } = await setUp(3)
  swarm.updateService(id, (spec) => withConfig(spec, 'two'))
  let maxReloading = 0
  for (let step = 0; step < 300; step += 1) {
    await swarm.settle(10)
    maxReloading = Math.max(maxReloading, swarm.tasks(id).filter(isReloading).length)
  }
  t.is(maxReloading, 1)
  t.deepEqual(idsOf(swarm.tasks(id)), before)
  t.deepEqual(configsOf(swarm.tasks(id)), ['two', 'two', 'two'])
  const { specVersion, updateStatus } = swarm.service(id)
  t.true(swarm.tasks(id).every((task) => task.specVersion === specVersion))
  t.is(updateStatus?.state, 'completed')
  swarm.updateService(id, (spec) => withConfig(spec, 'one'), true)
  await swarm.settle(6_000)
  t.deepEqual(idsOf(swarm.tasks(id)), before)
  t.deepEqual(configsOf(swarm.tasks(id)), ['one', 'one', 'one'])
  t.is(swarm.service(id).updateStatus?.state, 'rollback_completed')
})

test('tasks are replaced without the label, for other changes, and on nodes that cannot reload', async (t) => {
  const changes: readonly ((spec: ServiceSpec) => ServiceSpec)[] = [
    (spec) => withConfig({ ...spec, Labels: {} }, 'two'),
    (spec) => withConfig(spec, 'two', 'other.conf'),
    (spec) => withConfig(withImage(spec, 'web:2'), 'two'),
    (spec) => withConfig({ ...spec, EndpointSpec: { Ports: [{ TargetPort: 80 }] } }, 'two'),
  ]
  for (const change of changes) {
    const { swarm, id, before } = await setUp(1)
    swarm.updateService(id, change)
    await swarm.settle(3_000)
    t.notDeepEqual(idsOf(swarm.running(id)), before)
    t.deepEqual(configsOf(swarm.running(id)), ['two'])
  }
  const { swarm, id, before } = await setUp(1)
  for (const node of ['n0', 'n1'])
    swarm.updateNode(node, () => ({ description: nodeDraft(node).description }))
  swarm.updateService(id, (spec) => withConfig(spec, 'two'))
  await swarm.settle(3_000)
  t.notDeepEqual(idsOf(swarm.running(id)), before)
})

test('an update fails if a container rejects the new config or exits because of it', async (t) => {
  const policy = (FailureAction: 'pause' | 'rollback'): { readonly UpdateConfig: UpdateConfig } => {
    return { UpdateConfig: { Parallelism: 1, Monitor: SECOND_NS, FailureAction } }
  }
  const paused = await setUp(2, policy('pause'))
  paused.swarm.badConfigs.set('two', 'rejected')
  paused.swarm.updateService(paused.id, (spec) => withConfig(spec, 'two'))
  await paused.swarm.settle(3_000)
  t.is(paused.swarm.service(paused.id).updateStatus?.state, 'paused')
  t.deepEqual(idsOf(paused.swarm.tasks(paused.id)), paused.before, 'the tasks keep running')
  t.is(countConfig(paused.swarm.tasks(paused.id), 'two'), 1)
  paused.swarm.updateService(paused.id, (spec) => withConfig(spec, 'three'))
  await paused.swarm.settle(5_000)
  t.deepEqual(idsOf(paused.swarm.tasks(paused.id)), paused.before)
  t.is(paused.swarm.service(paused.id).updateStatus?.state, 'completed')

  const rolledBack = await setUp(2, policy('rollback'))
  await rolledBack.swarm.settle(60_000)
  rolledBack.swarm.badConfigs.set('two', 'fatal')
  rolledBack.swarm.updateService(rolledBack.id, (spec) => withConfig(spec, 'two'))
  await rolledBack.swarm.settle(15_000)
  t.is(rolledBack.swarm.service(rolledBack.id).updateStatus?.state, 'rollback_completed')
  t.deepEqual(configsOf(rolledBack.swarm.running(rolledBack.id)), ['one', 'one'])
  t.is(
    idsOf(rolledBack.swarm.running(rolledBack.id)).filter((value) =>
      rolledBack.before.includes(value),
    ).length,
    1,
  )
})

test('a node that was offline reloads when it returns', async (t) => {
  const { swarm, id, before } = await setUp(2)
  swarm.restarting.add('n1')
  swarm.unreachable.add('n1')
  swarm.updateService(id, (spec) => withConfig(spec, 'two'))
  await swarm.settle(3_000)
  t.is(swarm.service(id).updateStatus?.state, 'updating')
  swarm.unreachable.delete('n1')
  swarm.restarting.delete('n1')
  await swarm.settle(3_000)
  t.deepEqual(idsOf(swarm.tasks(id)), before)
  t.false(swarm.tasks(id).some(isReloading))
  t.is(swarm.service(id).updateStatus?.state, 'completed')
})

test('the config-update label accepts any signal and nothing else', (t) => {
  const validate = (value: string) => labelProblem({ [CONFIG_UPDATE_LABEL]: value })
  for (const name of ['HUP', 'SIGHUP', 'usr1', 'SIGRTMIN+3', '1']) {
    t.is(validate(`signal:${name}`), undefined)
  }
  for (const value of ['', 'HUP', 'signal:', 'signal:NONE', 'signal:HUP ', 'restart']) {
    t.regex(
      validate(value) ?? '',
      /^label skein\.config-update ".*" is not "signal:" followed by a signal name/,
    )
  }
})

test('a dry run shows that every task reloads its configs and none is replaced', async (t) => {
  const { swarm, id } = await setUp(2)
  const { spec, specVersion: version } = swarm.service(id)
  const request = { id, version, spec: withConfig(spec, 'two'), at: '' }
  const { services } = await predict(swarm, updateService(swarm.store, request))
  t.deepEqual(
    services.flatMap(({ changes }) => changes.map(({ action, slot }) => `${action} ${slot}`)),
    ['reload 1', 'reload 2'],
  )
})
