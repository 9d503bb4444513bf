import test from 'ava'
import type { Labels, ServiceSpec } from '../../store/specs/spec.ts'
import { Store } from '../../store/store.ts'
import { nodeDraft, serviceSpec, writeTo } from '../../store/testing/fixtures.ts'
import { volume, withMounts, withTemplate } from '../testing/specs.ts'
import { standbyProblem, standbyWarnings } from './standby-rules.ts'
import { createService, updateService } from '../commands/commands.ts'
import { nodeLabelProblem } from '../../store/specs/node-labels.ts'
import { at } from '../../base/assert.ts'

const ON = { 'skein.standby': 'on' }
const DB = withMounts(serviceSpec('db', 1, { Labels: ON }), volume('data'))
const WEB = withMounts(serviceSpec('web', 1), volume('data'))
const JOB = { ...WEB, Name: 'job', Mode: { ReplicatedJob: {} } }
const TWO = { ...DB, Mode: { Replicated: { Replicas: 2 } } }

function problem(added: ServiceSpec, ...existing: readonly ServiceSpec[]): string {
  const store = new Store()
  for (const spec of existing) {
    const object = { id: `${spec.Name}1`, spec, specVersion: 0 }
    writeTo(store, { type: 'create', table: 'services', object })
  }
  return standbyProblem(store, added) ?? ''
}

function labelled(spec: ServiceSpec, labels: Labels): ServiceSpec {
  return { ...spec, Labels: { ...spec.Labels, ...labels } }
}

function warnings(spec: ServiceSpec, ...sites: readonly string[]): string {
  const store = new Store()
  for (const [index, site] of sites.entries()) {
    const node = nodeDraft(`n${index}`)
    const object = { ...node, spec: { ...node.spec, Labels: { 'skein.site': site } } }
    writeTo(store, { type: 'create', table: 'nodes', object })
  }
  return standbyWarnings(store, spec).join('\n')
}

test('a standby is refused with settings that contradict it', (t) => {
  t.regex(problem(labelled(DB, { 'skein.partition': 'single' })), /never at most one/)
  t.regex(problem(labelled(DB, { 'skein.partition': 'stop:1m' })), /is cut off/)
  t.regex(problem(labelled(DB, { 'skein.volumes': 'pin' })), /never changes nodes/)
  t.regex(problem({ ...DB, Mode: { Global: {} } }), /in global mode/)
  t.regex(problem(labelled(JOB, ON)), /in replicated-job mode/)
  t.is(problem(labelled(JOB, { 'skein.standby': 'off' })), '')
  t.is(problem(DB, DB), '')
})

test('a standby is refused with data that cannot be copied', (t) => {
  const bind = { Type: 'bind', Source: '/dev/../srv', Target: '/a' } as const
  t.regex(problem(withMounts(DB, bind)), /writable bind mount/)
  t.is(problem(withMounts(DB, { ...bind, ReadOnly: true })), '')
  t.is(problem(withMounts(DB, { ...bind, Source: '/var/run/docker.sock' })), '')
  t.regex(problem(withMounts(DB, volume('d', { type: 'ext4', device: '/dev/a' }))), /options/)
  t.regex(problem(withMounts(DB, volume('d-{{.Node.ID}}'))), /different on each node/)
  t.regex(problem(TWO), /would overwrite/)
  t.is(problem(withMounts(TWO, volume('d-{{.Task.Slot}}'))), '')
})

test('only a job that can follow may share the volume, whichever is created first', (t) => {
  const perService = volume('{{.Service.Name}}-{{.Task.Slot}}')
  for (const [a, b, expected] of [
    [DB, WEB, /^volume data ties web to db.*only jobs/],
    [DB, JOB, /^$/],
    [DB, withMounts(JOB, volume('data'), volume('dumps')), /dumps would not be copied/],
    [DB, withMounts(JOB, volume('data'), volume('dumps', { type: 'nfs' })), /^$/],
    [DB, labelled(JOB, { 'skein.volumes': 'pin' }), /a pinned job/],
    [DB, { ...JOB, Mode: { GlobalJob: {} } }, /one task/],
    [withMounts(TWO, perService), withMounts(WEB, perService), /^$/],
    [withMounts(TWO, perService), withMounts(WEB, volume('db-2')), /^volume db-2 ties/],
  ] as const) {
    t.regex(problem(a, b), expected)
    t.regex(problem(b, a), expected)
  }
  const bridge = withMounts(JOB, volume('data'), volume('files'))
  t.regex(problem(bridge, DB, withMounts(WEB, volume('files'))), /^volume files ties web to db/)
})

test('a missing second node, several sites and a network share each cause a warning', (t) => {
  t.regex(warnings(DB, 'a', 'b'), /until two nodes of one site/)
  t.regex(warnings(DB, 'a', 'a', 'b'), /several sites/)
  const Placement = { Constraints: ['node.labels.skein.site==a'] }
  t.is(warnings(withTemplate(DB, { Placement }), 'a', 'a', 'b'), '')
  const share = volume('d', { type: 'nfs', device: ':/d' })
  t.regex(warnings(withMounts(DB, share), 'a', 'a'), /network share/)
  t.is(warnings(withMounts(DB, { ...share, ReadOnly: true }), 'a', 'a'), '')
})

test('a rollback cannot bring back a standby whose volume is now shared', (t) => {
  const store = new Store()
  const create = (spec: ServiceSpec): void =>
    writeTo(store, ...createService(store, { id: spec.Name, spec }))
  const update = (rollback: boolean): void => {
    const { id, specVersion: version } = at(store.find('services', 'name', 'db'), 0)
    writeTo(
      store,
      ...updateService(store, { id, version, spec: { ...DB, Labels: {} }, rollback, at: '' }),
    )
  }
  create(DB)
  t.throws(() => create(WEB), { message: /ties web to db/ })
  update(false)
  create(WEB)
  t.throws(() => update(true), { message: /ties web to db/ })
})

test('check addresses must be IP addresses', (t) => {
  const label = 'skein.standby.check-addresses'
  t.is(nodeLabelProblem({ [label]: '10.0.0.1, fd00::1' }), undefined)
  for (const value of ['', 'router', '10.0.0.1,', '10.0.0.0/8'])
    t.truthy(nodeLabelProblem({ [label]: value }))
})
