/** Tests node labels in templates: their expansion, their validation, and the task's copy. */
import test from 'ava'
import { at } from '../../base/assert.ts'
import type { ContainerSpec, Labels, ServiceSpec } from '../../store/specs/spec.ts'
import { expandContent, expandMount, expandVariable } from '../../store/specs/task-templates.ts'
import { expandTemplate, templateValues } from '../../store/specs/task-templates.ts'
import type { TemplateValues } from '../../store/specs/task-templates.ts'
import { sampleValues, templateProblems } from '../../store/specs/template-checks.ts'
import { serviceSpec, taskDraft } from '../../store/testing/fixtures.ts'
import { FakeSwarm } from '../testing/fake-swarm.ts'
import { volume, withTemplate } from '../testing/specs.ts'
import { Fixture } from '../testing/volume-fixture.ts'
import { isCopyable, volumeNames } from '../model/task-volumes.ts'
import { assertValidTemplates, nodeLabelWarnings } from './service-templates.ts'

const REGION = '{{.Node.Labels.region}}'

function valuesWith(nodeLabels: Labels): TemplateValues {
  const task = taskDraft('task', { nodeLabels })
  return templateValues({ task, node: undefined, service: undefined })
}

function specWith(container: Partial<ContainerSpec>): ServiceSpec {
  return withTemplate(serviceSpec('db'), { ContainerSpec: { Image: 'db:1', ...container } })
}

function setLabels(swarm: FakeSwarm, id: string, Labels: Labels): void {
  swarm.updateNode(id, ({ spec }) => ({ spec: { ...spec, Labels } }))
}

test('every kind of template can read node labels', (t) => {
  const values = valuesWith({ region: 'eu', 'skein.site': 'shop-7', city: 'Köln {{.}} a=b' })
  t.is(expandTemplate('{{index .Node.Labels "skein.site"}}', values), 'shop-7')
  t.is(expandVariable('CITY={{.Node.Labels.city}}', values), 'CITY=Köln {{.}} a=b')
  t.is(expandMount(volume(`db-${REGION}`), values).Source, 'db-eu')
  t.is(expandTemplate('{{nodeLabel "region" "us"}}{{nodeLabel "tier" ""}}', values), 'eu')
  const context = {
    isSecret: true,
    environment: [],
    secret: () => t.fail(),
    config: () => t.fail(),
  }
  const content = Buffer.from('{{with .Node}}{{.Labels.city}}{{end}}')
  t.is(Buffer.from(expandContent(content, values, context)).toString(), 'Köln {{.}} a=b')
})

test('a missing node label is an error that names it, unlike a missing service label', (t) => {
  const values = valuesWith({})
  for (const name of ['region', 'constructor']) {
    for (const text of [`{{.Node.Labels.${name}}}`, `{{index .Node.Labels "${name}"}}`]) {
      const message = new RegExp(`^variable A: .*node label "${name}" is not set`)
      t.throws(() => expandVariable(`A=${text}`, values), { message })
    }
  }
  t.is(expandTemplate('{{index .Service.Labels "tier"}}', values), '')
})

test('a label cannot escape a path, add a mount option or break the environment', (t) => {
  const mounts = [
    { Type: 'bind', Source: `/srv/${REGION}`, Target: '/data' } as const,
    volume('db', { o: 'addr={{nodeLabel "region" "x"}}' }),
  ]
  for (const region of ['..', '../etc', 'a/b', '', 'a,rw', 'a b', '-a', 'a\n']) {
    const values = valuesWith({ region })
    for (const mount of mounts)
      t.throws(() => expandMount(mount, values), { message: /cannot be used in a mount/ })
    t.is(expandTemplate('{{range .Node.Labels}}{{.}}{{end}}', values), '')
  }
  for (const region of ['a\nB=c', 'a\0b']) {
    const message = /contains a control character/
    t.throws(() => expandVariable(`A=${REGION}`, valuesWith({ region })), { message })
  }
})

