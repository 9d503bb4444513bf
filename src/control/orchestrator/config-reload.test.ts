/** Updates that give running containers other configs. */
import test from 'ava'
import { CONFIG_UPDATE_LABEL, labelProblem } from '../../store/specs/service-labels.ts'
import type { ServiceSpec, UpdateConfig } from '../../store/specs/spec.ts'
import type { Task } from '../../store/tables/tasks.ts'
import { nodeDraft, serviceSpec } from '../../store/testing/fixtures.ts'
import { isReloading } from './config-reload.ts'
import { FakeSwarm } from '../testing/fake-swarm.ts'
import { SECOND_NS, image, withTemplate } from '../testing/specs.ts'

const NAMES = ['one', 'two', 'three']

/** With a second config that stays, before or after the first: `--config-add` adds at the end. */
function withConfig(spec: ServiceSpec, name: string, target = 'app.conf'): ServiceSpec {
  const first = { ConfigID: name, ConfigName: name, File: { Name: target } }
  const other = { ConfigID: 'three', ConfigName: 'three', File: { Name: 'other' } }
  const Configs = name === 'one' ? [first, other] : [other, first]
  return withTemplate(spec, { ContainerSpec: { ...spec.TaskTemplate.ContainerSpec, Configs } })
}

/** Two nodes and a service of `replicas` with the config `one`. */
async function begin(
  replicas: number,
  more: Partial<ServiceSpec> = {},
): Promise<{ readonly swarm: FakeSwarm; readonly id: string; readonly before: readonly string[] }> {
  const swarm = new FakeSwarm()
  swarm.write([{ type: 'raiseFormat', cluster: 'cluster', format: 2, release: '0.2.0' }])
  for (const Name of NAMES) {
    const object = { id: Name, spec: { Name }, data: new Uint8Array(1) }
    swarm.write([{ type: 'create', table: 'configs', object }])
  }
  const { description } = nodeDraft('n')
  const executor = { ...description.executor, canReload: true }
  await swarm.begin(2, { description: { ...description, executor } })
  const Labels = { [CONFIG_UPDATE_LABEL]: 'signal:HUP' }
  const spec = serviceSpec('web', replicas, {
    Labels,
    UpdateConfig: { Parallelism: 1, Monitor: SECOND_NS },
    ...more,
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

function countOf(tasks: readonly Task[], name: string): number {
  return configsOf(tasks).filter((one) => one === name).length
}

test('tasks stay and get the new config, one after another', async (t) => {
  const { swarm, id, before } = await begin(3)
  swarm.updateService(id, (spec) => withConfig(spec, 'two'))
  let most = 0
  for (let step = 0; step < 300; step += 1) {
    await swarm.settle(10)
    most = Math.max(most, swarm.tasks(id).filter(isReloading).length)
  }
  t.is(most, 1)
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

test('tasks are replaced without the label, for another target or image, and by nodes that cannot', async (t) => {
  const changes: readonly ((spec: ServiceSpec) => ServiceSpec)[] = [
    (spec) => withConfig({ ...spec, Labels: {} }, 'two'),
    (spec) => withConfig(spec, 'two', 'other.conf'),
    (spec) => withConfig(image(spec, 'web:2'), 'two'),
    (spec) => withConfig({ ...spec, EndpointSpec: { Ports: [{ TargetPort: 80 }] } }, 'two'),
  ]
  for (const change of changes) {
    const { swarm, id, before } = await begin(1)
    swarm.updateService(id, change)
    await swarm.settle(3_000)
    t.notDeepEqual(idsOf(swarm.running(id)), before)
    t.deepEqual(configsOf(swarm.running(id)), ['two'])
  }
  const { swarm, id, before } = await begin(1)
  for (const node of ['n0', 'n1'])
    swarm.updateNode(node, () => ({ description: nodeDraft(node).description }))
  swarm.updateService(id, (spec) => withConfig(spec, 'two'))
  await swarm.settle(3_000)
  t.notDeepEqual(idsOf(swarm.running(id)), before)
})

test('a config that a container cannot take, or ends by, is a failed update', async (t) => {
  const policy = (FailureAction: 'pause' | 'rollback'): { readonly UpdateConfig: UpdateConfig } => {
    return { UpdateConfig: { Parallelism: 1, Monitor: SECOND_NS, FailureAction } }
  }
  const paused = await begin(2, policy('pause'))
  paused.swarm.badConfigs.set('two', 'refused')
  paused.swarm.updateService(paused.id, (spec) => withConfig(spec, 'two'))
  await paused.swarm.settle(3_000)
  t.is(paused.swarm.service(paused.id).updateStatus?.state, 'paused')
  t.deepEqual(idsOf(paused.swarm.tasks(paused.id)), paused.before, 'it runs on')
  t.is(countOf(paused.swarm.tasks(paused.id), 'two'), 1)
  paused.swarm.updateService(paused.id, (spec) => withConfig(spec, 'three'))
  await paused.swarm.settle(5_000)
  t.deepEqual(idsOf(paused.swarm.tasks(paused.id)), paused.before)
  t.is(paused.swarm.service(paused.id).updateStatus?.state, 'completed')

  const back = await begin(2, policy('rollback'))
  await back.swarm.settle(60_000)
  back.swarm.badConfigs.set('two', 'deadly')
  back.swarm.updateService(back.id, (spec) => withConfig(spec, 'two'))
  await back.swarm.settle(15_000)
  t.is(back.swarm.service(back.id).updateStatus?.state, 'rollback_completed')
  t.deepEqual(configsOf(back.swarm.running(back.id)), ['one', 'one'])
  t.is(idsOf(back.swarm.running(back.id)).filter((one) => back.before.includes(one)).length, 1)
})

test('what a node was away for, it does when it is back', async (t) => {
  const { swarm, id, before } = await begin(2)
  swarm.restarting.add('n1')
  swarm.silent.add('n1')
  swarm.updateService(id, (spec) => withConfig(spec, 'two'))
  await swarm.settle(3_000)
  t.is(swarm.service(id).updateStatus?.state, 'updating')
  swarm.silent.delete('n1')
  swarm.restarting.delete('n1')
  await swarm.settle(3_000)
  t.deepEqual(idsOf(swarm.tasks(id)), before)
  t.false(swarm.tasks(id).some(isReloading))
  t.is(swarm.service(id).updateStatus?.state, 'completed')
})

test('the label takes every signal, and nothing else', (t) => {
  const faultOf = (value: string) => labelProblem({ [CONFIG_UPDATE_LABEL]: value })
  for (const name of ['HUP', 'SIGHUP', 'usr1', 'SIGRTMIN+3', '1']) {
    t.is(faultOf(`signal:${name}`), undefined)
  }
  for (const value of ['', 'HUP', 'signal:', 'signal:NONE', 'signal:HUP ', 'restart']) {
    t.regex(
      faultOf(value) ?? '',
      /^label skein\.config-update ".*" is not "signal:" followed by a signal name/,
    )
  }
})
