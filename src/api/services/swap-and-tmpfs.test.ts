import test from 'ava'
import { createService } from '../../control/commands/commands.ts'
import { isSameTemplate } from '../../control/model/task-template.ts'
import { FakeSwarm } from '../../control/testing/fake-swarm.ts'
import type { ServiceSpec } from '../../store/specs/spec.ts'
import { decodeServiceSpec } from './service-schema.ts'
import { withSwapSettings } from './service-spec-json.ts'

const Limits = { MemoryBytes: 2 ** 26 }

function decodeSpec(Resources: object, ...Mounts: readonly object[]): ServiceSpec {
  const TaskTemplate = { ContainerSpec: { Image: 'web:1', Mounts }, Resources }
  return decodeServiceSpec({ Name: 'web', TaskTemplate })
}

test('swap settings are checked, and changing one to 0 replaces the tasks', (t) => {
  t.throws(() => decodeSpec({ SwapBytes: 1 }), { message: /no memory-limit was set/ })
  t.throws(() => decodeSpec({ Limits, SwapBytes: -2 }), { message: /-1 for unlimited swap/ })
  t.throws(() => decodeSpec({ MemorySwappiness: 101 }), { message: /from 0 to 100/ })
  const { TaskTemplate: before } = decodeSpec({ Limits })
  for (const change of [{ SwapBytes: 0 }, { MemorySwappiness: 0 }]) {
    t.false(isSameTemplate(before, decodeSpec({ Limits, ...change }).TaskTemplate))
  }
})

test('swap settings and most tmpfs options require every node to be upgraded', async (t) => {
  const [older, current] = [new FakeSwarm(1, 24, 2), new FakeSwarm()]
  await Promise.all([older.start(1), current.start(1)])
  const create = ({ store }: FakeSwarm, spec: ServiceSpec) => {
    return () => createService(store, { id: 'service', spec })
  }
  const tmpfs = (option: readonly string[]): ServiceSpec =>
    decodeSpec({}, { Type: 'tmpfs', Target: '/run', TmpfsOptions: { Options: [option] } })
  for (const spec of [tmpfs(['uid', '1000']), decodeSpec({ Limits, SwapBytes: 0 })]) {
    t.throws(create(older, spec), { message: /not supported by every node yet/ })
    t.notThrows(create(current, spec))
  }
  t.notThrows(create(older, tmpfs(['exec'])))
  t.throws(create(current, tmpfs(['fast'])), { message: /at \/run: invalid tmpfs option "fast"/ })
  const image = decodeSpec({}, { Type: 'image', Source: 'tools:1', Target: '/tools' })
  t.throws(create(current, image), { message: /mounts of images are not supported/ })
})

test('an update from a client that does not know the swap settings keeps them', (t) => {
  const stored = decodeSpec({ Limits, SwapBytes: 0, MemorySwappiness: 5 })
  const update = (resources: object): ServiceSpec => withSwapSettings(decodeSpec(resources), stored)
  t.deepEqual(update({ Limits }), stored)
  t.is(update({ Limits, SwapBytes: -1 }).TaskTemplate.Resources?.SwapBytes, -1)
  t.deepEqual(update({}), decodeSpec({ MemorySwappiness: 5 }))
})
