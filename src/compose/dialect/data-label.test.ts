/** Tests that adding a protection never weakens another, for every label in the table. */
import test from 'ava'
import * as fc from 'fast-check'
import { at } from '../../base/assert.ts'
import type { Service, Stack } from '../schema.ts'
import { buildServiceSpec } from '../specs/service-spec.ts'
import { FILES_LABEL } from '../../store/specs/compose-mounts.ts'
import { dataPolicy, type DataPolicy } from '../../store/specs/data-policy.ts'
import { SERVICE_LABELS } from '../../store/specs/service-labels.ts'
import { PER_SITE_LABEL } from '../../store/specs/site-replicas.ts'
import type { Labels, ServiceSpec } from '../../store/specs/spec.ts'
import { Fixture, HOURLY, database } from '../../control/testing/volume-fixture.ts'
import { hasOneSlot, plainVolumeNames } from '../../control/volumes/partners.ts'
import { volumeLabelProblem } from '../../control/volumes/volume-labels.ts'

type Setting = readonly [label: string, value: string]

/** Each label with the values that its own description quotes, and some common ones. */
const SETTINGS = [...SERVICE_LABELS].flatMap(([label, { expected, problem }]) => {
  const quoted = [...expected.matchAll(/"([^"]+)"/g)].map((match) => match[1] ?? '')
  const values = new Set([...quoted, 'off', '1', '2', '@hourly', 'UTC', 'runc', 'stop:1m'])
  return [...values].filter((value) => !problem(value)).map((value): Setting => [label, value])
})

const DATA_SETTINGS = SETTINGS.filter(([label]) => /volumes|standby|partition|backup/.test(label))

/** Labels that change the number of tasks, and so which services are partners. */
const MODE_LABELS = [PER_SITE_LABEL, 'skein.schedule']

const someLabels = fc
  .array(fc.constantFrom(...DATA_SETTINGS), { maxLength: 3 })
  .map((settings): Labels => Object.fromEntries(settings))

const addition = fc.record({
  index: fc.nat(2),
  setting: fc.oneof(
    fc.constantFrom(...DATA_SETTINGS),
    fc.constantFrom(...SETTINGS.filter(([label]) => !MODE_LABELS.includes(label))),
  ),
})

/** Returns the promises of `before` that `after` does not keep. */
function brokenPromises(before: DataPolicy, after: DataPolicy): string[] {
  // A task that never starts empty waits out a drain, as long as nothing makes copies.
  const keepsWrites = ({ onDrain, onLoss, copySchedule }: DataPolicy): boolean =>
    onDrain !== 'leave' || (onLoss !== 'copy-or-empty' && copySchedule === undefined)
  const broken = {
    'a drain loses no write': keepsWrites(before) && !keepsWrites(after),
    'never starts empty': before.onLoss !== 'copy-or-empty' && after.onLoss === 'copy-or-empty',
    'never fails over': before.onLoss === 'wait' && after.onLoss !== 'wait',
    'waits for the delay': after.failoverDelayMs < before.failoverDelayMs,
    'uses no old copy': after.maxCopyAgeMs > before.maxCopyAgeMs,
    'is copied': before.copySchedule !== undefined && after.copySchedule === undefined,
    'has a standby': before.hasStandby && !after.hasStandby,
    'the standby is as recent': after.standbyIntervalMs > before.standbyIntervalMs,
  }
  return Object.entries(broken).flatMap(([promise, isBroken]) => (isBroken ? promise : []))
}

/** Adds a label that is not set yet. */
function added(all: readonly Labels[], index: number, [label, value]: Setting): Labels[] {
  return all.map((labels, i) => (i === index % all.length ? { [label]: value, ...labels } : labels))
}

/** The interval is the user's own choice, and has a default that it may exceed. */
function isChosen(promise: string, [label]: Setting): boolean {
  return promise === 'the standby is as recent' && label === 'skein.standby.copy-interval'
}

test('every label in the table has a sample value', (t) => {
  const sampled = new Set(SETTINGS.map(([label]) => label))
  t.deepEqual([...new Set(SERVICE_LABELS.keys()).difference(sampled)], [])
})