test('a task keeps its volume when its node is relabelled, until it is replaced', async (t) => {
  const spec = specWith({ Mounts: [volume('db-{{nodeLabel "region" "none"}}')] })
  t.false(isCopyable(spec.TaskTemplate))
  const fixture = await Fixture.start([spec, serviceSpec('plain')], 2)
  const { swarm } = fixture
  setLabels(swarm, 'n1', { region: 'eu' })
  swarm.crashTask(fixture.task)
  await swarm.settle(6_000, 500)
  t.not(fixture.task.id, fixture.firstId)
  t.deepEqual(fixture.record.current.volumes, ['db-none'])
  swarm.updateService(fixture.id, (current) => withTemplate(current, { ForceUpdate: 1 }))
  await swarm.settle(6_000, 500)
  t.deepEqual(fixture.task.nodeLabels, { region: 'eu' })
  t.deepEqual(fixture.record.current.volumes, ['db-eu'])
  t.is(at(swarm.running(at(fixture.ids, 1)), 0).nodeLabels, undefined)
})

test('a missing label gives a warning, and an error on a node that runs a task', async (t) => {
  const fixture = await Fixture.start([serviceSpec('db')], 2)
  const { swarm } = fixture
  const spec = specWith({ Env: [`REGION=${REGION}`, 'TIER={{nodeLabel "tier" ""}}'] })
  t.deepEqual(templateProblems(spec.TaskTemplate.ContainerSpec, sampleValues(spec)), [])
  assertValidTemplates(swarm.store, spec)
  setLabels(swarm, 'n0', { region: 'eu' })
  t.regex(nodeLabelWarnings(swarm.store, spec).join('\n'), /^node \S*n1: .* label "region".*$/)
  const update = (): void =>
    assertValidTemplates(swarm.store, spec, { service: swarm.service(fixture.id) })
  t.throws(update, { message: /on node \S*n1, variable REGION: .*"region" is not set/ })
  setLabels(swarm, 'n1', { region: 'us' })
  t.notThrows(update)
  t.deepEqual(nodeLabelWarnings(swarm.store, spec), [])
})

test('a service with replicas per site gives no warning about nodes without a site', async (t) => {
  const { swarm } = await Fixture.start([serviceSpec('db')], 2)
  setLabels(swarm, 'n0', { 'skein.site': 'north', region: 'eu' })
  const spec = { ...specWith({ Hostname: REGION }), Labels: { 'skein.replicas-per-site': '1' } }
  t.deepEqual(nodeLabelWarnings(swarm.store, spec), [])
  setLabels(swarm, 'n1', { 'skein.site': 'south' })
  t.is(nodeLabelWarnings(swarm.store, spec).length, 1)
})

test('each site’s replica gets a volume that is named after the site', async (t) => {
  const { swarm } = new Fixture()
  await swarm.start(3)
  setLabels(swarm, 'n1', { 'skein.site': 'north' })
  setLabels(swarm, 'n2', { 'skein.site': 'south' })
  const Mounts = [volume('db-{{index .Node.Labels "skein.site"}}')]
  const spec = { ...specWith({ Mounts }), Labels: { 'skein.replicas-per-site': '1' } }
  t.deepEqual(nodeLabelWarnings(swarm.store, spec), [], 'a node without a site gets no task')
  const id = swarm.createService(spec)
  await swarm.settle()
  const names = swarm.running(id).flatMap((task) => volumeNames(swarm.store, task, Mounts))
  t.deepEqual(names.toSorted(), ['db-north', 'db-south'])
})

test('node labels in templates are refused until every node supports them', async (t) => {
  const swarm = new FakeSwarm(1, 24, 3)
  await swarm.start(1)
  for (const Hostname of [REGION, '{{nodeLabel "a" "b"}}']) {
    const check = (): void => assertValidTemplates(swarm.store, specWith({ Hostname }))
    t.throws(check, { code: 'FAILED_PRECONDITION' })
  }
  const Hostname = '{{.Node.Hostname}}{{index .Service.Labels "a"}}'
  t.notThrows(() => assertValidTemplates(swarm.store, specWith({ Hostname })))
})