test('no label, partner or swarm setting weakens a data policy', async (t) => {
  const policy = (all: readonly Labels[], waitsForVolumes: boolean): DataPolicy => {
    const specs = all.map((Labels) => ({ Labels }))
    return dataPolicy(at(specs, 0), { partners: specs.slice(1), waitsForVolumes })
  }
  const groups = fc.array(someLabels, { minLength: 1, maxLength: 3 })
  await fc.assert(
    fc.property(groups, fc.boolean(), addition, (all, waits, { index, setting }) => {
      const before = policy(all, waits)
      const broken = [
        policy(added(all, index, setting), waits),
        policy([...all, Object.fromEntries([setting])], waits),
        policy(all, true),
      ].flatMap((after) => brokenPromises(before, after))
      return broken.every((promise) => isChosen(promise, setting))
    }),
    { numRuns: 5_000 },
  )
  t.pass()
})

const VOLUMES: Stack['volumes'] = {
  a: {},
  b: {},
  folder: {},
  disk: { driver_opts: { type: 'xfs' } },
  share: { driver_opts: { type: 'nfs' } },
}

const shape = fc.record({
  labels: someLabels,
  sources: fc.subarray(Object.keys(VOLUMES), { minLength: 1, maxLength: 2 }),
  deploy: fc.constantFrom<NonNullable<Service['deploy']>[]>(
    {},
    { replicas: 1 },
    { replicas: 2 },
    { mode: 'global' },
    { mode: 'replicated-job' },
  ),
})

function deployed(services: readonly Service[]): ServiceSpec[] {
  const stack: Stack = {
    version: '3',
    extensions: {},
    dialect: 'compose',
    volumes: VOLUMES,
    networks: {},
    secrets: {},
    configs: {},
    services: Object.fromEntries(services.entries()),
  }
  const context = { stack, name: 's', secrets: new Map(), configs: new Map() }
  return Object.keys(stack.services).map((name) => buildServiceSpec(name, context))
}

function serviceWith(sources: readonly string[], deploy: Service['deploy'] & object): Service {
  const volumes = sources.map((source) => {
    const labels = source === 'folder' ? { [FILES_LABEL]: 'archive' } : {}
    return { source, target: `/${source}`, volume: { labels } }
  })
  return { image: 'x', volumes, deploy }
}

/** Returns the policy of the first service, together with its partners. */
function firstPolicy(specs: readonly ServiceSpec[], waitsForVolumes: boolean): DataPolicy {
  const group = new Set([at(specs, 0)])
  for (const member of group) {
    const names = hasOneSlot(member) ? plainVolumeNames(member) : []
    for (const other of specs.filter(hasOneSlot))
      if (plainVolumeNames(other).some((name) => names.includes(name))) group.add(other)
  }
  return dataPolicy(at(specs, 0), { partners: [...group].slice(1), waitsForVolumes })
}

test('no label in a Compose file weakens the protection that skein deploy gives', async (t) => {
  const stacks = fc.array(shape, { minLength: 1, maxLength: 3 })
  await fc.assert(
    fc.property(stacks, fc.boolean(), addition, (shapes, waits, { index, setting }) => {
      const specsWith = (all: readonly Labels[]): ServiceSpec[] =>
        deployed(
          shapes.map(({ sources, deploy }, i) =>
            serviceWith(sources, { ...deploy, labels: at(all, i) }),
          ),
        )
      const written = shapes.map(({ labels }) => labels)
      const [before, after] = [specsWith(written), specsWith(added(written, index, setting))]
      // The daemon must not refuse a label that the file does not have.
      const isRefused = before.some((spec, i) => {
        return volumeLabelProblem(spec) && !volumeLabelProblem({ ...spec, Labels: at(written, i) })
      })
      // Only a label about failovers may replace the pin that the file did not ask for.
      const asked = dataPolicy({ Labels: Object.fromEntries([setting]) })
      const allowsFailover = asked.onLoss === 'copy' || asked.failoverDelayMs || asked.copySchedule
      const broken = brokenPromises(firstPolicy(before, waits), firstPolicy(after, waits))
        .filter((promise) => !isChosen(promise, setting))
        .filter((promise) => promise !== 'never fails over' || !allowsFailover)
      return !isRefused && broken.length === 0
    }),
    { numRuns: 3_000 },
  )
  t.pass()
})

test('scheduled copies do not cost a task that never starts empty its writes in a drain', async (t) => {
  const f = await Fixture.start([database({ ...HOURLY, 'skein.volumes.max-copy-age': '2h' })])
  await f.wait(60_000)
  t.is(f.copies.length, 1)
  f.swarm.setAvailability('n1', 'drain')
  await f.wait(5_000)
  t.not(f.task.nodeId, 'n1')
  t.true(f.hasEveryWrite)
})
